package sidecar

import (
	"context"
	"slices"
	"strconv"
	"sync"

	"resilver/watchdog"
)

// rungs are the cures of policy.errors.
func rungs(set map[string]string) map[int]watchdog.Rung {
	out := map[int]watchdog.Rung{}
	for number, rung := range set {
		if errno, err := strconv.Atoi(number); err == nil { // config has seen to that
			out[errno] = watchdog.Rung(rung)
		}
	}
	return out
}

// cures are those of all nodes that answer.
func (d *daemon) cures(ctx context.Context) []watchdog.Record {
	return slices.Concat(d.loop.Cures(), d.others.answer(ctx, d.askOthers))
}

func (d *daemon) askOthers(ctx context.Context) (all []watchdog.Record) {
	var mu sync.Mutex
	var asked sync.WaitGroup
	for name, n := range d.gossip.View().Nodes {
		if name == d.cfg.Node.Name || !n.Alive {
			continue
		}
		asked.Go(func() {
			if state, err := d.port.Client().State(ctx, name); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, state.Cures...)
			}
		})
	}
	asked.Wait()
	return all
}

// newestFirst orders a history of several sources.
func newestFirst(history []watchdog.Record) []watchdog.Record {
	slices.SortStableFunc(history, func(a, b watchdog.Record) int { return b.Started.Compare(a.Started.Time) })
	return history
}
