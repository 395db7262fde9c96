package watchdog

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

func TestPassReadsOnceAndIsNotHeldUpByAPoller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l := primaryLoop()
		var reads, checks, observed int
		var slow, quick atomic.Int32
		l.opts.Facts = func() pass.Facts { reads++; return pass.Facts{CurrentBinlog: "log"} }
		l.opts.Checks = []pass.Check{func(*pass.Snapshot) []state.Condition {
			checks++
			return []state.Condition{{ID: state.NotCandidate}}
		}}
		l.opts.Observers = []pass.Observer{func(r *pass.Result) {
			if r.State.Has(state.NotCandidate) && r.View.Nodes["db1"].Log == "log" {
				observed++
			}
		}}
		pollers := []*poller{
			{poll: func(ctx context.Context, _ *pass.Result) { slow.Add(1); <-ctx.Done() }},
			{poll: func(context.Context, *pass.Result) { quick.Add(1) }},
		}

		ctx, cancel := context.WithCancel(t.Context())
		var tasks sync.WaitGroup
		for range 3 {
			l.runOnce(ctx, &tasks, pollers)
			synctest.Wait()
		}
		cancel()
		tasks.Wait()

		if reads != 3 || checks != 3 || observed != 3 || slow.Load() != 1 || quick.Load() != 3 {
			t.Errorf("3 passes: %d reads, %d checks, %d results, %d slow and %d quick polls", reads, checks, observed, slow.Load(), quick.Load())
		}
	})
}
