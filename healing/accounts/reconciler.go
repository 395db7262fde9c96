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
	"resilver/healing/node/replication"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

const (
	// busyInterval is the time between passes while work is pending, and idleInterval the time otherwise.
	busyInterval = time.Second
	idleInterval = 2 * time.Second
	// probeOffset keeps passes from coinciding with the health probe. A probe during a password change would find the
	// replication threads stopped, and load balancers would drop all replicas at once.
	probeOffset = 300 * time.Millisecond
)

// Passwords are the passwords derived from the cluster secret. The reconciler does not manage one that is zero.
type Passwords struct {
	Sidecar     secret.Secret
	Replication secret.Secret
}

// Options configure a [Reconciler].
type Options struct {
	Server      *mysql.Server
	Replication *replication.Reconciler
	// Source returns the server's replication source, including the stored password.
	Source func(context.Context) (mysql.SourceConfig, error)
	// TryLogin tests a login at the source; see [mysql.TryLogin].
	TryLogin func(context.Context, mysql.SourceConfig) error
	Files    *statedir.Dir
	User     string // the replication account, at host '%'
	// SidecarPasswordFile holds the current password of the sidecar's account, which is also set at each start of the
	// server. It is empty if that account has no password.
	SidecarPasswordFile string
	// DesiredPasswords returns the passwords that the accounts should have. They change when a secret is revoked. It must be
	// cheap to call.
	DesiredPasswords func() Passwords
	// SecretHasQuorum reports whether a quorum has this node's secret. It is called immediately before every change.
	SecretHasQuorum func(context.Context) bool
	// IsPrimary reports whether this server is the primary, as confirmed by a quorum.
	IsPrimary func() bool
	// NodesWithWrongAccount returns the other nodes on which the replication account is wrong, according to their [State]. Only the
	// primary calls it.
	NodesWithWrongAccount func(context.Context) []string
	Logger                *slog.Logger
}

// State is the result of the reconciler's last pass.
type State struct {
	// AccountDiffers is true if the replication account on this server is missing, lacks its privilege, or does not have the
	// desired password.
	AccountDiffers bool
	// AccountVerifiedAt is when that account was found to have received the desired password; zero if it never was.
	AccountVerifiedAt time.Time
	// Pending describes what remains to be done on this node, including the errors of failed attempts. It is empty only
	// if a pass has found nothing left to do for the passwords that are desired now.
	Pending string
}

// Reconciler keeps the accounts of one server in sync with the desired passwords.
type Reconciler struct {
	opts Options

	// Only the goroutine of Run uses these.
	progress   rotationState
	lastLogged string // the last error text that was logged

	mu             sync.Mutex
	state          State
	statePasswords *Passwords // the passwords that state refers to; nil before the first pass
}

// rotationState is what the reconciler remembers between passes. It is reset when the desired passwords change.
type rotationState struct {
	want     Passwords
	account  accountState
	source   sourcePasswordState
	sessions sessionCleanup
}

// New validates the options and returns a Reconciler. It contacts neither the server nor other nodes.
func New(opts Options) (*Reconciler, error) {
	switch {
	case opts.Server == nil || opts.Logger == nil:
		return nil, errors.New("manage accounts: a server and a logger are required")
	case opts.Files == nil:
		return nil, errors.New("manage accounts: state_dir is required")
	case opts.Source == nil, opts.TryLogin == nil,
		opts.DesiredPasswords == nil, opts.SecretHasQuorum == nil, opts.IsPrimary == nil, opts.NodesWithWrongAccount == nil:
		return nil, errors.New("manage accounts: a required dependency is missing")
	}
	return &Reconciler{opts: opts}, nil
}

// Run reconciles the accounts periodically until ctx is cancelled, and then returns nil.
func (r *Reconciler) Run(ctx context.Context) error {
	for {
		result := r.runPass(ctx)

		interval := idleInterval
		if result.Pending != "" {
			interval = busyInterval
		}
		if retry.Wait(ctx, retry.UntilNextTick(interval)+probeOffset) != nil {
			return nil
		}
	}
}

// pendingError is an ordinary reason why a change has to wait. It appears in [State.Pending], but is not logged.
type pendingError string

func (e pendingError) Error() string { return string(e) }

