package consensus

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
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

// The test runs three nodes through partitions, slow and lost responses, restarts, leader changes and clock drift.
// Leaders also die or freeze between evaluating a command and appending it.
// It checks that two holders never have a valid lease at once, and that all replies are linearizable.
func TestLeaseIsExclusiveUnderFaults(t *testing.T) {
	var grants, faultCount atomic.Int64
	t.Cleanup(func() {
		minutes := int64(*simSeeds * *simMinutes)
		t.Logf("%d grants, and %d leader faults before a write, in %d virtual minutes", grants.Load(), faultCount.Load(), minutes)
		if grants.Load() < minutes || faultCount.Load() < minutes/2 {
			t.Error("the simulation had too few grants or faults to be meaningful")
		}
	})
	first := firstSeed(t)
	for i := range *simSeeds {
		seed := first + uint64(i)
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			t.Cleanup(func() {
				if t.Failed() {
					t.Logf("to repeat this seed (20 times, because goroutine scheduling varies):\n"+
						"RESILVER_SEED=%d go test -race -count=20 -run TestLeaseIsExclusiveUnderFaults ./gossip/consensus -lease.seeds=1 -lease.minutes=%d",
						seed, *simMinutes)
				}
			})
			h := &callHistory{}
			defer func() { h.check(t) }() // outside synctest, so that its timeout uses real time
			synctest.Test(t, func(t *testing.T) { grants.Add(int64(simulate(t, seed, h, &faultCount))) })
		})
	}
}

// firstSeed returns the value of RESILVER_SEED, or 0 if that is not set.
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

// simulate runs one simulation, records the calls in history, and returns the number of leases granted. It adds the
// number of injected leader faults to faultCount.
func simulate(t *testing.T, seed uint64, history *callHistory, faultCount *atomic.Int64) int {
	tc := newTestCluster(t, seed, threeNodes()...)
	defer tc.stopAll()
	faults := &leaderFaults{cluster: tc, toKill: make(chan string)}
	for i, rate := range []float64{0.991, 1, 1.009} {
		host := tc.hosts[tc.names[i]]
		host.clockRate = rate
		host.tune = func(opts *Options) {
			opts.CriticalMax = 24 * time.Hour
			opts.afterEvaluate = func() { faults.maybeInject(host.name) }
		}
	}

	tc.startAll()
	tc.leader()
	faults.enabled.Store(true)
	makeUnreliable(tc.net)

	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(*simMinutes)*time.Minute)
	defer cancel()
	history.began = time.Now()
	checker := &exclusionChecker{t: t, holders: map[string]model.Lease{}}
	var running sync.WaitGroup
	for _, name := range tc.names {
		w := &worker{cluster: tc, checker: checker, history: history, name: name}
		running.Go(func() { w.run(ctx) })
	}
	running.Go(func() {
		for sleep(ctx, 50*time.Millisecond) {
			checker.check()
		}
	})
	running.Go(func() { runChaos(ctx, tc) })
	running.Go(func() { faults.runKillLoop(ctx) })
	running.Wait()

	faults.enabled.Store(false)
	tc.net.healPartitions()
	tc.waitForMigration()
	tc.waitForEqualDocuments()
	faultCount.Add(faults.count.Load())
	return checker.grants
}

// makeUnreliable delays all requests and responses. One in twenty is delayed by seconds, and one in twenty is lost.
func makeUnreliable(network *memNet) {
	network.mu.Lock()
	defer network.mu.Unlock()

	network.delay = func() time.Duration {
		if network.intn(20) == 0 {
			return time.Duration(network.intn(8000)) * time.Millisecond
		}
		return time.Duration(network.intn(100)) * time.Millisecond
	}
	network.dropCall = func(string) bool { return network.intn(20) == 0 }
}

// leaderFaults injects faults into leaders between evaluating a command and appending it to the log.
type leaderFaults struct {
	cluster *testCluster
	toKill  chan string
	enabled atomic.Bool
	count   atomic.Int64
}

// maybeInject occasionally kills or freezes the leader. It is the leader's afterEvaluate hook.
func (m *leaderFaults) maybeInject(leader string) {
	tc := m.cluster
	if !m.enabled.Load() || tc.net.intn(15) != 0 {
		return
	}
	m.count.Add(1)
	if tc.net.intn(2) == 0 {
		select {
		case m.toKill <- leader:
			time.Sleep(time.Millisecond)
		default:
		}
		return
	}

	// The leader freezes, and another one is elected. If that transfers leadership back, the stale write reaches the log.
	tc.isolate(leader)
	time.Sleep(3 * time.Second)
	tc.net.healPartitions()
	for range 2 {
		time.Sleep(500 * time.Millisecond)
		for _, name := range tc.names {
			if n := tc.node(name); n != nil && name != leader && n.State().IsLeader {
				tc.transferLeadership(name, leader)
			}
		}
	}
}

// runKillLoop restarts each node that maybeInject has chosen to kill, until ctx is cancelled.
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

