package schemadiff

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Options is what a Census needs.
type Options struct {
	Node    string
	Every   func() time.Duration // between two looks, about; 0: none is taken
	Fresh   time.Duration
	Except  func() []string // schemas and tables that only the primary has, on purpose
	Data    func() string   // tells this node's data from those that a rebuild brings
	Server  *mysql.Server
	Cluster model.Cluster
	Peers   model.Peers
	Seen    func() state.Observation // the last look at this node's server
	Logger  *slog.Logger
}

// Census looks now and then whether this node's server, while it replicates, has
// all schemas, tables, indexes and routines that the primary has: what was
// dropped here alone makes no error until the primary writes to it.
type Census struct {
	o Options

	mu      sync.Mutex
	missing []string
	data    string // that lack it
	primary string
	since   state.Stamp
}

// New checks the options.
func New(o Options) (*Census, error) {
	if o.Node == "" || o.Every == nil || o.Except == nil || o.Data == nil || o.Server == nil || o.Cluster == nil || o.Peers == nil || o.Seen == nil || o.Logger == nil {
		return nil, errors.New("schema check: a required dependency is missing")
	}
	return &Census{o: o}, nil
}

// lookPatience is how long this node may take to have what the primary had.
const lookPatience = 30 * time.Second

// censusShare is how much of its time a server may be asked at most: one part in
// so many.
const censusShare = 200

// settingPace is how soon another Every counts.
const settingPace = time.Minute

// Run looks until ctx ends; the nodes of a cluster at different times.
func (c *Census) Run(ctx context.Context) error {
	last, took, part := time.Now(), time.Duration(0), rand.Float64()
	for {
		left := settingPace
		if every := c.o.Every(); every > 0 {
			left = min(left, max(time.Duration(part*float64(every)), censusShare*took)-time.Since(last))
		}
		if left > 0 {
			if retry.Wait(ctx, left) != nil {
				return nil
			}
			continue
		}
		last = time.Now()
		if err := c.look(ctx); err != nil && ctx.Err() == nil {
			c.o.Logger.Debug("skipped the schema check against the primary", "error", err)
		}
		took, part = time.Since(last), 0.9+rand.Float64()/5
	}
}

func (c *Census) look(ctx context.Context) error {
	obs := c.o.Seen()
	src := obs.Source()
	role := state.RoleOf(c.o.Cluster.View(), c.o.Node, c.o.Fresh)
	switch {
	case role.Role == state.RolePrimary, src != nil && (src.Filters != "" || src.Delay > 0):
		c.found("", "", nil) // no node is there to measure it by, or it lacks things on purpose
		return nil
	case role.Role != state.RoleReplica, src == nil,
		src.Receiver.Running != state.ThreadRunning, src.Applier.Running != state.ThreadRunning:
		return nil // it cannot be told now, and what was found stands
	}
	data := c.o.Data()
	primary := func(ctx context.Context) (model.Structure, error) {
		is, err := c.o.Peers.Structure(ctx, role.Primary)
		return is.Without(c.o.Except()), err
	}
	first, err := primary(ctx)
	if err != nil {
		return err
	}
	l := Look{Sets: c.o.Server, Patience: lookPatience, Primary: primary, There: c.o.Server.Structure, Observe: func(ctx context.Context) (state.Observation, error) {
		obs := c.o.Server.Observe(ctx)
		if !obs.Reachable {
			return obs, errors.New(obs.Err)
		}
		return obs, nil
	}}
	missing, err := l.Missing(ctx, first)
	if err != nil {
		return err
	}
	c.found(data, role.Primary, missing)
	return nil
}

func (c *Census) found(data, primary string, missing []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(missing) > 0 && len(c.missing) == 0 {
		c.since = state.StampOf(time.Now())
		c.o.Logger.Warn("schema check: objects on the primary are missing or different on this node", "primary", primary, "missing", model.Few(missing))
	}
	c.missing, c.data, c.primary = missing, data, primary
}

// Doubt is what the last look found missing, nil for nothing.
func (c *Census) Doubt() *state.Condition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.missing) == 0 || c.data != c.o.Data() {
		return nil
	}
	return &state.Condition{ID: state.ObjectsMissing, Since: c.since, Node: c.primary, Quoted: model.Few(c.missing)}
}
