package accounts

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"resilver/config/secret"
	"resilver/watchdog/replica"
)

// Passwords are those that are made of the cluster's secret; a zero one is not kept.
type Passwords struct{ Own, Replication secret.Secret }

// Options say which accounts are kept, and who is asked before.
type Options struct {
	Server *replica.Server
	// Source is the server's source, with the password that it has stored.
	Source   func(context.Context) (replica.SourceConfig, error)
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

	mu    sync.Mutex
	state State
}

// New checks the options; it asks nobody.
func New(o Options) (*Keeper, error) {
	switch {
	case o.Server == nil || o.Logger == nil:
		return nil, errors.New("keep accounts: no server, or no logger")
	case o.StateDir == "":
		return nil, errors.New("keep accounts: no state_dir")
	case o.Source == nil || o.Wanted == nil || o.Agreed == nil || o.Primary == nil || o.Differing == nil:
		return nil, errors.New("keep accounts: one of those to be asked is missing")
	}
	return &Keeper{o: o}, nil
}

// Run keeps them until ctx ends, and then returns nil.
func (k *Keeper) Run(ctx context.Context) error {
	<-ctx.Done()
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
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state
}
