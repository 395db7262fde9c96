package schemadiff

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Options configures a [Checker].
type Options struct {
	Node            string
	Interval        func() time.Duration // the approximate time between two checks; 0 disables them
	MaxReportAge    time.Duration
	PrimaryOnly     func() []string // schemas and tables that intentionally exist only on the primary
	DataID          func() string   // changes when a rebuild replaces the data
	Server          *mysql.Server
	Cluster         model.Cluster
	Peers           model.Peers
	LastObservation func() state.Observation
	Logger          *slog.Logger
}

// Checker periodically checks that this replica has all of the primary's schemas, tables, indexes and routines. An
// object that was dropped only here causes no replication error until the primary writes to it.
type Checker struct {
	opts Options

	mu      sync.Mutex
	missing []string // sorted
	digest  string   // of missing
	dataID  string   // the data that lacks them
	primary string
	since   state.Stamp
}

// New returns a Checker, or an error if an option is missing.
func New(opts Options) (*Checker, error) {
	if opts.Node == "" || opts.Interval == nil || opts.PrimaryOnly == nil || opts.DataID == nil || opts.Server == nil ||
		opts.Cluster == nil || opts.Peers == nil || opts.LastObservation == nil || opts.Logger == nil {
		return nil, errors.New("schema check: a required dependency is missing")
	}
	return &Checker{opts: opts}, nil
}

// catchUpTimeout is how long this node may take to reach the position of the primary's snapshot.
const catchUpTimeout = 30 * time.Second

// dutyCycleDivisor limits the checks to 1/200 of the time.
const dutyCycleDivisor = 200

// settingsPollInterval is how soon a changed interval takes effect.
const settingsPollInterval = time.Minute

// recheckPause is the pause between checks while the reported differences are those from a former primary.
const recheckPause = 10 * time.Second

// Run periodically compares this replica's schema with the primary's, until ctx is cancelled. A random offset keeps the
// nodes from all checking at the same time.
func (c *Checker) Run(ctx context.Context) error {
	lastStart := time.Now()
	var lastDuration time.Duration
	jitter := rand.Float64()

	for {
		wait := settingsPollInterval
		if interval := c.opts.Interval(); interval > 0 {
			period := max(time.Duration(jitter*float64(interval)), dutyCycleDivisor*lastDuration)
			if c.resultPredatesPrimary() {
				period = min(period, lastDuration+recheckPause)
			}
			wait = min(wait, period-time.Since(lastStart))
		}
		if wait > 0 {
			if retry.Wait(ctx, wait) != nil {
				return nil
			}
			continue
		}

		lastStart = time.Now()
		if err := c.check(ctx); err != nil && ctx.Err() == nil {
			c.opts.Logger.Debug("skipped the schema check against the primary", "error", err)
		}
		lastDuration = time.Since(lastStart)
		jitter = 0.9 + rand.Float64()/5
	}
}

// resultPredatesPrimary reports whether this node has differences from a node that is no longer the primary. They keep
// it out of service, although the new primary may have the same schema as this node.
func (c *Checker) resultPredatesPrimary() bool {
	primary := state.RoleOf(c.opts.Cluster.View(), c.opts.Node, c.opts.MaxReportAge).Primary

	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.missing) > 0 && primary != "" && primary != c.primary
}

// check compares this replica's schema with the primary's once, and stores which tables and other schema objects are
// missing or different here. It clears the result if this node is the primary, or a filtered or delayed replica. If the
// node is not replicating, the last result stays.
func (c *Checker) check(ctx context.Context) error {
	obs := c.opts.LastObservation()
	source := obs.Source()
	role := state.RoleOf(c.opts.Cluster.View(), c.opts.Node, c.opts.MaxReportAge)

	expectedToDiffer := source != nil && (source.Filters != "" || source.Delay > 0)
	if role.Role == state.RolePrimary || expectedToDiffer {
		c.record("", "", nil)
		return nil
	}
	if role.Role != state.RoleReplica || source == nil ||
		source.Receiver.Running != state.ThreadRunning || source.Applier.Running != state.ThreadRunning {
		return nil
	}

	dataID := c.opts.DataID()
	comparison := Comparison{
		Timeout: catchUpTimeout,
		Primary: func(ctx context.Context) (model.SchemaSnapshot, error) {
			snapshot, err := c.opts.Peers.Structure(ctx, role.Primary)
			return snapshot.Without(c.opts.PrimaryOnly()), err
		},
		Replica: c.opts.Server.SchemaSnapshot,
		Observe: c.observe,
	}
	first, err := comparison.Primary(ctx)
	if err != nil {
		return err
	}
	missing, err := comparison.Missing(ctx, first)
	if err != nil {
		return err
	}

	c.record(dataID, role.Primary, missing)
	return nil
}

// observe probes the local server, and fails if it is unreachable.
func (c *Checker) observe(ctx context.Context) (state.Observation, error) {
	obs := c.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return obs, errors.New(obs.Err)
	}
	return obs, nil
}

// record stores which of the primary's schema objects, such as tables, are missing or different on this node. It logs a
// warning if there are some, unless the previous check found the same.
func (c *Checker) record(dataID, primary string, missing []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if len(missing) > 0 && len(c.missing) == 0 {
		c.since = state.StampOf(time.Now())
	}
	if len(missing) > 0 && !slices.Equal(missing, c.missing) {
		c.opts.Logger.Warn("schema check: objects on the primary are missing or different on this node",
			"primary", primary, "missing", model.AbbreviateList(missing))
	}
	c.missing = missing
	c.digest = fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(strings.Join(missing, "\n"))))
	c.dataID = dataID
	c.primary = primary
}

// DataCondition returns a health condition that names the primary's schema objects, such as tables, that the last check
// found missing or different on this node. It returns nil if there are none.
func (c *Checker) DataCondition() *state.Condition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.missing) == 0 || c.dataID != c.opts.DataID() {
		return nil
	}
	return &state.Condition{
		ID:     state.ObjectsMissing,
		Since:  c.since,
		Node:   c.primary,
		Digest: c.digest,
		Quoted: model.AbbreviateList(c.missing),
	}
}
