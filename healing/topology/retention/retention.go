package retention

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// queryInterval is how often the server is queried for each replica at risk.
	queryInterval = time.Minute
	// rateWindow is the period over which the growth of a replica's lag is measured. With a longer
	// one, a replica that has begun to catch up would still appear to be falling behind.
	rateWindow = 30 * time.Minute
	// maxHealthyLag is the lag above which a replica is at risk.
	maxHealthyLag = time.Minute
)

// Options configures a Monitor.
type Options struct {
	Node            string
	Interval        time.Duration // between checks of the replicas' gossip reports
	MaxReportAge    time.Duration // older reports are stale
	Server          Server
	Cluster         model.Cluster
	LastObservation func() state.Observation // the last probe of this node's server
	Logger          *slog.Logger
}

// Server is this node's mysqld.
type Server interface {
	// BinlogPurgeTime returns when the server will purge the next binary log that a replica with the
	// given GTID set needs, and the server's retention period.
	BinlogPurgeTime(ctx context.Context, executed string) (time.Time, time.Duration, error)
}

// Monitor watches the replicas while this node is the primary.
type Monitor struct {
	opts     Options
	replicas map[string]*replicaPosition // by node name; used only by Run

	mu     sync.Mutex
	purges map[string]state.Stamp
}

// replicaPosition is the Monitor's state for one replica.
type replicaPosition struct {
	executed  string // last reported GTID set; a server that has died since has at least this
	stalled   bool
	queriedAt time.Time
	samples   []model.BinlogNeed // taken within rateWindow, while the replica is at risk
	deadline  time.Time          // last result of purgeDeadline
}

// New validates the options and returns a Monitor.
func New(opts Options) (*Monitor, error) {
	missingSetting := opts.Node == "" || opts.Interval <= 0 || opts.MaxReportAge <= 0
	missingDependency := opts.Server == nil || opts.Cluster == nil || opts.LastObservation == nil || opts.Logger == nil
	if missingSetting || missingDependency {
		return nil, errors.New("retention: a required dependency is missing")
	}
	return &Monitor{opts: opts, replicas: map[string]*replicaPosition{}}, nil
}

// Run periodically checks whether this primary is about to purge binary logs that a replica still needs, until ctx
// ends.
func (m *Monitor) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(m.opts.Interval)) == nil {
		m.check(ctx)
	}
	return nil
}

// UpcomingPurges returns, by replica, when this primary will purge binary logs that the replica still needs. The result
// is for this node's gossip report. It is nil if no such purge is near, or if this node is not the primary.
func (m *Monitor) UpcomingPurges() map[string]state.Stamp {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.purges
}

// check works out, for each replica, when this primary will purge binary logs that the replica still needs. It starts
// from the replicas' gossip reports, and stores the result for [Monitor.UpcomingPurges].
func (m *Monitor) check(ctx context.Context) {
	view := m.opts.Cluster.View()
	deadlines := map[string]time.Time{}

	switch state.RoleOf(view, m.opts.Node, m.opts.MaxReportAge).Role {
	case state.RoleUnknown:
		return // usually transient, so keep the last result
	case state.RoleReplica:
		clear(m.replicas)
	case state.RolePrimary:
		for _, name := range state.ReplicasOf(view, m.opts.Node) {
			if deadline := m.purgeDeadline(ctx, view.Nodes[name]); !deadline.IsZero() {
				deadlines[name] = deadline
			}
		}
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.purges = model.EarliestPurges(deadlines)
}

// purgeDeadline returns when this primary will purge binary logs that the replica node needs, or zero if that is not
// soon. It queries mysqld as soon as the replica is stopped or lagging (see atRisk), and then every queryInterval. In
// between it returns the last result.
func (m *Monitor) purgeDeadline(ctx context.Context, node state.NodeView) time.Time {
	replica := m.replicas[node.Node]
	if replica == nil {
		replica = &replicaPosition{}
		m.replicas[node.Node] = replica
	}
	if node.Executed != "" { // gossip omits a long GTID set
		replica.executed = node.Executed
	}

	lag, atRisk := m.atRisk(node)
	if !atRisk || replica.executed == "" {
		*replica = replicaPosition{executed: replica.executed}
		return time.Time{}
	}

	stalled := !lag.Known
	if stalled != replica.stalled {
		// The replica has stopped or resumed, so the old samples no longer describe its rate.
		replica.stalled = stalled
		replica.samples = nil
		replica.queriedAt = time.Time{}
	}

	now := time.Now()
	if now.Sub(replica.queriedAt) < queryInterval {
		return replica.deadline
	}
	replica.queriedAt = now

	purgeAt, retention, err := m.opts.Server.BinlogPurgeTime(ctx, replica.executed)
	if err != nil {
		if ctx.Err() == nil {
			m.opts.Logger.Debug("cannot determine when the binary logs that a replica needs will be purged",
				"replica", node.Node, "error", err)
		}
		return replica.deadline
	}

	previous := replica.deadline
	replica.addSample(model.BinlogNeed{At: now, Lag: lag, PurgeAt: purgeAt, Retention: retention})
	m.logDeadlineChange(node.Node, previous, replica.deadline)
	return replica.deadline
}

// addSample records a measurement of the replica's lag and of when the next binary log that it needs expires. It drops
// measurements older than rateWindow. From the oldest and the newest one it recomputes p.deadline, the time at which
// the replica will lack a purged log.
func (p *replicaPosition) addSample(sample model.BinlogNeed) {
	for len(p.samples) > 0 && sample.At.Sub(p.samples[0].At) > rateWindow {
		p.samples = p.samples[1:]
	}
	p.samples = append(p.samples, sample)
	p.deadline = model.PurgeDeadline(p.samples[0], sample)
}

func (m *Monitor) logDeadlineChange(replica string, previous, current time.Time) {
	switch {
	case alreadyPurged(current) && !alreadyPurged(previous):
		m.opts.Logger.Warn("binary logs that a replica needs have been purged", "replica", replica)
	case previous.IsZero() && !current.IsZero():
		m.opts.Logger.Warn("binary logs that a replica needs are about to be purged",
			"replica", replica, "at", state.StampOf(current).String())
	}
}

// alreadyPurged reports whether deadline is the Unix epoch, which means that the logs are already gone.
func alreadyPurged(deadline time.Time) bool { return deadline.Unix() == 0 }

// atRisk returns a replica's lag, and whether the replica may need old binary logs because it is disconnected, stopped,
// unhealthy or lagging. The lag is unknown if the replica reports none, is unreachable or is being rebuilt.
func (m *Monitor) atRisk(node state.NodeView) (state.Lag, bool) {
	switch {
	case node.Progress.ChangesServer():
		// The replica is being rebuilt and gets the missing transactions with the clone.
		return state.Lag{}, false
	case !node.Fresh(m.opts.MaxReportAge):
		// Its sidecar is unreachable, but a replica that is still connected may be healthy.
		obs := m.opts.LastObservation()
		return state.Lag{}, obs.Reachable && !slices.Contains(obs.Attached, node.ServerUUID)
	case node.LagSeconds == nil:
		return state.Lag{}, true
	}

	lag := state.Lag{Behind: time.Duration(*node.LagSeconds * float64(time.Second)), Known: true}
	replicaState := m.opts.Cluster.View().StateOf(node.Node, m.opts.Node, m.opts.MaxReportAge)
	serving := replicaState.May(state.CountAsServing) == state.Yes
	return lag, !serving || lag.Behind > maxHealthyLag
}
