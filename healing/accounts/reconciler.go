package accounts

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/healing/node/threads"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Between two passes: while something is to be done, and while nothing is.
const (
	busyInterval = time.Second
	idleInterval = 2 * time.Second
	// probeOffset keeps passes off the beat of the probe, which would find the threads stopped in
	// that moment, and have balancers do without all replicas at once.
	probeOffset = 300 * time.Millisecond
)

// Passwords are those that are made of the cluster's secret; a zero one is not kept.
type Passwords struct{ Sidecar, Replication secret.Secret }

// Options say which accounts are kept, and who is asked before.
type Options struct {
	Server  *mysql.Server
	Threads *threads.Owner
	// Source is the server's source, with the password that it has stored.
	Source   func(context.Context) (mysql.SourceConfig, error)
	StateDir string
	User     string // the replication account, at host '%'
	// SidecarPasswordFile has the password which the sidecar's account has in the server now, and is given
	// at each start of it. It is empty where that account has none.
	SidecarPasswordFile string
	// Desired is cheap; what it returns changes when a secret is ended.
	Desired func() Passwords
	// SecretHasQuorum says that a majority has this node's secret. It is asked right before every change.
	SecretHasQuorum func(context.Context) bool
	// Primary says that this server is the primary, confirmed by a majority.
	Primary func() bool
	// Differing are the other nodes whose State has Differs. Only the primary asks.
	Differing func(context.Context) []string
	Logger    *slog.Logger
}

// State is what the last pass has found.
type State struct {
	// Differs says that the replication account in this server is missing, lacks its right, or
	// has not the wanted password.
	Differs bool
	// Pending is what is still to be done here for the passwords that are wanted now, with the
	// error if a try failed. It is empty only if a pass has seen all done for exactly these.
	Pending string
}

// Reconciler keeps the accounts of one server.
type Reconciler struct {
	opts Options

	// Of Run's loop alone.
	progress   rotationState
	lastLogged string // the error that was logged last

	mu             sync.Mutex
	state          State
	statePasswords *Passwords // those that state is about; nil before the first pass
}

// rotationState is what passes remember, for as long as the same passwords are wanted.
type rotationState struct {
	want     Passwords
	account  accountState
	source   sourcePasswordState
	sessions sessionCleanup
}

// New checks the options; it asks nobody.
func New(o Options) (*Reconciler, error) {
	switch {
	case o.Server == nil || o.Logger == nil:
		return nil, errors.New("manage accounts: a server and a logger are required")
	case o.StateDir == "":
		return nil, errors.New("manage accounts: state_dir is required")
	case o.Source == nil || o.Desired == nil || o.SecretHasQuorum == nil || o.Primary == nil || o.Differing == nil:
		return nil, errors.New("manage accounts: a required dependency is missing")
	}
	return &Reconciler{opts: o}, nil
}

// Run keeps them until ctx ends, and then returns nil.
func (k *Reconciler) Run(ctx context.Context) error {
	for {
		pace := idleInterval
		if k.runPass(ctx).Pending != "" {
			pace = busyInterval
		}
		if retry.Wait(ctx, retry.UntilNextTick(pace)+probeOffset) != nil {
			return nil
		}
	}
}

// pendingError is why something is not done yet, where that is nothing to be logged.
type pendingError string

func (w pendingError) Error() string { return string(w) }

