package external

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// passTimeout bounds the handling of one observation.
const passTimeout = time.Minute

// Server is the local mysqld; see mysql.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
}

// Hold changes the server's channel; see replication.Hold.
type Hold interface {
	Start(ctx context.Context) error
	Stop(ctx context.Context) error
	RemoveSource(ctx context.Context) error
}

// Consensus reads the Raft state; see consensus.Node.
type Consensus interface {
	Primary() *state.PrimaryRecord
	State() model.ConsensusState
	ReadBarrier(ctx context.Context) error
}

// Options configures a [Tracker]. All fields are required.
type Options struct {
	Server    Server
	Consensus Consensus
	View      func() state.View
	// ObserveOnly reports whether policy.mode is observe.
	ObserveOnly func() bool
	// Exclusively runs a function while no role change is changing the server.
	Exclusively  func(ctx context.Context, do func(Hold) error) error
	TriggerProbe func()
	Logger       *slog.Logger
}

// Source is the tracked channel from outside the cluster. It exists before the [Tracker], because every probe of mysqld
// needs it.
type Source struct {
	node    string
	primary func() *state.PrimaryRecord
	file    *statedir.File[Channel]
}

// OpenSource loads the channel that an earlier sidecar process of the named node has saved. primary returns the
// primary record.
func OpenSource(node string, files *statedir.Dir, primary func() *state.PrimaryRecord) *Source {
	return &Source{node: node, primary: primary, file: statedir.Open[Channel](files, statedir.ExternalSourceFile)}
}

// current returns the tracked channel, or the zero Channel if there is none.
func (s *Source) current() Channel { return s.file.Get() }

// FeedsPrimary reports whether src is the tracked channel from outside the cluster, and no other node has replaced this
// one as the primary.
func (s *Source) FeedsPrimary(src *state.SourceStatus) bool {
	return s.current().matches(src) && !s.otherNodeIsPrimary(s.primary())
}

// otherNodeIsPrimary reports whether the primary record in Raft names a node other than this one.
func (s *Source) otherNodeIsPrimary(record *state.PrimaryRecord) bool {
	return record != nil && record.Node != s.node
}

// Tracker keeps a [Source] up to date.
type Tracker struct {
	*Source
	opts       Options
	lastLogged string // belongs to Poll

	mu        sync.Mutex
	condition state.Condition
}

// NewTracker returns the Tracker of source.
func NewTracker(source *Source, opts Options) *Tracker { return &Tracker{Source: source, opts: opts} }

// Conditions returns the stored condition that describes the replication channel from outside the cluster, for the
// node's status. It returns nil if there is nothing to report.
func (t *Tracker) Conditions(*pass.Snapshot) []state.Condition {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.condition.ID == "" {
		return nil
	}
	return []state.Condition{t.condition}
}

// Poll keeps track of the primary's replication channel from outside the cluster, and removes that channel from a former
// primary. It does nothing while a rebuild is changing the server.
func (t *Tracker) Poll(ctx context.Context, r *pass.Result) {
	if r.Rebuild.ChangesServer() {
		return
	}
	if err := t.handle(ctx, new(r.Local)); err == nil {
		t.lastLogged = ""
	} else if ctx.Err() == nil && quote.Changed(&t.lastLogged, err.Error()) {
		t.opts.Logger.Error("cannot manage the external source", "error", err)
	}
}

