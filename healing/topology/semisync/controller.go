package semisync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	// PositionWait is how long a replica may take to receive the primary's position and still count as caught up.
	PositionWait = time.Second
	// statusTimeout bounds a replica's answer.
	statusTimeout = PositionWait + time.Second
	// activateTimeout bounds an answer that includes loading plugins and reading option files.
	activateTimeout = 15 * time.Second

	// idleInterval is how often the replicas are asked while nothing seems to have changed.
	idleInterval = 5 * time.Second
	// maxSteps bounds the changes that follow each other without a pause.
	maxSteps = 8

	// releaseAfter is how long commits may wait before the controller checks whether the replicas already have them.
	releaseAfter = 500 * time.Millisecond
	// foreignAfter is how long an unexplained client is tolerated. A replica that reconnects briefly counts twice.
	foreignAfter = 3 * time.Second
	// dumpThreadLinger is how long a dump thread may outlive its replica on an idle primary: a few heartbeats.
	dumpThreadLinger = 2 * time.Minute
	// raiseBackoff keeps replicas that receive but do not acknowledge from blocking commits again and again.
	raiseBackoff = time.Minute
	// lastResortTerm is how long a replica that cannot apply keeps acknowledging after commits have waited for it.
	lastResortTerm = 30 * time.Second
	// disconnectBackoff is the pause between attempts to kill a replica's dump thread.
	disconnectBackoff = 10 * time.Second
)

// Server is the primary's mysqld; see mysql.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	LoggedPosition(ctx context.Context) (string, error)
	CommittedPosition(ctx context.Context) (string, error)
	SemiSyncWaitCount(ctx context.Context) (int, error)
	SetSemiSyncSource(ctx context.Context, count int) error
	DisconnectReplica(ctx context.Context, address string) error
	ReleaseCommits(ctx context.Context, confirm func(context.Context) error) error
}

// Policy is the configuration of a [Controller].
type Policy struct {
	// Mode is empty if the configuration does not name it.
	Mode state.SemiSyncMode
	// ClusterWide means that Mode comes from `resilver config set`, and not from this node's file.
	ClusterWide bool
	// DegradeAfter is how long commits may be blocked before they wait for fewer replicas: policy.failover_after.
	DegradeAfter time.Duration
}

// Options configures a [Controller]. All fields are required.
type Options struct {
	Node   string
	Server Server
	Policy func() Policy
	View   func() state.View
	Peer   func(node string) model.Peer
	// Members returns the data nodes of the Raft cluster, or nothing if they are unknown.
	Members func() []string
	// Fenced reports whether the server is fenced or being fenced.
	Fenced func() bool
	// Fence fences the server if it holds the primary lease.
	Fence func(ctx context.Context, reason string)
	// OnBarrier is called when a barrier has passed, with an observation of the server from before it.
	OnBarrier func(ctx context.Context, obs state.Observation)

	// Record returns the local copy of the primary record.
	Record func() *state.PrimaryRecord
	// Propose replaces the semi-sync part of record, unless record is no longer current.
	Propose func(ctx context.Context, record *state.PrimaryRecord, next *state.ManagedSemiSync) error
	// WhileCurrent runs do if a quorum confirms record, and keeps role changes off this server meanwhile.
	WhileCurrent func(ctx context.Context, record *state.PrimaryRecord, do func(context.Context) error) error

	Logger *slog.Logger
}

// Controller manages semi-sync while this node is the primary.
type Controller struct {
	opts     Options
	probes   chan state.Observation
	triggers chan struct{}
	obstacle atomic.Pointer[model.SemiSyncObstacle]

	// The remaining fields belong to Run.
	commits         commitWatch
	foreign         timer
	releases        releaseSeries
	beforeRelease   *state.SemiSync      // the server's counters before a release that confirmRelease has yet to confirm
	disconnectedAt  map[string]time.Time // see situation
	raiseAfter      time.Time
	blockedAt       time.Time // see situation.recentlyBlocked
	disconnectAfter time.Time
	lastRoundAt     time.Time
	lastSummary     string
	oldNames        bool // [state.SemiSync.OldNames] at the last probe
	unsettled       bool // the last round left something to do
}

// New returns a Controller. Call [Controller.Run] to start it.
func New(opts Options) *Controller {
	return &Controller{
		opts:           opts,
		probes:         make(chan state.Observation, 1),
		triggers:       make(chan struct{}, 1),
		disconnectedAt: map[string]time.Time{},
	}
}

