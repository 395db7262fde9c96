package schemadiff

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Options configures a [Checker].
type Options struct {
	Interval    func() time.Duration // the approximate time between two checks; 0 disables them
	PrimaryOnly func() []string      // schemas and tables that intentionally exist only on the primary
	DataID      func() string        // changes when a rebuild replaces the data
	Server      *mysql.Server
	Peers       model.Peers
	Files       *statedir.Dir
	Logger      *slog.Logger
}

// Checker periodically checks that this replica has all of the primary's schemas, tables, indexes and routines. An
// object that was dropped only here causes no replication error until the primary writes to it.
type Checker struct {
	opts  Options
	found *statedir.File[finding]

	// These belong to Poll.
	lastStart    time.Time
	lastDuration time.Duration
	jitter       float64
	comparedWith string // the primary at this process's last check
}

// finding is the content of schema.json. It stays until a check succeeds or the data is replaced.
type finding struct {
	DataID  string      `json:"data"` // the data that lacks the objects
	Primary string      `json:"primary"`
	Since   state.Stamp `json:"since"`
	Missing string      `json:"missing"` // abbreviated
	Digest  string      `json:"digest"`  // of the whole list
}

// New returns a Checker. A random offset keeps the nodes from all checking at the same time.
func New(opts Options) *Checker {
	found := statedir.Open[finding](opts.Files, statedir.SchemaFile)
	return &Checker{opts: opts, found: found, lastStart: time.Now(), jitter: rand.Float64()}
}

// catchUpTimeout is how long this node may take to reach the position of the primary's snapshot.
const catchUpTimeout = 30 * time.Second

// dutyCycleDivisor limits the checks to 1/200 of the time.
const dutyCycleDivisor = 200

// recheckPause is the pause between checks while the reported differences are those from a former primary, or from before
// this sidecar started.
const recheckPause = 10 * time.Second

// Poll compares this replica's schema with the primary's if that is due.
func (c *Checker) Poll(ctx context.Context, r *pass.Result) {
	interval := c.opts.Interval()
	if interval <= 0 {
		c.record("", "", nil) // nothing could ever withdraw it
		return
	}

	period := max(time.Duration(c.jitter*float64(interval)), dutyCycleDivisor*c.lastDuration)
	if primary := r.Role().Primary; primary != "" && primary != c.comparedWith && c.DataCondition() != nil {
		period = min(period, c.lastDuration+recheckPause) // the finding keeps this node out of service
	}
	if time.Since(c.lastStart) < period {
		return
	}

	c.lastStart = time.Now()
	if err := c.check(ctx, &r.Snapshot); err != nil && ctx.Err() == nil {
		c.opts.Logger.Debug("skipped the schema check against the primary", "error", err)
	}
	c.lastDuration = time.Since(c.lastStart)
	c.jitter = 0.9 + rand.Float64()/5
}

// check compares this replica's schema with the primary's once, and stores which tables and other schema objects are
// missing or different here. It clears the result if this node is the primary, or a filtered or delayed replica. If the
// node is not replicating, the last result stays.
func (c *Checker) check(ctx context.Context, s *pass.Snapshot) error {
	source := s.Local.Source()
	role := s.Role()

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

	c.comparedWith = role.Primary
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
	if len(missing) == 0 {
		c.found.Set(finding{})
		return
	}

	before := c.found.Get()
	next := finding{
		DataID:  dataID,
		Primary: primary,
		Since:   state.StampOf(time.Now()),
		Missing: model.AbbreviateList(missing),
		Digest:  fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(strings.Join(missing, "\n")))),
	}
	if before.Missing != "" && before.DataID == dataID {
		next.Since = before.Since
	}
	if next.Digest != before.Digest {
		c.opts.Logger.Warn("schema check: objects on the primary are missing or different on this node",
			"primary", primary, "missing", next.Missing)
	}
	c.found.Set(next)
}

// DataCondition returns a health condition that names the primary's schema objects, such as tables, that the last check
// found missing or different on this node. It returns nil if there are none.
func (c *Checker) DataCondition() *state.Condition {
	found := c.found.Get()
	if found.Missing == "" || found.DataID != c.opts.DataID() {
		return nil
	}
	return &state.Condition{ID: state.ObjectsMissing, Since: found.Since, Node: found.Primary, Digest: found.Digest, Quoted: found.Missing}
}