// runPass reconciles all accounts once, logs new failures, and stores the result for [Reconciler.State].
func (r *Reconciler) runPass(ctx context.Context) State {
	want := r.opts.DesiredPasswords()
	if want != r.progress.want {
		r.progress = rotationState{want: want}
	}

	var result State
	errs := r.reconcileAll(ctx, &result)
	pending, failures := summarizeErrors(errs)
	result.Pending = pending
	result.AccountVerifiedAt = r.progress.account.verifiedAt
	if ctx.Err() == nil && quote.Changed(&r.lastLogged, failures) && failures != "" {
		r.opts.Logger.Warn("accounts do not match the cluster secret yet", "error", failures)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.state = result
	r.statePasswords = &want
	return result
}

// summarizeErrors joins the messages of a pass's errors, skipping nil ones. pending has all of them. failures has only
// those worth logging, which excludes ordinary waits and a mysqld that is down.
func summarizeErrors(errs []error) (pending, failures string) {
	var all, failed []string
	for _, err := range errs {
		if err == nil {
			continue
		}
		if mysql.IsPrivilegeError(err) { // occurs after cloning a donor that runs an earlier release
			err = fmt.Errorf("%w; restart the container, because the sidecar's account is granted its privileges when mysqld starts", err)
		}

		all = append(all, err.Error())
		_, isWaiting := errors.AsType[pendingError](err)
		if !isWaiting && !errors.Is(err, mysql.ErrDown) {
			failed = append(failed, err.Error())
		}
	}
	return strings.Join(all, "; "), strings.Join(failed, "; ")
}

// reconcileAll brings the MySQL passwords in line with the cluster secret, as far as that is possible now. It covers
// the sidecar's account, the replication account and a replica's stored source password, and kills sessions that used
// an old password. It sets result.AccountDiffers if the local replication account is still incorrect. It returns one
// entry for each step that it has tried: nil, or the reason why the step is incomplete.
func (r *Reconciler) reconcileAll(ctx context.Context, result *State) []error {
	want := r.progress.want
	if want == (Passwords{}) {
		return nil
	}
	if err := r.progress.sessions.load(r.cleanupMarker(), want.Replication); err != nil {
		return []error{err}
	}

	sources, err := r.sourcesIfReady(ctx)
	if err != nil {
		r.progress.source = sourcePasswordState{} // the server may come back with different data
		return []error{err}
	}

	sidecarErr := r.reconcileSidecarPassword(ctx)
	if want.Replication.IsZero() {
		return []error{sidecarErr}
	}

	accountIsCorrect, err := r.checkLocalAccount(ctx)
	if err != nil {
		return []error{sidecarErr, err}
	}
	accountIsCorrect, accountErr := r.reconcileAccount(ctx, accountIsCorrect)
	result.AccountDiffers = !accountIsCorrect

	sourceErr := r.reconcileSourcePassword(ctx, sources, accountIsCorrect)
	sessionsErr := r.reconcileSessions(ctx, accountIsCorrect)
	return []error{sidecarErr, accountErr, sourceErr, sessionsErr}
}

// sourcesIfReady returns the server's replication sources. It returns an error if the accounts must be left alone for
// now, because the server is being rebuilt, is unreachable, or is empty and waits to be cloned.
func (r *Reconciler) sourcesIfReady(ctx context.Context) ([]state.SourceStatus, error) {
	if err := r.checkNoRebuild(); err != nil {
		return nil, err
	}

	sources, err := r.opts.Server.Sources(ctx)
	if err != nil {
		return nil, pendingError("mysqld is unreachable: " + err.Error()) // the probe already logs this
	}
	if len(sources) > 0 || r.opts.IsPrimary() {
		return sources, nil
	}

	executed, err := r.opts.Server.ExecutedGTIDs(ctx)
	if err != nil {
		return nil, err
	}
	if executed == "" {
		return nil, pendingError("the server is empty and will get its accounts when it is cloned")
	}
	return nil, nil
}

// checkNoRebuild returns an error if a rebuild of this node is in progress, or if its journal cannot be read.
func (r *Reconciler) checkNoRebuild() error {
	rebuild, err := journal.Load(r.opts.Files.Path)
	if err != nil {
		return err
	}
	if rebuild != nil {
		return pendingError("the node is being rebuilt")
	}
	return nil
}

// checkMayChange returns an error unless a quorum has this node's secret and no rebuild is in progress. It must be
// called immediately before every change.
func (r *Reconciler) checkMayChange(ctx context.Context) error {
	if !r.opts.SecretHasQuorum(ctx) {
		return pendingError("waiting for a quorum of nodes to confirm that they have the same cluster secret")
	}
	if r.opts.DesiredPasswords() != r.progress.want { // the quorum has confirmed a different secret than this pass uses
		return pendingError("the cluster secret has just changed")
	}
	return r.checkNoRebuild()
}

// reconcileSidecarPassword gives the sidecar's own account the desired password, unless SidecarPasswordFile already
// holds that password.
func (r *Reconciler) reconcileSidecarPassword(ctx context.Context) error {
	want := r.progress.want.Sidecar
	if want.IsZero() {
		return nil
	}
	if current, err := secret.FromFile(r.opts.SidecarPasswordFile); err == nil && current == want {
		return nil
	}

	if err := r.setSidecarPassword(ctx, want); err != nil {
		return fmt.Errorf("the password of the sidecar's account does not match the cluster secret: %w", err)
	}
	r.opts.Logger.Info("updated the password of the sidecar's account to match the current cluster secret")
	return nil
}

// setSidecarPassword changes the password on the server first, and then in the file. The sidecar can still log in
// between the two steps, because [CandidatePasswords] returns both passwords.
func (r *Reconciler) setSidecarPassword(ctx context.Context, password secret.Secret) error {
	if err := r.checkMayChange(ctx); err != nil {
		return err
	}
	if err := r.opts.Server.SetOwnPassword(ctx, password); err != nil {
		return err
	}
	return statedir.Save(r.opts.SidecarPasswordFile, []byte(password.Reveal()+"\n"))
}

// CandidatePasswords returns the passwords to try for the sidecar's own account, in order: the one in its file, and the
// desired one if it differs. The server gets a new password before the file does.
func CandidatePasswords(file string, desired secret.Secret) []secret.Secret {
	var candidates []secret.Secret
	stored, err := secret.FromFile(file)
	if err == nil {
		candidates = append(candidates, stored)
	}
	if !desired.IsZero() && desired != stored {
		candidates = append(candidates, desired)
	}
	return candidates
}

// State returns the result of the last reconciliation pass. If no pass has run for the passwords that are desired now,
// it reports the accounts as not checked yet. It may be called at any time, and contacts neither the server nor other
// nodes.
func (r *Reconciler) State() State {
	want := r.opts.DesiredPasswords()

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.statePasswords == nil || *r.statePasswords != want {
		return State{Pending: "the accounts have not been checked yet"}
	}
	return r.state
}
