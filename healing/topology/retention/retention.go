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
	o     Options
	needs map[string]*replicaPosition // by node; of Run alone

	mu     sync.Mutex
	purges map[string]state.Stamp
}

// replicaPosition is what is known of one replica.
type replicaPosition struct {
	executed string // the last set that it told: a dead server has no less
	still    bool
	asked    time.Time
	looks    []model.BinlogNeed // while it is in trouble, those of the last half hour
	lost     time.Time
}

// New checks the options.
func New(o Options) (*Monitor, error) {
	if o.Node == "" || o.Interval <= 0 || o.MaxReportAge <= 0 || o.Server == nil || o.Cluster == nil || o.LastObservation == nil || o.Logger == nil {
		return nil, errors.New("retention: a required dependency is missing")
	}
	return &Monitor{o: o, needs: map[string]*replicaPosition{}}, nil
}

const (
	// pace is how often the server is asked about one replica.
	pace = time.Minute
	// span is over how long a slow replica's rate is measured: over longer, one that
	// catches up at last would still count as one that falls behind.
	span = 30 * time.Minute
	// behind is how far a healthy replica may be.
	behind = time.Minute
)

// Run looks until ctx ends.
func (r *Monitor) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(r.o.Interval)) == nil {
		r.look(ctx)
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

// look goes by the reports, and asks the server where a replica is newly in trouble
// or was asked about a while ago.
func (r *Monitor) look(ctx context.Context) {
	view := r.o.Cluster.View()
	lost := map[string]time.Time{}
	switch state.RoleOf(view, r.o.Node, r.o.MaxReportAge).Role {
	case state.RoleUnknown:
		return // for a moment, mostly: what was found stands
	case state.RoleReplica:
		clear(r.needs)
	case state.RolePrimary:
		for _, name := range state.ReplicasOf(view, r.o.Node) {
			if at := r.judge(ctx, view.Nodes[name]); !at.IsZero() {
				lost[name] = at
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.purges = model.EarliestPurges(lost)
}

// judge is when that replica loses what it needs; zero: not soon.
func (r *Monitor) judge(ctx context.Context, n state.NodeView) time.Time {
	is := r.needs[n.Node]
	if is == nil {
		is = &replicaPosition{}
		r.needs[n.Node] = is
	}
	if n.Executed != "" { // it is left out of reports where it is long
		is.executed = n.Executed
	}
	lag, trouble := r.trouble(n)
	if !trouble || is.executed == "" {
		*is = replicaPosition{executed: is.executed}
		return is.lost
	}
	if still := !lag.Known; still != is.still {
		is.still, is.looks, is.asked = still, nil, time.Time{} // its rate is another now
	}
	now := time.Now()
	if now.Sub(is.asked) < pace {
		return is.lost
	}
	is.asked = now
	last := model.BinlogNeed{At: now, Lag: lag}
	var err error
	if last.PurgeAt, last.Retention, err = r.o.Server.BinlogPurgeTime(ctx, is.executed); err != nil {
		if ctx.Err() == nil {
			r.o.Logger.Debug("cannot determine when the binary logs that a replica needs will be purged", "replica", n.Node, "error", err)
		}
		return is.lost
	}
	for len(is.looks) > 0 && now.Sub(is.looks[0].At) > span {
		is.looks = is.looks[1:]
	}
	is.looks = append(is.looks, last)
	was := is.lost
	switch is.lost = model.PurgeDeadline(is.looks[0], last); {
	case gone(is.lost) && !gone(was):
		r.o.Logger.Warn("binary logs that a replica needs have been purged", "replica", n.Node)
	case was.IsZero() && !is.lost.IsZero():
		r.o.Logger.Warn("binary logs that a replica needs are about to be purged", "replica", n.Node, "at", state.StampOf(is.lost).String())
	}
	return is.lost
}

// gone says that a time is the beginning of 1970, which stands for what is purged already.
func gone(at time.Time) bool { return at.Unix() == 0 }

// trouble says that a replica may need old logs, and how far behind it is; unknown
// where it stands still. One that is being rebuilt gets what it needs with the copy;
// one that is connected while its sidecar is silent may be well.
func (r *Monitor) trouble(n state.NodeView) (state.Lag, bool) {
	switch {
	case n.Progress != nil && !n.Progress.IsDrill():
		return state.Lag{}, false
	case !n.Fresh(r.o.MaxReportAge):
		obs := r.o.LastObservation()
		return state.Lag{}, obs.Reachable && !slices.Contains(obs.Attached, n.ServerUUID)
	case n.LagSeconds == nil:
		return state.Lag{}, true
	}
	lag := state.Lag{Behind: time.Duration(*n.LagSeconds * float64(time.Second)), Known: true}
	return lag, r.o.Cluster.View().StateOf(n.Node, r.o.Node, r.o.MaxReportAge).May(state.CountAsServing) != state.Yes || lag.Behind > behind
}