// runChaos randomly partitions nodes, restarts them and transfers leadership, until ctx is cancelled.
func runChaos(ctx context.Context, tc *testCluster) {
	for sleep(ctx, time.Duration(tc.net.intn(15000))*time.Millisecond) {
		a := tc.names[tc.net.intn(len(tc.names))]
		switch tc.net.intn(4) {
		case 0:
			tc.isolate(a)
		case 1:
			tc.net.cut(a, tc.names[(slices.Index(tc.names, a)+1)%len(tc.names)])
		case 2:
			tc.restart(a, 0, time.Duration(tc.net.intn(5000))*time.Millisecond)
			continue
		case 3:
			if n := tc.node(a); n != nil {
				yield, cancel := context.WithTimeout(ctx, 5*time.Second)
				_ = n.YieldLeadership(yield)
				cancel()
			}
		}
		sleep(ctx, time.Duration(tc.net.intn(20000))*time.Millisecond)
		tc.net.healPartitions()
	}
}

// exclusionChecker tracks which nodes believe that they hold the lease, and fails the test if two do at once.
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
		if who != "" && !r.t.Failed() { // report only the first violation
			r.t.Errorf("%s and %s both hold the lease", who, name)
		}
		who = name
	}
}

// worker repeatedly acquires the lease on one node, and uses it as a rebuild would.
type worker struct {
	cluster *testCluster
	checker *exclusionChecker
	history *callHistory
	name    string
}

// randomDuration returns a random duration of up to the given number of seconds.
func (w *worker) randomDuration(seconds int) time.Duration {
	return time.Duration(w.cluster.net.intn(seconds*1000)) * time.Millisecond
}

func (w *worker) run(ctx context.Context) {
	for i := 0; sleep(ctx, w.randomDuration(4)); i++ {
		if n := w.cluster.node(w.name); n != nil {
			w.rebuild(ctx, n, fmt.Sprint(w.name, "-", i))
		}
	}
}

// rebuild acquires, uses and releases the lease once, with random pauses, suspends and crashes.
func (w *worker) rebuild(ctx context.Context, n *Node, id string) {
	l := w.acquire(ctx, n, id)
	if l == nil {
		return
	}
	w.checker.addHolder(w.name, l)
	sleep(ctx, w.randomDuration(8))
	if w.cluster.net.intn(3) == 0 {
		// Simulate a suspended machine, which neither renews the lease nor notices its expiry.
		l.(*heldLease).stopLoops()
		sleep(ctx, w.randomDuration(15))
	}
	if w.cluster.net.intn(2) == 0 && w.enterCritical(ctx, l, id) {
		sleep(ctx, w.randomDuration(8))
	}
	w.checker.removeHolder(w.name)
	if w.cluster.net.intn(4) == 0 {
		// Simulate a crash without a release. The goroutines are stopped only so that they do not leak.
		l.(*heldLease).stop(true)
		n.unregisterLease(l.(*heldLease))
		l = &heldLease{token: l.Token()} // only the token survives, as in the journal
		sleep(ctx, w.randomDuration(8))
	}
	w.releaseEventually(l, id)
}

// releaseEventually retries until the lease is released.
func (w *worker) releaseEventually(l model.Lease, id string) {
	for range 1000 {
		if n := w.cluster.node(w.name); n != nil && w.release(n, l, id) { // n is nil during a restart
			return
		}
		time.Sleep(time.Second)
	}
	w.cluster.t.Errorf("%s could never release", w.name)
}

// acquire requests the lease and records the call. It returns nil if the lease was not granted.
func (w *worker) acquire(ctx context.Context, n *Node, id string) (l model.Lease) {
	req := leaseRequest(id)
	req.Donor = w.cluster.otherNode(w.name)
	req.Budget = model.Budget{NodePerDay: 1 << 20, ClusterPerHour: 1 << 20}
	req.Override = []string{"breaker"}
	w.history.record(leaseCall{opAcquire, id}, func() leaseReply {
		var err error
		var no *model.Refusal
		l, err = n.Acquire(ctx, *req)
		switch {
		case err == nil:
			return leaseReply{code: codeOK, token: l.Token()}
		case errors.As(err, &no):
			return w.parseRefusal(no)
		}
		return leaseReply{}
	})
	return l
}

// parseRefusal extracts the rebuild that holds the lease, and its phase, from the text of a refusal.
func (w *worker) parseRefusal(no *model.Refusal) leaseReply {
	var node, id, donor, phase string
	if _, err := fmt.Sscanf(no.Reason, "held by %s for rebuild %s from %s %s", &node, &id, &donor, &phase); err != nil {
		w.cluster.t.Errorf("%s is refused by %s: %s", w.name, no.Guard, no.Reason)
	}
	return leaseReply{code: codeRefused, holder: id, phase: model.LeasePhase(phase)}
}

// enterCritical reports whether entering the critical phase was confirmed. After any error the outcome is unknown,
// because a successful response may have arrived too late.
func (w *worker) enterCritical(ctx context.Context, l model.Lease, id string) bool {
	return w.history.record(leaseCall{opEnterCritical, id}, func() leaseReply {
		if l.EnterCritical(ctx) != nil {
			return leaseReply{}
		}
		return leaseReply{code: codeOK}
	}).code == codeOK
}

// release releases the lease, records the call, and reports whether it succeeded. After a restart of the node, it uses
// only the token.
func (w *worker) release(n *Node, l model.Lease, id string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	end := l.Release
	if l.(*heldLease).node != n {
		end = func(ctx context.Context, rec model.Record) error { return n.ReleaseByToken(ctx, l.Token(), rec) }
	}
	return w.history.record(leaseCall{opRelease, id}, func() leaseReply {
		if end(ctx, model.Record{Outcome: model.Cancelled, NotAttempted: true}) != nil {
			return leaseReply{}
		}
		return leaseReply{code: codeOK}
	}).code == codeOK
}