func (k *Reconciler) runPass(ctx context.Context) State {
	want := k.opts.Desired()
	if want != k.progress.want {
		k.progress = rotationState{want: want}
	}
	var state State
	var pending, failed []string
	for _, err := range k.reconcileAll(ctx, &state) {
		if err == nil {
			continue
		}
		if mysql.IsPrivilegeError(err) { // as a copy from a donor of an earlier release does
			err = fmt.Errorf("%w; restart the container, because the sidecar's account is granted its privileges when mysqld starts", err)
		}
		pending = append(pending, err.Error())
		if _, waits := errors.AsType[pendingError](err); !waits && !errors.Is(err, mysql.ErrDown) {
			failed = append(failed, err.Error())
		}
	}
	state.Pending = strings.Join(pending, "; ")
	if said := strings.Join(failed, "; "); ctx.Err() == nil && quote.Changed(&k.lastLogged, said) && said != "" {
		k.opts.Logger.Warn("accounts do not match the cluster secret yet", "error", said)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state, k.statePasswords = state, &want
	return state
}

// reconcileAll does what can be done now, and returns why each of the rest is not.
func (k *Reconciler) reconcileAll(ctx context.Context, state *State) []error {
	if k.progress.want == (Passwords{}) {
		return nil
	}
	if err := k.progress.sessions.load(k.cleanupMarkerPath(), k.progress.want.Replication); err != nil {
		return []error{err}
	}
	sources, err := k.sourcesIfReady(ctx)
	if err != nil {
		k.progress.source = sourcePasswordState{} // it may come back with other data
		return []error{err}
	}
	own := k.reconcileSidecarPassword(ctx)
	if k.progress.want.Replication.IsZero() {
		return []error{own}
	}
	right, err := k.checkLocalAccount(ctx)
	if err != nil {
		return []error{own, err}
	}
	right, err = k.reconcileAccount(ctx, right)
	state.Differs = !right
	return []error{own, err, k.reconcileSourcePassword(ctx, sources, right), k.reconcileSessions(ctx, right)}
}

// sourcesIfReady returns the server's sources, or why it is waited for.
func (k *Reconciler) sourcesIfReady(ctx context.Context) ([]state.SourceStatus, error) {
	if err := k.checkNoRebuild(); err != nil {
		return nil, err
	}
	sources, err := k.opts.Server.Sources(ctx)
	if err != nil {
		return nil, pendingError("mysqld is unreachable: " + err.Error()) // which the probe logs
	}
	if len(sources) > 0 || k.opts.Primary() {
		return sources, nil
	}
	executed, err := k.opts.Server.Executed(ctx)
	if err == nil && executed == "" {
		err = pendingError("the server is empty and will get its accounts when it is cloned")
	}
	return nil, err
}

func (k *Reconciler) checkNoRebuild() error {
	rebuild, err := journal.Load(k.opts.StateDir)
	if err == nil && rebuild != nil {
		err = pendingError("the node is being rebuilt")
	}
	return err
}

// checkMayChange is asked right before every change.
func (k *Reconciler) checkMayChange(ctx context.Context) error {
	switch {
	case !k.opts.SecretHasQuorum(ctx):
		return pendingError("waiting for a quorum of nodes to confirm that they have the same cluster secret")
	case k.opts.Desired() != k.progress.want: // the majority's word was of another
		return pendingError("the cluster secret has just changed")
	}
	return k.checkNoRebuild()
}

// reconcileSidecarPassword changes the server first: until the file follows, Logins has both passwords.
func (k *Reconciler) reconcileSidecarPassword(ctx context.Context) error {
	want := k.progress.want.Sidecar
	if want.IsZero() {
		return nil
	}
	if has, err := secret.FromFile(k.opts.SidecarPasswordFile); err == nil && has == want {
		return nil
	}
	err := k.checkMayChange(ctx)
	if err == nil {
		err = k.opts.Server.SetOwnPassword(ctx, want)
	}
	if err == nil {
		err = statedir.Save(k.opts.SidecarPasswordFile, []byte(want.Reveal()+"\n"))
	}
	if err != nil {
		return fmt.Errorf("the password of the sidecar's account does not match the cluster secret: %w", err)
	}
	k.opts.Logger.Info("updated the password of the sidecar's account to match the current cluster secret")
	return nil
}

// CandidatePasswords are the passwords of the sidecar's own account, to be tried in order: that of SidecarPasswordFile,
// and the wanted one where it is another. The server has that one first.
func (k *Reconciler) CandidatePasswords() []secret.Secret {
	var logins []secret.Secret
	has, err := secret.FromFile(k.opts.SidecarPasswordFile)
	if err == nil {
		logins = append(logins, has)
	}
	if want := k.opts.Desired().Sidecar; !want.IsZero() && want != has {
		logins = append(logins, want)
	}
	return logins
}

// State may be asked at any time, and asks nobody.
func (k *Reconciler) State() State {
	want := k.opts.Desired()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.statePasswords == nil || *k.statePasswords != want {
		return State{Pending: "the accounts have not been checked yet"}
	}
	return k.state
}