// Notify hands a probe of the local server to [Controller.Run] without blocking. It drops the probe if another is still
// waiting.
func (c *Controller) Notify(obs state.Observation) {
	select {
	case c.probes <- obs:
	default:
	}
}

// Trigger makes Run check the replicas and adjust semi-sync now, instead of after a later probe. It does not block.
func (c *Controller) Trigger() {
	select {
	case c.triggers <- struct{}{}:
	default:
	}
}

// Obstacle returns why the configuration key policy.semi_sync has not taken effect, or nil.
func (c *Controller) Obstacle() *model.SemiSyncObstacle { return c.obstacle.Load() }

// Run manages semi-sync while this node is the primary, until ctx is cancelled. It records in Raft which replicas
// acknowledge commits and how many a commit waits for, and configures the servers to match.
func (c *Controller) Run(ctx context.Context) {
	lastLogged := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.triggers:
		case obs := <-c.probes:
			if obs.Reachable {
				c.oldNames = obs.SemiSync.OldNames()
			}
			if !c.roundDue(&obs) {
				continue
			}
		}

		err := c.round(ctx)
		if err == nil || errors.Is(err, model.ErrStateChanged) {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			c.opts.Logger.Warn("cannot apply policy.semi_sync yet", "error", err)
		}
	}
}

// roundDue reports whether Run should ask the replicas and adjust semi-sync after this probe of the primary. It should
// if the cluster has changed, the last round left work to do, commits are blocked, or idleInterval has passed. This
// spares a healthy cluster the cost of asking every replica after each probe. roundDue also updates the timer of
// blocked commits.
func (c *Controller) roundDue(obs *state.Observation) bool {
	record := c.opts.Record()
	if record == nil {
		return false
	}

	server := obs.SemiSync
	reachable := c.opts.View().NamesWhere(func(_ string, n state.NodeView) bool { return n.Alive && n.Reachable })
	summary := fmt.Sprint(record.Epoch, c.opts.Policy().Mode, reachable, len(obs.Attached),
		obs.Writable(), server.On, server.FellBackToAsync, server.Clients, server.RequiredAcks)
	changed := summary != c.lastSummary
	c.lastSummary = summary

	if record.SemiSync != nil && obs.At.After(c.lastRoundAt) {
		c.commits.observe(record.SemiSync, server, time.Now())
	}
	return changed || c.unsettled || c.commits.elapsed > 0 || time.Since(c.lastRoundAt) >= idleInterval
}

// round adjusts the semi-sync record in Raft and the local server's settings, one step at a time, until a step changes
// nothing or fails. It takes at most maxSteps steps.
func (c *Controller) round(ctx context.Context) error {
	defer func() { c.lastRoundAt = time.Now() }()

	for range maxSteps {
		if changed, err := c.step(ctx); !changed || err != nil {
			return err
		}
	}
	return nil
}

// step makes at most one change, either to the semi-sync record in Raft or to the local server's semi-sync settings. It
// does nothing unless this node is the primary.
func (c *Controller) step(ctx context.Context) (changed bool, err error) {
	record := c.opts.Record()
	policy := c.opts.Policy()
	c.unsettled = false

	switch {
	case !c.inCharge(record):
	case record.SemiSync != nil:
		policy.Mode = c.nextMode(ctx, record.SemiSync.Mode, policy)
		if policy.Mode == state.SemiSyncManual {
			return c.deactivate(ctx, record)
		}
		return c.maintain(ctx, record, policy)
	case policy.Mode != "" && policy.Mode != state.SemiSyncManual && record.Lease != nil && !record.ChangeInProgress():
		return c.activate(ctx, record, policy.Mode)
	}

	c.obstacle.Store(nil)
	c.resetTimers()
	return false, nil
}

// inCharge reports whether this node is the primary, and is not being replaced.
func (c *Controller) inCharge(record *state.PrimaryRecord) bool {
	if record == nil || record.Node != c.opts.Node || len(c.opts.Members()) == 0 {
		return false
	}
	return !record.ChangeInProgress() || record.Stage() == state.StagePromoting
}

// resetTimers restarts three measurements: how long commits have been blocked, how long a semi-sync client from outside
// the cluster has been connected, and how long stuck commits have had to be released.
func (c *Controller) resetTimers() {
	c.commits.timer = timer{}
	c.foreign = timer{}
	c.releases = releaseSeries{}
}

