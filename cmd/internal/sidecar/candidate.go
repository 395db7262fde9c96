package sidecar

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// Many may ask each second what other nodes, or the server, have to be asked for: the
// answer stands for a while.
const (
	lastingFor    = 5 * time.Second
	lastingWithin = 2 * time.Second
)

// lasting is the last answer to such a question.
type lasting[T any] struct {
	mu sync.Mutex
	at time.Time
	is T
}

func (l *lasting[T]) answer(ctx context.Context, ask func(context.Context) T) T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.at) >= lastingFor {
		// Others get this answer, too, also where who asked first has hung up.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastingWithin)
		defer cancel()
		l.is, l.at = ask(ctx), time.Now()
	}
	return l.is
}

// NotCandidate says why the other replicas could not follow this one.
func (d *daemon) NotCandidate(ctx context.Context) string {
	return d.candidate.answer(ctx, d.askCandidate)
}

// wantsLogs says that a node could go on by another one's binary logs. One that needs a
// copy in any case does not count: it would leave no candidate at all.
func wantsLogs(v state.View, name string) bool {
	n := v.Nodes[name]
	return n.Reachable && n.Alive && !v.NeedsCopy(name)
}

func (d *daemon) askCandidate(ctx context.Context) string {
	obs := d.loop.Seen()
	switch {
	case !obs.LogBin:
		return "it writes no binary log (log_bin)"
	case !obs.LogUpdates:
		return "its binary logs lack what it replicates (log_replica_updates)"
	}
	view := d.gossip.View()
	for _, name := range slices.Sorted(maps.Keys(view.Nodes)) {
		n := view.Nodes[name]
		if name == d.cfg.Node.Name || !wantsLogs(view, name) {
			continue
		}
		if n.Executed == "" { // left out of reports where it is long
			state, err := d.port.Client().State(ctx, name)
			if err != nil || !state.Observation.Reachable { // which has no set then, and seems to lack all
				return "it is not known what " + name + " lacks"
			}
			n.Executed = state.Observation.Executed
		}
		until, _, err := d.server.KeepsUntil(ctx, n.Executed)
		switch {
		case err != nil:
			return "it is not known whether it has the binary logs that " + name + " needs"
		case !until.IsZero() && until.Unix() <= 0:
			return "it has purged binary logs that " + name + " needs"
		}
	}
	return ""
}
