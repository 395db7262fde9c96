package consensus

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
)

var (
	simSeeds   = flag.Int("lease.seeds", 4, "simulations to run")
	simMinutes = flag.Int("lease.minutes", 2, "virtual minutes of each")
)

// TestLeaseIsExclusiveUnderFaults runs three nodes through partitions, slow and lost answers,
// restarts and changes of leader, with clocks that run apart, and leaders that die or
// freeze between judging and writing. Every other group changes over meanwhile. It checks that no
// two holders ever have authority at once, and that all that the nodes were
// told could have been said by one machine that takes one question at a time.
func TestLeaseIsExclusiveUnderFaults(t *testing.T) {
	var grants, struck atomic.Int64
	t.Cleanup(func() {
		minutes := int64(*simSeeds * *simMinutes)
		t.Logf("%d grants, and %d leaders struck before they wrote, in %d virtual minutes", grants.Load(), struck.Load(), minutes)
		if grants.Load() < minutes || struck.Load() < minutes/2 {
			t.Error("the simulation shows little")
		}
	})
	first := firstSeed(t)
	for i := range *simSeeds {
		seed := first + uint64(i)
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("to draw from the same seed again, 20 times because goroutines take turns as they like:\n"+
						"RESILVER_SEED=%d go test -race -count=20 -run TestOneAtATime ./gossip/consensus -lease.seeds=1 -lease.minutes=%d",
						seed, *simMinutes)
				}
			})
			h := &callHistory{}
			defer func() { h.check(t) }() // outside, where its time-out is of real time
			synctest.Test(t, func(t *testing.T) { grants.Add(int64(simulate(t, seed, h, &struck))) })
		})
	}
}

// firstSeed is RESILVER_SEED, or 0.
func firstSeed(t *testing.T) uint64 {
	text := os.Getenv("RESILVER_SEED")
	if text == "" {
		return 0
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return seed
}

func simulate(t *testing.T, seed uint64, h *callHistory, struck *atomic.Int64) int {
	g := newTestCluster(t, seed, threeNodes()...)
	defer g.stopAll()
	m := &leaderFaults{cluster: g, toKill: make(chan string)}
	for i, rate := range []float64{0.991, 1, 1.009} {
		s := g.hosts[g.names[i]]
		s.clockRate = rate
		s.tune = func(o *Options) { o.CriticalMax, o.afterEvaluate = 24*time.Hour, func() { m.maybeInject(s.name) } }
	}
	if seed%2 == 1 {
		g.setProtocol(protocolLastLegacy, "db1")
	}
	g.startAll()
	g.leader()
	m.enabled.Store(true)
	g.net.mu.Lock()
	g.net.delay = func() time.Duration {
		if g.net.intn(20) == 0 {
			return time.Duration(g.net.intn(8000)) * time.Millisecond
		}
		return time.Duration(g.net.intn(100)) * time.Millisecond
	}
	g.net.dropCall = func(string) bool { return g.net.intn(20) == 0 }
	g.net.mu.Unlock()

	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(*simMinutes)*time.Minute)
	defer cancel()
	h.began = time.Now()
	r := &exclusionChecker{t: t, holders: map[string]model.Lease{}}
	var running sync.WaitGroup
	for _, name := range g.names {
		w := &worker{cluster: g, checker: r, history: h, name: name}
		running.Go(func() { w.run(ctx) })
	}
	running.Go(func() {
		for sleep(ctx, 50*time.Millisecond) {
			r.check()
		}
	})
	running.Go(func() { runChaos(ctx, g) })
	running.Go(func() { m.runKillLoop(ctx) })
	running.Go(func() {
		if seed%2 == 1 && sleep(ctx, 30*time.Second) {
			g.restart("db1", protocolDocument, 0)
		}
	})
	running.Wait()
	m.enabled.Store(false)
	g.net.healPartitions()
	g.waitForMigration()
	g.waitForEqualDocuments()
	struck.Add(m.count.Load())
	return r.grants
}

// leaderFaults befall leaders between judging and writing.
type leaderFaults struct {
	cluster *testCluster
	toKill  chan string
	enabled atomic.Bool
	count   atomic.Int64
}

func (m *leaderFaults) maybeInject(leader string) {
	g := m.cluster
	if !m.enabled.Load() || g.net.intn(15) != 0 {
		return
	}
	m.count.Add(1)
	if g.net.intn(2) == 0 {
		select {
		case m.toKill <- leader:
			time.Sleep(time.Millisecond)
		default:
		}
		return
	}
	// It freezes, and another leads. Where that one hands back, the old verdict reaches the log.
	g.isolate(leader)
	time.Sleep(3 * time.Second)
	g.net.healPartitions()
	for range 2 {
		time.Sleep(500 * time.Millisecond)
		for _, name := range g.names {
			if n := g.node(name); n != nil && name != leader && n.State().IsLeader {
				g.transferLeadership(name, leader)
			}
		}
	}
}

func (m *leaderFaults) runKillLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case name := <-m.toKill:
			m.cluster.restart(name, 0, time.Duration(m.cluster.net.intn(3000))*time.Millisecond)
		}
	}
}

// restart has a node be away for a while, one at a time, and come back as that release; 0 for the same.
func (g *testCluster) restart(name string, edition int, away time.Duration) {
	g.restarting <- struct{}{}
	defer func() { <-g.restarting }()
	g.stop(name)
	time.Sleep(away)
	g.setProtocol(cmp.Or(edition, g.hosts[name].protocolVersion), name)
	g.start(name)
}

// runChaos cuts, mends and restarts.
func runChaos(ctx context.Context, g *testCluster) {
	for sleep(ctx, time.Duration(g.net.intn(15000))*time.Millisecond) {
		a := g.names[g.net.intn(len(g.names))]
		switch g.net.intn(4) {
		case 0:
			g.isolate(a)
		case 1:
			g.net.cut(a, g.names[(index(g.names, a)+1)%len(g.names)])
		case 2:
			g.restart(a, 0, time.Duration(g.net.intn(5000))*time.Millisecond)
			continue
		case 3:
			if n := g.node(a); n != nil {
				yield, cancel := context.WithTimeout(ctx, 5*time.Second)
				_ = n.YieldLeadership(yield)
				cancel()
			}
		}
		sleep(ctx, time.Duration(g.net.intn(20000))*time.Millisecond)
		g.net.healPartitions()
	}
}

func index(list []string, name string) int {
	for i, n := range list {
		if n == name {
			return i
		}
	}
	return -1
}

// exclusionChecker knows who believes to have authority.
type exclusionChecker struct {
	t       *testing.T
	mu      sync.Mutex
	holders map[string]model.Lease
	grants  int
}

func (r *exclusionChecker) addHolder(name string, l model.Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holders[name] = l
	r.grants++
	r.checkLocked()
}

func (r *exclusionChecker) removeHolder(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.holders, name)
}

func (r *exclusionChecker) check() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.checkLocked()
}

func (r *exclusionChecker) checkLocked() {
	who := ""
	for name, l := range r.holders {
		if l.Context().Err() != nil {
			continue
		}
		if who != "" && !r.t.Failed() { // once is enough
			r.t.Errorf("%s and %s both hold the lease", who, name)
		}
		who = name
	}
}
