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

// Options is what a Retention needs.
type Options struct {
	Node            string
	Interval        time.Duration // between two looks at the others' reports
	MaxReportAge    time.Duration // how old a report may be
	Server          Server
	Cluster         model.Cluster
	LastObservation func() state.Observation // the last look at this node's server
	Logger          *slog.Logger
}

// Server is this node's.
type Server interface {
	// BinlogPurgeTime is when it purges the log that a replica with that set must go on
	// in, and for how long it keeps one.
	BinlogPurgeTime(ctx context.Context, executed string) (time.Time, time.Duration, error)
}

// Monitor watches the replicas of this node's server while it is the primary.
type Monitor struct {
	opts     Options
	replicas map[string]*replicaPosition // by node; of Run alone

	mu     sync.Mutex
	purges map[string]state.Stamp
}

// replicaPosition is what is known of one replica.
type replicaPosition struct {
	executed  string // the last set that it told: a dead server has no less
	stalled   bool
	queriedAt time.Time
	samples   []model.BinlogNeed // while it is in trouble, those of the last half hour
	deadline  time.Time
}

// New checks the options.
func New(o Options) (*Monitor, error) {
	if o.Node == "" || o.Interval <= 0 || o.MaxReportAge <= 0 || o.Server == nil || o.Cluster == nil || o.LastObservation == nil || o.Logger == nil {
		return nil, errors.New("retention: a required dependency is missing")
	}
	return &Monitor{opts: o, replicas: map[string]*replicaPosition{}}, nil
}

const (
	// queryInterval is how often the server is asked about one replica.
	queryInterval = time.Minute
	// rateWindow is over how long a slow replica's rate is measured: over longer, one that
	// catches up at last would still count as one that falls behind.
	rateWindow = 30 * time.Minute
	// maxHealthyLag is how far a healthy replica may be.
	maxHealthyLag = time.Minute
)

// Run looks until ctx ends.
func (r *Monitor) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(r.opts.Interval)) == nil {
		r.check(ctx)
	}
	return nil
}

// UpcomingPurges is what this node's report says of it: nil where nothing is threatened, or
// this is not the primary.
func (r *Monitor) UpcomingPurges() map[string]state.Stamp {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.purges
}

// check goes by the reports, and asks the server where a replica is newly in trouble
// or was asked about a while ago.
func (r *Monitor) check(ctx context.Context) {
	view := r.opts.Cluster.View()
	lost := map[string]time.Time{}
	switch state.RoleOf(view, r.opts.Node, r.opts.MaxReportAge).Role {
	case state.RoleUnknown:
		return // for a moment, mostly: what was found stands
	case state.RoleReplica:
		clear(r.replicas)
	case state.RolePrimary:
		for _, name := range state.ReplicasOf(view, r.opts.Node) {
			if at := r.purgeDeadline(ctx, view.Nodes[name]); !at.IsZero() {
				lost[name] = at
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.purges = model.EarliestPurges(lost)
}

// purgeDeadline is when that replica loses what it needs; zero: not soon.
func (r *Monitor) purgeDeadline(ctx context.Context, n state.NodeView) time.Time {
	is := r.replicas[n.Node]
	if is == nil {
		is = &replicaPosition{}
		r.replicas[n.Node] = is
	}
	if n.Executed != "" { // it is left out of reports where it is long
		is.executed = n.Executed
	}
	lag, trouble := r.atRisk(n)
	if !trouble || is.executed == "" {
		*is = replicaPosition{executed: is.executed}
		return is.deadline
	}
	if still := !lag.Known; still != is.stalled {
		is.stalled, is.samples, is.queriedAt = still, nil, time.Time{} // its rate is another now
	}
	now := time.Now()
	if now.Sub(is.queriedAt) < queryInterval {
		return is.deadline
	}
	is.queriedAt = now
	last := model.BinlogNeed{At: now, Lag: lag}
	var err error
	if last.PurgeAt, last.Retention, err = r.opts.Server.BinlogPurgeTime(ctx, is.executed); err != nil {
		if ctx.Err() == nil {
			r.opts.Logger.Debug("cannot determine when the binary logs that a replica needs will be purged", "replica", n.Node, "error", err)
		}
		return is.deadline
	}
	for len(is.samples) > 0 && now.Sub(is.samples[0].At) > rateWindow {
		is.samples = is.samples[1:]
	}
	is.samples = append(is.samples, last)
	was := is.deadline
	switch is.deadline = model.PurgeDeadline(is.samples[0], last); {
	case alreadyPurged(is.deadline) && !alreadyPurged(was):
		r.opts.Logger.Warn("binary logs that a replica needs have been purged", "replica", n.Node)
	case was.IsZero() && !is.deadline.IsZero():
		r.opts.Logger.Warn("binary logs that a replica needs are about to be purged", "replica", n.Node, "at", state.StampOf(is.deadline).String())
	}
	return is.deadline
}

// alreadyPurged says that a time is the beginning of 1970, which stands for what is purged already.
func alreadyPurged(at time.Time) bool { return at.Unix() == 0 }

// atRisk says that a replica may need old logs, and how far behind it is; unknown
// where it stands still. One that is being rebuilt gets what it needs with the copy;
// one that is connected while its sidecar is silent may be well.
func (r *Monitor) atRisk(n state.NodeView) (state.Lag, bool) {
	switch {
	case n.Progress != nil && !n.Progress.IsDrill():
		return state.Lag{}, false
	case !n.Fresh(r.opts.MaxReportAge):
		obs := r.opts.LastObservation()
		return state.Lag{}, obs.Reachable && !slices.Contains(obs.Attached, n.ServerUUID)
	case n.LagSeconds == nil:
		return state.Lag{}, true
	}
	lag := state.Lag{Behind: time.Duration(*n.LagSeconds * float64(time.Second)), Known: true}
	return lag, r.opts.Cluster.View().StateOf(n.Node, r.opts.Node, r.opts.MaxReportAge).May(state.CountAsServing) != state.Yes || lag.Behind > maxHealthyLag
}
