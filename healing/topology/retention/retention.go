package retention

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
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

// Server is this node's mysqld.
type Server interface {
	// BinlogPurgeTime returns when the server will purge the next binary log that a replica with the
	// given GTID set needs, and the server's retention period.
	BinlogPurgeTime(ctx context.Context, executed string) (time.Time, time.Duration, error)
}

// Monitor watches the replicas while this node is the primary.
type Monitor struct {
	server   Server
	log      *slog.Logger
	replicas map[string]*replicaPosition // by node name; used only by Poll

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

// New returns a Monitor.
func New(server Server, log *slog.Logger) *Monitor {
	return &Monitor{server: server, log: log, replicas: map[string]*replicaPosition{}}
}

// UpcomingPurges returns, by replica, when this primary will purge binary logs that the replica still needs. The result
// is for this node's gossip report. It is nil if no such purge is near, or if this node is not the primary.
func (m *Monitor) UpcomingPurges() map[string]state.Stamp {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.purges
}

// Poll works out, for each replica, when this primary will purge binary logs that the replica still needs. It starts
// from the replicas' gossip reports, and stores the result for [Monitor.UpcomingPurges].
func (m *Monitor) Poll(ctx context.Context, r *pass.Result) {
	view := r.View
	deadlines := map[string]time.Time{}

	switch r.Role().Role {
	case state.RoleUnknown:
		return // usually transient, so keep the last result
	case state.RoleReplica:
		clear(m.replicas)
	case state.RolePrimary:
		for _, name := range state.ReplicasOf(view, view.Self) {
			if deadline := m.purgeDeadline(ctx, &r.Snapshot, view.Nodes[name]); !deadline.IsZero() {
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
func (m *Monitor) purgeDeadline(ctx context.Context, s *pass.Snapshot, node state.NodeView) time.Time {
	replica := m.replicas[node.Node]
	if replica == nil {
		replica = &replicaPosition{}
		m.replicas[node.Node] = replica
	}
	if node.Executed != "" { // gossip omits a long GTID set
		replica.executed = node.Executed
	}

	lag, isAtRisk := atRisk(s, node)
	if !isAtRisk || replica.executed == "" {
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

	purgeAt, retention, err := m.server.BinlogPurgeTime(ctx, replica.executed)
	if err != nil {
		if ctx.Err() == nil {
			m.log.Debug("cannot determine when the binary logs that a replica needs will be purged",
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
		m.log.Warn("binary logs that a replica needs have been purged", "replica", replica)
	case previous.IsZero() && !current.IsZero():
		m.log.Warn("binary logs that a replica needs are about to be purged",
			"replica", replica, "at", state.StampOf(current).String())
	}
}

// alreadyPurged reports whether deadline is the Unix epoch, which means that the logs are already gone.
func alreadyPurged(deadline time.Time) bool { return deadline.Unix() == 0 }

// atRisk returns a replica's lag, and whether the replica may need old binary logs because it is disconnected, stopped,
// unhealthy or lagging. The lag is unknown if the replica reports none, is unreachable or is being rebuilt.
func atRisk(s *pass.Snapshot, node state.NodeView) (state.Lag, bool) {
	switch {
	case node.Progress.ChangesServer():
		// The replica is being rebuilt and gets the missing transactions with the clone.
		return state.Lag{}, false
	case !node.Fresh(s.Policy.MaxReportAge):
		// Its sidecar is unreachable, but a replica that is still connected may be healthy.
		obs := &s.Local
		return state.Lag{}, obs.Reachable && !slices.Contains(obs.Attached, node.ServerUUID)
	case node.LagSeconds == nil:
		return state.Lag{}, true
	}

	lag := state.Lag{Behind: time.Duration(*node.LagSeconds * float64(time.Second)), Known: true}
	replicaState := s.View.StateOf(node.Node, s.View.Self, s.Policy.MaxReportAge)
	serving := replicaState.May(state.CountAsServing) == state.Yes
	return lag, !serving || lag.Behind > maxHealthyLag
}
