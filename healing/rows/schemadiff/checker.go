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
	Node            string
	Interval        func() time.Duration // between two looks, about; 0: none is taken
	MaxReportAge    time.Duration
	PrimaryOnly     func() []string // schemas and tables that only the primary has, on purpose
	DataID          func() string   // tells this node's data from those that a rebuild brings
	Server          *mysql.Server
	Cluster         model.Cluster
	Peers           model.Peers
	LastObservation func() state.Observation // the last look at this node's server
	Logger          *slog.Logger
}

// Checker looks now and then whether this node's server, while it replicates, has
// all schemas, tables, indexes and routines that the primary has: what was
// dropped here alone makes no error until the primary writes to it.
type Checker struct {
	opts Options

	mu      sync.Mutex
	missing []string
	dataID  string // that lack it
	primary string
	since   state.Stamp
}

// New checks the options.
func New(o Options) (*Checker, error) {
	if o.Node == "" || o.Interval == nil || o.PrimaryOnly == nil || o.DataID == nil || o.Server == nil || o.Cluster == nil || o.Peers == nil || o.LastObservation == nil || o.Logger == nil {
		return nil, errors.New("schema check: a required dependency is missing")
	}
	return &Checker{opts: o}, nil
}

// catchUpTimeout is how long this node may take to have what the primary had.
const catchUpTimeout = 30 * time.Second

// dutyCycleDivisor is how much of its time a server may be asked at most: one part in
// so many.
const dutyCycleDivisor = 200

// settingsPollInterval is how soon another Every counts.
const settingsPollInterval = time.Minute

// Run looks until ctx ends; the nodes of a cluster at different times.
func (c *Checker) Run(ctx context.Context) error {
	last, took, part := time.Now(), time.Duration(0), rand.Float64()
	for {
		left := settingsPollInterval
		if every := c.opts.Interval(); every > 0 {
			left = min(left, max(time.Duration(part*float64(every)), dutyCycleDivisor*took)-time.Since(last))
		}
		if left > 0 {
			if retry.Wait(ctx, left) != nil {
				return nil
			}
			continue
		}
		last = time.Now()
		if err := c.check(ctx); err != nil && ctx.Err() == nil {
			c.opts.Logger.Debug("skipped the schema check against the primary", "error", err)
		}
		took, part = time.Since(last), 0.9+rand.Float64()/5
	}
}

func (c *Checker) check(ctx context.Context) error {
	obs := c.opts.LastObservation()
	src := obs.Source()
	role := state.RoleOf(c.opts.Cluster.View(), c.opts.Node, c.opts.MaxReportAge)
	switch {
	case role.Role == state.RolePrimary, src != nil && (src.Filters != "" || src.Delay > 0):
		c.record("", "", nil) // no node is there to measure it by, or it lacks things on purpose
		return nil
	case role.Role != state.RoleReplica, src == nil,
		src.Receiver.Running != state.ThreadRunning, src.Applier.Running != state.ThreadRunning:
		return nil // it cannot be told now, and what was found stands
	}
	data := c.opts.DataID()
	primary := func(ctx context.Context) (model.SchemaSnapshot, error) {
		is, err := c.opts.Peers.Structure(ctx, role.Primary)
		return is.Without(c.opts.PrimaryOnly()), err
	}
	first, err := primary(ctx)
	if err != nil {
		return err
	}
	l := Comparison{Timeout: catchUpTimeout, Primary: primary, Replica: c.opts.Server.Structure, Observe: func(ctx context.Context) (state.Observation, error) {
		obs := c.opts.Server.Observe(ctx)
		if !obs.Reachable {
			return obs, errors.New(obs.Err)
		}
		return obs, nil
	}}
	missing, err := l.Missing(ctx, first)
	if err != nil {
		return err
	}
	c.record(data, role.Primary, missing)
	return nil
}

func (c *Checker) record(data, primary string, missing []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(missing) > 0 && len(c.missing) == 0 {
		c.since = state.StampOf(time.Now())
		c.opts.Logger.Warn("schema check: objects on the primary are missing or different on this node", "primary", primary, "missing", model.AbbreviateList(missing))
	}
	c.missing, c.dataID, c.primary = missing, data, primary
}

// DataCondition is what the last look found missing, nil for nothing.
func (c *Checker) DataCondition() *state.Condition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.missing) == 0 || c.dataID != c.opts.DataID() {
		return nil
	}
	return &state.Condition{ID: state.ObjectsMissing, Since: c.since, Node: c.primary, Quoted: model.AbbreviateList(c.missing)}
}