// maintain makes the next change that semi-sync needs while resilver manages it, and reports whether another step
// should follow at once. The semi-sync record in Raft says which replicas acknowledge commits, and how many a commit
// waits for. maintain tries four things in order. First it saves the changes to that record that are safe immediately.
// Next it configures the server to match the record. Then it lets commits complete that still wait although the
// replicas have received them, or confirms an earlier release. Last it saves the changes for which the replicas must
// have received the primary's current position.
func (c *Controller) maintain(ctx context.Context, record *state.PrimaryRecord, policy Policy) (bool, error) {
	current := record.SemiSync
	c.unsettled = true

	s, err := c.gather(ctx, record, policy)
	if s == nil {
		c.resetTimers()
		return false, err
	}
	ready := count(current.Active(), s.ready)

	if next := s.withImmediateChanges(current); !reflect.DeepEqual(next, current) {
		if s.blockedTooLong && next.WaitFor < current.WaitFor && ready >= current.WaitFor {
			c.raiseAfter = time.Now().Add(raiseBackoff)
		}
		c.logIneligible(current, next, s)
		return true, c.saveRecord(ctx, record, next)
	}

	server := s.server.SemiSync
	if s.waitCount != current.WaitFor || server.On != (current.WaitFor > 0) || server.ReplicaEnabled {
		return true, c.configureServer(ctx, record)
	}

	if server.Waiting > 0 && c.commits.elapsed >= releaseAfter && ready >= current.WaitFor {
		return false, c.releaseCommits(ctx, record, s)
	}

	c.confirmRelease(ctx, record, s)
	c.disconnectLeavingReplicas(ctx, current, s)
	if next := s.withConfirmedChanges(current); !reflect.DeepEqual(next, current) {
		if err := c.requireReceived(ctx, record, s, next.Guaranteed); err != nil {
			return false, err
		}
		return true, c.saveRecord(ctx, record, next)
	}

	c.unsettled = !current.Protected() || ready < len(current.Acknowledgers) || c.foreign.running()
	return false, nil
}

// gather collects the semi-sync status of the replicas and of the primary. It also updates the timers that measure how
// long commits have been blocked, and how long a semi-sync client from outside the cluster has been connected. It
// returns nil on an error, or if the cluster's members are unknown. It also returns nil unless the local server is the
// recorded primary, writable and not fenced.
func (c *Controller) gather(ctx context.Context, record *state.PrimaryRecord, policy Policy) (*situation, error) {
	position, err := c.opts.Server.LoggedPosition(ctx)
	if err != nil {
		return nil, err
	}

	s := &situation{mode: policy.Mode, epoch: record.Epoch, primary: c.opts.Node, members: c.opts.Members()}
	request := model.SemiSyncRequest{Epoch: record.Epoch, Position: position, LoadPlugins: true, OldNames: c.oldNames, KnowsLastResort: true}
	s.statuses, _ = c.ask(ctx, c.liveReplicas(), request, statusTimeout)
	s.view = c.opts.View()

	s.server = c.opts.Server.Observe(ctx)
	if !s.server.Writable() || s.server.ServerUUID != record.ServerUUID || len(s.members) == 0 {
		return nil, nil
	}
	// Fencing may turn semi-sync off just before the server becomes read-only.
	if s.waitCount, err = c.opts.Server.SemiSyncWaitCount(ctx); err != nil || c.opts.Fenced() {
		return nil, err
	}

	now := time.Now()
	c.commits.observe(record.SemiSync, s.server.SemiSync, now)
	c.trackLeftoverDumpThreads(s, now)
	c.foreign.update(s.hasUnexplainedClient(record.SemiSync), now)
	s.blockedTooLong = max(c.commits.elapsed, c.releases.duration(now)) >= policy.DegradeAfter
	s.foreignClient = c.foreign.elapsed >= foreignAfter
	s.mayRaise = now.After(c.raiseAfter)

	// After commits have been blocked for DegradeAfter, they are made to wait for fewer acknowledgements. Unhealthy
	// replicas may acknowledge as a last resort after a third of that time, which leaves them the rest to connect.
	if c.commits.elapsed >= policy.DegradeAfter/3 {
		c.blockedAt = now
	}
	s.recentlyBlocked = now.Sub(c.blockedAt) < lastResortTerm
	return s, nil
}

// disconnectLeavingReplicas kills the dump threads of replicas that were told to stop acknowledging commits (Leaving),
// but cannot restart their own I/O thread to do so. It makes at most one attempt per disconnectBackoff.
func (c *Controller) disconnectLeavingReplicas(ctx context.Context, record *state.ManagedSemiSync, s *situation) {
	if time.Now().Before(c.disconnectAfter) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()

	for _, entry := range record.Acknowledgers {
		if entry.Leaving && s.statuses[entry.Node].OffWhenDisconnected && s.attached(entry.Node) {
			c.disconnectAfter = time.Now().Add(disconnectBackoff)
			if err := c.opts.Server.DisconnectReplica(ctx, s.view.Nodes[entry.Node].SQLAddress); err != nil {
				c.opts.Logger.Warn("cannot disconnect a replica that must stop acknowledging commits", "replica", entry.Node, "error", err)
			}
		}
	}
}

