package drain

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwait(t *testing.T) {
	proxy := Balancer{TransactionAware, "proxy"}
	other := Balancer{TransactionAware, "other"}
	after := func(d time.Duration, c *Coordinator, b Balancer) { time.AfterFunc(d, func() { c.Report(b, true) }) }

	for name, test := range map[string]struct {
		prepare  func(*Coordinator)
		wantWait time.Duration
		wantLate []string
	}{
		"no balancer": {prepare: func(*Coordinator) {}},
		"another kind": {prepare: func(c *Coordinator) {
			c.Report(Balancer{ConnectionBased, "haproxy"}, false)
		}},
		"the slowest counts": {wantWait: 300 * time.Millisecond, prepare: func(c *Coordinator) {
			c.Report(proxy, false)
			c.Report(other, false)
			after(100*time.Millisecond, c, proxy)
			after(300*time.Millisecond, c, other)
		}},
		"one is never done": {wantWait: time.Second, wantLate: []string{"other"}, prepare: func(c *Coordinator) {
			c.Report(proxy, false)
			c.Report(other, false)
			after(100*time.Millisecond, c, proxy)
		}},
		"done in an earlier drain": {wantWait: time.Second, wantLate: []string{"proxy"}, prepare: func(c *Coordinator) {
			c.Report(proxy, true)
			time.Sleep(time.Millisecond)
		}},
		"stopped some time ago": {wantWait: 500 * time.Millisecond, prepare: func(c *Coordinator) {
			c.Report(proxy, false)
			time.Sleep(forgetAfter - 500*time.Millisecond)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var c Coordinator
				test.prepare(&c)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()

				began := time.Now()
				late := c.Await(ctx, TransactionAware)
				if waited := time.Since(began); waited < test.wantWait || waited > test.wantWait+2*pollInterval {
					t.Errorf("waited %s, want %s", waited, test.wantWait)
				}
				if !slices.Equal(late, test.wantLate) {
					t.Errorf("late balancers: %v, want %v", late, test.wantLate)
				}
			})
		})
	}
}

func TestMemoryIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Coordinator
		for i := range 2 * maxBalancers {
			c.Report(Balancer{Name: strconv.Itoa(i)}, false)
		}
		if len(c.reports) != maxBalancers {
			t.Errorf("%d balancers are remembered, want %d", len(c.reports), maxBalancers)
		}

		time.Sleep(2 * forgetAfter)
		c.Report(Balancer{Name: "new"}, false)
		if len(c.reports) != 1 {
			t.Errorf("%d balancers are remembered, want only the new one", len(c.reports))
		}
	})
}