// handle acts on one probe of the local server. On the primary it saves the state of a replication channel from outside
// the cluster. On a former primary it stops and removes that channel. It forgets a saved channel that no longer needs
// attention. Finally it updates the status condition that describes the channel.
func (t *Tracker) handle(ctx context.Context, obs *state.Observation) error {
	record := t.opts.Consensus.Primary()
	if record == nil || !obs.Reachable || len(obs.Sources) > 1 { // a server with several channels is reported elsewhere
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()

	channel := t.current()
	src := cmp.Or(obs.External, obs.Source())
	replaced := t.otherNodeIsPrimary(record)
	serving := !replaced && obs.Writable() && !record.ChangeInProgress()

	var err error
	switch {
	case channel.matches(src) && t.belongsToCluster(src): // that may show only once the channel has connected
		err = t.save(Channel{})
	case replaced && channel.matches(src):
		t.updateCondition(record, obs, nil) // stopping can take long, and the node must not serve reads meanwhile
		err = t.detach(ctx)
	case serving && t.isExternal(src):
		err = t.trackChannel(ctx, obs, src)
	case !channel.exists():
	case serving && !channel.finished(): // an operator has removed the channel
		err = t.save(Channel{})
	case (replaced || channel.finished()) && t.removalHandled(record):
		err = t.save(Channel{})
	}

	t.updateCondition(record, obs, err)
	return err
}

// isExternal reports whether src, the replication channel of a writable primary, replicates from outside the cluster.
// The channel must be started, or be tracked already, but need not have connected. A promotion stops both threads, so a
// channel that was never seen started is taken for a leftover from the server's time as a replica.
func (t *Tracker) isExternal(src *state.SourceStatus) bool {
	if src == nil || t.belongsToCluster(src) {
		return false
	}
	return t.current().matches(src) || !src.BothStopped()
}

// belongsToCluster reports whether a channel's source is a cluster node or a former primary.
func (t *Tracker) belongsToCluster(src *state.SourceStatus) bool {
	return t.opts.View().IsClusterNode(src) || slices.Contains(t.opts.Consensus.State().FormerPrimaries, src.UUID)
}

// trackChannel saves the settings of the primary's replication channel from outside the cluster, and whether the
// channel is started. If mysqld has restarted since the last save, it first starts or stops the channel as it was
// before, whatever skip_replica_start says. It leaves the channel alone if resilver is in observe mode, in which it
// only reports.
func (t *Tracker) trackChannel(ctx context.Context, obs *state.Observation, src *state.SourceStatus) error {
	before := t.current()
	now := Channel{
		Name:    src.Channel,
		Host:    src.Host,
		Port:    src.Port,
		User:    src.User,
		Started: !src.BothStopped(),
		Run:     before.Run,
	}
	if before.Same(obs.Run()) {
		return t.save(now)
	}

	now.Run = obs.Run()
	if !before.matches(src) || before.finished() || before.Started == now.Started || t.opts.ObserveOnly() {
		return t.save(now)
	}

	restore := Hold.Stop
	if before.Started {
		restore = Hold.Start
	}
	if err := t.opts.Exclusively(ctx, func(hold Hold) error { return restore(hold, ctx) }); err != nil {
		return fmt.Errorf("restore the state of the channel from %s: %w", now.address(), err)
	}

	now.Started = before.Started
	t.opts.Logger.Info("restored the state of the external source after a restart", "source", now.address(), "running", now.Started)
	return t.save(now)
}

// detach removes a former primary's replication channel from a source outside the cluster. It stops the channel, saves
// its final position on disk, and then removes it from mysqld. It does nothing unless mayDetach allows it.
func (t *Tracker) detach(ctx context.Context) error {
	if err := t.opts.Consensus.ReadBarrier(ctx); err != nil {
		return fmt.Errorf("confirm the primary: %w", err)
	}

	return t.opts.Exclusively(ctx, func(hold Hold) error {
		channel := t.current()
		obs := t.opts.Server.Observe(ctx)
		if !t.mayDetach() || !channel.matches(obs.Source()) {
			return nil
		}
		if err := hold.Stop(ctx); err != nil {
			return err
		}

		obs = t.opts.Server.Observe(ctx)
		src := obs.Source()
		if !channel.matches(src) || !src.BothStopped() {
			return fmt.Errorf("read the final position: %s", cmp.Or(obs.Err, "the channel has changed"))
		}
		channel.Final = Position{
			At:           state.StampOf(obs.At),
			Log:          src.Log,
			LogPosition:  src.LogPosition,
			GTIDs:        obs.Executed,
			AutoPosition: src.AutoPosition,
			Filters:      src.Filters,
		}
		if err := t.save(channel); err != nil {
			return err
		}

		t.opts.Logger.Warn("removing the external source of this former primary; set it up again on the new primary",
			"source", channel.address(), "channel", channel.Name, "position", channel.Final.coordinates(), "gtids", obs.Executed)
		defer t.opts.TriggerProbe()
		return hold.RemoveSource(ctx)
	})
}

// mayDetach reports whether resilver may remove this node's replication channel from outside the cluster. Another node
// must be the primary. If resilver promoted that node, this is enough. Otherwise the channel is left alone while
// resilver is in observe mode or paused on this node.
func (t *Tracker) mayDetach() bool {
	consensus := t.opts.Consensus.State()
	handsOff := t.opts.ObserveOnly() || consensus.PausedOn(t.node)
	return t.otherNodeIsPrimary(consensus.Primary) && (consensus.Primary.PromotedByResilver() || !handsOff)
}

// removalHandled reports whether the operator has dealt with a replication channel from outside the cluster that
// resilver removed from this former primary. That is so once the new primary has such a channel, or the operator has
// deleted the file with the saved channel. The node's status then need not mention the removal any longer.
func (t *Tracker) removalHandled(record *state.PrimaryRecord) bool {
	primary := t.opts.View().Nodes[record.Node]
	if t.otherNodeIsPrimary(record) && primary.ReportedState().Has(state.ExternalSource) {
		return true
	}
	_, err := os.Stat(t.file.Path())
	return errors.Is(err, fs.ErrNotExist) && t.file.Saved()
}

// save makes channel the tracked channel and writes it to the state file, or removes the file if channel is zero. The
// change takes effect in memory even if the file cannot be written. The next call then tries again.
func (t *Tracker) save(channel Channel) error {
	return t.file.Commit(statedir.NoTimeout, func(c *Channel) { *c = channel })
}

// updateCondition stores the condition that [Tracker.Conditions] returns for the node's status. The condition describes
// the replication channel from outside the cluster: running, stopped, left on a former primary, or removed. err is the
// failure of the last attempt to manage the channel, or nil. It is quoted in the condition.
func (t *Tracker) updateCondition(record *state.PrimaryRecord, obs *state.Observation, err error) {
	channel := t.current()
	src := cmp.Or(obs.External, obs.Source())
	c := state.Condition{Source: channel.address()}

	switch {
	case !channel.exists():
	case !channel.matches(src):
		c.ID = state.ExternalSourceRemoved
		c.Object = channel.Final.coordinates()
		c.Path = t.file.Path()
	case t.otherNodeIsPrimary(record):
		c.ID = state.ExternalSourceLeft
		c.Node = record.Node
	case src.Receiver.Running == state.ThreadRunning && src.Applier.Running == state.ThreadRunning:
		c.ID = state.ExternalSource
	default:
		c.ID = state.ExternalSourceStopped
		c.Quoted = state.WholeLine(cmp.Or(src.Applier.Message, src.Receiver.Message))
		if obs.Flavor == "mariadb" {
			c.Channel = src.Channel
		}
	}
	if err != nil {
		c.Quoted = state.WholeLine(err.Error())
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.condition = c
}