// trackLeftoverDumpThreads remembers the replicas that have reported being disconnected while the primary still has a
// dump thread for them. It forgets a replica dumpThreadLinger after its last report. If a replica's mysqld and then its
// sidecar are shut down, the leftover thread would otherwise count as a semi-sync client from outside the cluster.
func (c *Controller) trackLeftoverDumpThreads(s *situation, now time.Time) {
	for node := range s.statuses {
		c.disconnectedAt[node] = now
	}
	maps.DeleteFunc(c.disconnectedAt, func(node string, at time.Time) bool {
		return s.statuses[node].Connected || !s.attached(node) || now.Sub(at) > dumpThreadLinger
	})
	s.disconnectedAt = c.disconnectedAt
}

// errBarrier means that a barrier has not passed yet.
var errBarrier = errors.New("too few semi-sync replicas have received the primary's latest commits")

// requireReceived checks that at least the given number of acknowledging replicas have received everything that the
// primary has logged so far. This package calls that check a barrier. Each replica waits up to PositionWait for the
// transactions. The result is errBarrier if too few have them.
func (c *Controller) requireReceived(ctx context.Context, record *state.PrimaryRecord, s *situation, replicas int) error {
	if replicas == 0 {
		return nil
	}
	position, err := c.opts.Server.LoggedPosition(ctx)
	if err != nil {
		return err
	}

	nodes := slices.DeleteFunc(record.SemiSync.Active(), func(node string) bool { return !s.ready(node) })
	return c.requirePosition(ctx, s, position, nodes, replicas)
}

// requirePosition checks that at least the given number of the nodes have received position, which must include every
// commit that had succeeded when s was gathered.
func (c *Controller) requirePosition(ctx context.Context, s *situation, position string, nodes []string, replicas int) error {
	var after situation
	after.statuses, _ = c.ask(ctx, nodes, model.SemiSyncRequest{Position: position}, statusTimeout)
	if count(nodes, after.ready) < replicas {
		return errBarrier
	}

	c.opts.OnBarrier(ctx, s.server)
	return nil
}

// releaseCommits lets commits complete that still wait for an acknowledgement although enough replicas have received
// them. That does not always help, for example if they wait behind a FLUSH BINARY LOGS. If the configuration key
// policy.semi_sync is auto, maintain then makes commits wait for fewer acknowledgements. If it is strict, the commits
// can only be ended with an error. So if releases have been needed again and again for Policy.DegradeAfter,
// releaseCommits fences the server instead. Package role then makes the server writable again.
func (c *Controller) releaseCommits(ctx context.Context, record *state.PrimaryRecord, s *situation) error {
	return c.opts.WhileCurrent(ctx, record, func(ctx context.Context) error {
		if c.releases.duration(time.Now()) >= c.opts.Policy().DegradeAfter {
			c.resetTimers()
			c.opts.Fence(ctx, "commits keep waiting although the semi-sync replicas have received them")
			return nil
		}

		return c.opts.Server.ReleaseCommits(ctx, func(ctx context.Context) error {
			if err := c.requireReceived(ctx, record, s, record.SemiSync.WaitFor); err != nil {
				return err
			}
			c.opts.Logger.Info("releasing waiting commits that the semi-sync replicas have already received")
			c.releases.add(time.Now())
			c.beforeRelease = &s.server.SemiSync
			return nil
		})
	})
}

// confirmRelease checks once more that the replicas have the commits that releaseCommits has let complete. MariaDB counts
// those as unacknowledged, like commits whose wait a client has killed. Without this check, a failover before the next
// acknowledgement would be reported as data loss. The same report is all that a failed check can cause.
func (c *Controller) confirmRelease(ctx context.Context, record *state.PrimaryRecord, s *situation) {
	server := s.server.SemiSync
	if c.beforeRelease == nil || c.beforeRelease.Unacknowledged == server.Unacknowledged {
		return
	}
	c.beforeRelease = nil

	// The replicas need not have a commit that waits now. MariaDB has completed all commits before that one.
	readPosition := c.opts.Server.LoggedPosition
	if server.Waiting > 0 {
		readPosition = c.opts.Server.CommittedPosition
	}

	readCtx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	position, err := readPosition(readCtx)
	if err == nil {
		// A dead replica would delay the next round until the request has timed out.
		nodes := slices.DeleteFunc(record.SemiSync.Active(), func(node string) bool { return !s.statuses[node].Acknowledging })
		err = c.requirePosition(ctx, s, position, nodes, max(1, record.SemiSync.WaitFor))
	}
	if err != nil {
		c.opts.Logger.Debug("cannot confirm that the replicas have the released commits", "error", err)
	}
}

