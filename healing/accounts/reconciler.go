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
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

// Between two passes: while something is to be done, and while nothing is.
const (
	busyPace = time.Second
	restPace = 2 * time.Second
	// afterLook keeps passes off the beat of the probe, which would find the threads stopped in
	// that moment, and have balancers do without all replicas at once.
	afterLook = 300 * time.Millisecond
)

// Passwords are those that are made of the cluster's secret; a zero one is not kept.
type Passwords struct{ Own, Replication secret.Secret }

// Options say which accounts are kept, and who is asked before.
type Options struct {
	Server *mysql.Server
	// Source is the server's source, with the password that it has stored.
	Source   func(context.Context) (mysql.SourceConfig, error)
	StateDir string
	User     string // the replication account, at host '%'
	// OwnFile has the password which the sidecar's account has in the server now, and is given
	// at each start of it. It is empty where that account has none.
	OwnFile string
	// Wanted is cheap; what it returns changes when a secret is ended.
	Wanted func() Passwords
	// Agreed says that a majority has this node's secret. It is asked right before every change.
	Agreed func(context.Context) bool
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

// Keeper keeps the accounts of one server.
type Keeper struct {
	o Options

	// Of Run's loop alone.
	work work
	said string // the error that was logged last

	mu    sync.Mutex
	state State
	of    *Passwords // those that state is about; nil before the first pass
}

// work is what passes remember, for as long as the same passwords are wanted.
type work struct {
	want    Passwords
	account account
	source  source
	ending  ending
}

// New checks the options; it asks nobody.
func New(o Options) (*Keeper, error) {
	switch {
	case o.Server == nil || o.Logger == nil:
		return nil, errors.New("manage accounts: a server and a logger are required")
	case o.StateDir == "":
		return nil, errors.New("manage accounts: state_dir is required")
	case o.Source == nil || o.Wanted == nil || o.Agreed == nil || o.Primary == nil || o.Differing == nil:
		return nil, errors.New("manage accounts: a required dependency is missing")
	}
	return &Keeper{o: o}, nil
}

// Run keeps them until ctx ends, and then returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	for {
		pace := restPace
		if k.pass(ctx).Pending != "" {
			pace = busyPace
		}
		if retry.Wait(ctx, retry.Beat(pace)+afterLook) != nil {
			return nil
		}
	}
}

// waiting is why something is not done yet, where that is nothing to be logged.
type waiting string

func (w waiting) Error() string { return string(w) }

func (k *Keeper) pass(ctx context.Context) State {
	want := k.o.Wanted()
	if want != k.work.want {
		k.work = work{want: want}
	}
	var state State
	var pending, failed []string
	for _, err := range k.keep(ctx, &state) {
		if err == nil {
			continue
		}
		if mysql.LacksRight(err) { // as a copy from a donor of an earlier release does
			err = fmt.Errorf("%w; restart the container, because the sidecar's account is granted its privileges when mysqld starts", err)
		}
		pending = append(pending, err.Error())
		if _, waits := errors.AsType[waiting](err); !waits && !errors.Is(err, mysql.ErrDown) {
			failed = append(failed, err.Error())
		}
	}
	state.Pending = strings.Join(pending, "; ")
	if said := strings.Join(failed, "; "); ctx.Err() == nil && quote.News(&k.said, said) && said != "" {
		k.o.Logger.Warn("accounts do not match the cluster secret yet", "error", said)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state, k.of = state, &want
	return state
}

// keep does what can be done now, and returns why each of the rest is not.
func (k *Keeper) keep(ctx context.Context, state *State) []error {
	if k.work.want == (Passwords{}) {
		return nil
	}
	if err := k.work.ending.load(k.endedPath(), k.work.want.Replication); err != nil {
		return []error{err}
	}
	sources, err := k.ready(ctx)
	if err != nil {
		k.work.source = source{} // it may come back with other data
		return []error{err}
	}
	if err := k.startStopped(ctx); err != nil {
		return []error{err}
	}
	own := k.keepOwn(ctx)
	if k.work.want.Replication.IsZero() {
		return []error{own}
	}
	right, err := k.look(ctx)
	if err != nil {
		return []error{own, err}
	}
	right, err = k.keepAccount(ctx, right)
	state.Differs = !right
	return []error{own, err, k.keepSource(ctx, sources, right), k.endSessions(ctx, right)}
}

// ready returns the server's sources, or why it is waited for.
func (k *Keeper) ready(ctx context.Context) ([]state.SourceStatus, error) {
	if err := k.noRebuild(); err != nil {
		return nil, err
	}
	sources, err := k.o.Server.Sources(ctx)
	if err != nil {
		return nil, waiting("mysqld is unreachable: " + err.Error()) // which the probe logs
	}
	if len(sources) > 0 || k.o.Primary() {
		return sources, nil
	}
	executed, err := k.o.Server.Executed(ctx)
	if err == nil && executed == "" {
		err = waiting("the server is empty and will get its accounts when it is cloned")
	}
	return nil, err
}

func (k *Keeper) noRebuild() error {
	rebuild, err := journal.Load(k.o.StateDir)
	if err == nil && rebuild != nil {
		err = waiting("the node is being rebuilt")
	}
	return err
}

// mayChange is asked right before every change.
func (k *Keeper) mayChange(ctx context.Context) error {
	switch {
	case !k.o.Agreed(ctx):
		return waiting("waiting for a quorum of nodes to confirm that they have the same cluster secret")
	case k.o.Wanted() != k.work.want: // the majority's word was of another
		return waiting("the cluster secret has just changed")
	}
	return k.noRebuild()
}

// keepOwn changes the server first: until the file follows, Logins has both passwords.
func (k *Keeper) keepOwn(ctx context.Context) error {
	want := k.work.want.Own
	if want.IsZero() {
		return nil
	}
	if has, err := secret.FromFile(k.o.OwnFile); err == nil && has == want {
		return nil
	}
	err := k.mayChange(ctx)
	if err == nil {
		err = k.o.Server.SetOwnPassword(ctx, want)
	}
	if err == nil {
		err = statedir.Save(k.o.OwnFile, []byte(want.Reveal()+"\n"))
	}
	if err != nil {
		return fmt.Errorf("the password of the sidecar's account does not match the cluster secret: %w", err)
	}
	k.o.Logger.Info("updated the password of the sidecar's account to match the current cluster secret")
	return nil
}

// Logins are the passwords of the sidecar's own account, to be tried in order: that of OwnFile,
// and the wanted one where it is another. The server has that one first.
func (k *Keeper) Logins() []secret.Secret {
	var logins []secret.Secret
	has, err := secret.FromFile(k.o.OwnFile)
	if err == nil {
		logins = append(logins, has)
	}
	if want := k.o.Wanted().Own; !want.IsZero() && want != has {
		logins = append(logins, want)
	}
	return logins
}

// State may be asked at any time, and asks nobody.
func (k *Keeper) State() State {
	want := k.o.Wanted()
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.of == nil || *k.of != want {
		return State{Pending: "the accounts have not been checked yet"}
	}
	return k.state
}