// saveRecord replaces the semi-sync record in Raft with next. If that changes how many acknowledgements a commit waits
// for, it then sets the new number on the server. If next is nil, resilver stops managing semi-sync.
func (c *Controller) saveRecord(ctx context.Context, record *state.PrimaryRecord, next *state.ManagedSemiSync) error {
	current := record.SemiSync
	if err := c.opts.Propose(ctx, record, stampIfProtectionChanged(current, next)); err != nil {
		return fmt.Errorf("record the semi-sync replicas: %w", err)
	}
	c.logChange(current, next)

	if current == nil || next == nil || next.WaitFor == current.WaitFor {
		return nil
	}
	c.resetTimers()
	return c.configureServer(ctx, c.opts.Record())
}

// configureServer makes each commit on the local server wait for record.SemiSync.WaitFor acknowledgements. The
// parameter record is the primary record from Raft. It returns [model.ErrStateChanged] if that record is outdated, or
// if this node is not to manage semi-sync.
func (c *Controller) configureServer(ctx context.Context, record *state.PrimaryRecord) error {
	if !c.inCharge(record) || record.SemiSync == nil {
		return model.ErrStateChanged
	}
	return c.opts.WhileCurrent(ctx, record, func(ctx context.Context) error {
		return c.opts.Server.SetSemiSyncSource(ctx, record.SemiSync.WaitFor)
	})
}

// logChange logs that the semi-sync record in Raft has changed from current to next. It warns if semi-sync was turned
// off, or no longer protects writes.
func (c *Controller) logChange(current, next *state.ManagedSemiSync) {
	switch {
	case next == nil:
		c.opts.Logger.Warn("turned semi-sync off, because policy.semi_sync is manual")
	case current.Protected() && !next.Protected() && next.Mode != state.SemiSyncManual:
		c.opts.Logger.Warn("writes are not protected by semi-sync, and automatic failover is suspended", "reason", next.UnprotectedReason())
	default:
		c.opts.Logger.Info("recorded the semi-sync replicas", "mode", next.Mode, "replicas", next.Active(),
			"leaving", len(next.Acknowledgers)-len(next.Active()), "wait_for", next.WaitFor, "guaranteed", next.Guaranteed)
	}
}

// logIneligible logs which unhealthy replicas start or stop acknowledging commits when the semi-sync record changes
// from current to next. A replica counts as unhealthy if it has reported an IneligibleReason.
func (c *Controller) logIneligible(current, next *state.ManagedSemiSync, s *situation) {
	for node, status := range s.statuses {
		reason := node + " " + status.IneligibleReason
		switch {
		case status.IneligibleReason == "" || current.MustAcknowledge(node) == next.MustAcknowledge(node):
		case next.MustAcknowledge(node):
			c.opts.Logger.Warn("too few healthy replicas acknowledge commits, so an unhealthy one will; a failover may have to wait for it", "problem", reason)
		default:
			c.opts.Logger.Info("a replica will stop acknowledging commits", "reason", reason)
		}
	}
}

// liveReplicas returns the other data nodes, except those that gossip reports as dead, so that no request has to wait
// for them.
func (c *Controller) liveReplicas() []string {
	members := c.opts.Members()
	return c.opts.View().NamesWhere(func(name string, n state.NodeView) bool {
		return name != c.opts.Node && n.Alive && slices.Contains(members, name)
	})
}

// ask requests the semi-sync status of the nodes concurrently. Each node appears in one of the two results.
func (c *Controller) ask(
	ctx context.Context, nodes []string, request model.SemiSyncRequest, timeout time.Duration,
) (statuses map[string]model.SemiSyncStatus, failures map[string]error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	statuses = map[string]model.SemiSyncStatus{}
	failures = map[string]error{}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, node := range nodes {
		all.Go(func() {
			status, err := c.opts.Peer(node).SemiSyncStatus(ctx, request)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failures[node] = err
			} else {
				statuses[node] = status
			}
		})
	}
	all.Wait()
	return statuses, failures
}
