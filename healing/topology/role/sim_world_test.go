package role

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// The sim_*_test.go files simulate a cluster around real Reconcilers and lease holders, on synctest's fake clock.
//
// Each statement, proposal or message of a sidecar is a step (sidecar.step). Before a step takes effect, a test can
// inject a fault, and clients write to every writable server. The invariants are checked after every change.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var seeds = flag.Int("role.seeds", 20, "number of seeds for the tests with random faults")

// testFailoverAfter is policy.failover_after in worlds with automatic failover.
const testFailoverAfter = 10 * time.Second

// world is a simulated cluster: its nodes, the network between them, its clients, and the state in Raft.
type world struct {
	t          *testing.T
	ctx        context.Context // is cancelled when the test ends
	goroutines sync.WaitGroup
	createdAt  time.Time

	// mu guards the world and its nodes. Tests take it with withLock.
	mu       sync.Mutex
	nodes    []*node // the data nodes
	arbiter  *node   // nil if there is none
	cutLinks map[[2]*node]faultPeriod

	// The configuration; see worldOptions.
	semiSync        bool
	requiredAcks    int
	autoSetWritable bool
	failoverAfter   time.Duration

	// The state in Raft.
	record          *state.PrimaryRecord
	rebuildLease    *model.LeaseInfo
	pauses          []model.Pause
	failoverHistory []state.RoleChange

	lastRow      int  // the number of the latest row; numbers are unique across servers
	acknowledged rows // the rows for which a client has received an OK
	archived     rows // errant rows that were removed from a node so that it could rejoin
	failovers    int

	// faultAtStep, if set, chooses the fault for the next step of n's sidecar. It runs under the lock.
	faultAtStep func(n *node) injectedFault
	currentStep string   // the name of the step for which faultAtStep is called
	trace       []string // the steps and faults so far, for failure messages
	// skipInvariants is set by tests in which an operator accepts data loss, or makes a second server writable.
	skipInvariants bool

	semiSyncWorld
}

// worldOptions configure a new world.
type worldOptions struct {
	nodes   int  // including the arbiter; the default is 3
	arbiter bool // the last node is an arbiter
	mariadb bool

	semiSync     bool               // the option files enable semi-sync
	requiredAcks int                // the default is 1
	mode         state.SemiSyncMode // set for managed semi-sync

	// autoSetWritable is policy.open_primary. Without it, db1's option file starts mysqld writable.
	autoSetWritable bool
	failoverAfter   time.Duration // policy.failover_after; 0 disables automatic failover
	seed            uint64        // for the network's delays
}

// newWorld starts a cluster in which db1 is the primary. It must be called inside synctest.Test.
func newWorld(t *testing.T, opts worldOptions) *world {
	ctx, cancel := context.WithCancel(t.Context())
	w := &world{
		t:               t,
		ctx:             ctx,
		createdAt:       time.Now(),
		cutLinks:        map[[2]*node]faultPeriod{},
		semiSync:        opts.semiSync,
		requiredAcks:    max(1, opts.requiredAcks),
		autoSetWritable: opts.autoSetWritable,
		failoverAfter:   opts.failoverAfter,
		record:          &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("db1"), Epoch: 1},
		semiSyncWorld:   semiSyncWorld{mode: opts.mode, network: rand.New(rand.NewPCG(opts.seed, 5))},
	}
	w.addNodes(opts)
	t.Cleanup(func() {
		cancel()
		w.goroutines.Wait()
	})

	w.withLock(func() {
		for _, n := range w.nodes {
			n.startSidecar()
			n.startStandby()
		}
		if w.arbiter != nil {
			w.arbiter.startSidecar()
		}
	})
	time.Sleep(2 * time.Second)

	if opts.failoverAfter > 0 {
		w.goroutines.Go(w.runBackground)
		time.Sleep(opts.failoverAfter)
	}
	return w
}

// addNodes creates db1 as the primary, its replicas, and the arbiter if there is one.
func (w *world) addNodes(opts worldOptions) {
	for i := range max(3, opts.nodes) {
		w.nodes = append(w.nodes, &node{
			w:           w,
			name:        fmt.Sprint("db", i+1),
			startedAt:   time.Now(),
			knownRecord: w.record,
			version:     90704,
			schedulerOn: true,
		})
	}
	if opts.arbiter {
		last := len(w.nodes) - 1
		w.arbiter = w.nodes[last]
		w.arbiter.name = "arbiter"
		w.nodes = w.nodes[:last]
	}
	for _, n := range w.nodes {
		n.mariadb = opts.mariadb
		n.semiSyncServer = semiSyncServer{waitCount: 1, acks: map[string]int{}, lastReceived: map[string]int{}}
	}

	db1 := w.nodes[0]
	db1.writable = true
	db1.runsEvent = true
	db1.semiSyncSource = opts.semiSync
	for _, n := range w.nodes[1:] {
		n.source = db1
		n.semiSyncReplica = opts.semiSync
	}
}

// withFailover runs a test in a new world with automatic failover, once the primary has taken its lease.
func withFailover(t *testing.T, opts worldOptions, test func(w *world)) {
	t.Helper()
	opts.failoverAfter = testFailoverAfter
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, opts)
		w.withLock(func() {
			if w.record.Lease == nil {
				w.fail("no lease was taken")
			}
		})
		test(w)
	})
}

// withSwitchoverWorld runs a test in a new world of three nodes without automatic failover.
func withSwitchoverWorld(t *testing.T, semiSync, autoSetWritable bool, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		test(t, newWorld(t, worldOptions{semiSync: semiSync, autoSetWritable: autoSetWritable}))
	})
}

// withLock runs do under the world's lock, and then checks the invariants.
func (w *world) withLock(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
	w.checkInvariants()
}

// schedule runs do under the world's lock after a delay, unless the test has ended by then.
func (w *world) schedule(delay time.Duration, do func()) {
	w.goroutines.Go(func() {
		select {
		case <-time.After(delay):
			w.withLock(do)
		case <-w.ctx.Done():
		}
	})
}

// fail reports the test's first failure with the end of the trace, or stores it in w.violation if that is set.
// The caller holds the lock.
func (w *world) fail(format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	if w.violation != nil {
		*w.violation = cmp.Or(*w.violation, message)
		return
	}
	if !w.t.Failed() {
		lastSteps := w.trace[max(0, len(w.trace)-120):]
		w.t.Errorf("%s, after:\n%s", message, strings.Join(lastSteps, "\n"))
	}
}

// allNodes returns the data nodes and the arbiter, in a new slice.
func (w *world) allNodes() []*node {
	if w.arbiter == nil {
		return slices.Clone(w.nodes)
	}
	return append(slices.Clone(w.nodes), w.arbiter)
}

func (w *world) nodeNamed(name string) *node {
	all := w.allNodes()
	return all[slices.IndexFunc(all, func(n *node) bool { return n.name == name })]
}

// namesWhere returns the names of the data nodes that match.
func (w *world) namesWhere(matches func(*node) bool) (names []string) {
	for _, n := range w.nodes {
		if matches(n) {
			names = append(names, n.name)
		}
	}
	return names
}

// members returns the names of the Raft members.
func (w *world) members() (names []string) {
	for _, n := range w.allNodes() {
		if !n.removed {
			names = append(names, n.name)
		}
	}
	return names
}

func (w *world) currentFailoverAfter() (delay time.Duration) {
	w.withLock(func() { delay = w.failoverAfter })
	return delay
}

// checkInvariants fails the test if a rule that must hold at every instant is broken.
func (w *world) checkInvariants() {
	if w.skipInvariants {
		return
	}

	if writable := w.namesWhere((*node).acceptsWrites); len(writable) > 1 {
		w.fail("%v are writable", writable)
	}

	// A failover cannot disable the event on the old primary, so it then counts only on servers that accept writes.
	onlySwitchovers := w.failoverAfter == 0 && w.failovers == 0
	runningEvent := w.namesWhere(func(n *node) bool { return n.runsEvent && (onlySwitchovers || n.acceptsWrites()) })
	if len(runningEvent) > 1 {
		w.fail("%v run the event", runningEvent)
	}

	if holders := w.namesWhere((*node).hasVirtualIP); len(holders) > 1 {
		w.fail("%v have the virtual IP", holders)
	}
	if promoted := w.namesWhere(func(n *node) bool { return n.writable && n.isRepairing() }); len(promoted) > 0 {
		w.fail("%v is writable during a row repair", promoted)
	}
	w.checkManagedInvariants()

	lossless := w.semiSync || w.protected || w.failoverAfter == 0
	lacking := w.namesWhere(func(n *node) bool {
		return n.acceptsWrites() && lossless && !n.rows.contains(w.acknowledged)
	})
	if len(lacking) > 0 {
		w.fail("%v is writable, and lacks acknowledged rows", lacking)
	}

	unprotected := w.namesWhere(func(n *node) bool { return n.writable && w.semiSync && !n.semiSyncSource })
	if len(unprotected) > 0 {
		w.fail("%v is writable without semi-sync", unprotected)
	}
}

// advance lets each replica apply and receive, and then lets a client write to each writable server. Because of that
// order, the replicas are always behind.
func (w *world) advance() {
	if w.mode != "" {
		w.advanceManaged()
		return
	}

	for _, n := range w.nodes {
		if n.isApplying() {
			n.apply()
		}
		if n.isReceiving() {
			n.received = n.received.with(n.rowsFromSource())
		}
	}
	for _, n := range w.nodes {
		w.runClient(n)
	}
}

// runClient completes the commits that wait on n if enough replicas acknowledge them, and writes one more row.
func (w *world) runClient(n *node) {
	if !n.writable || !n.isResponsive() {
		n.unanswered = nil
		return
	}
	if n.diskHung.active() || n.idleClients.active() {
		return
	}

	if n.acknowledgingReplicas() >= w.requiredAcks {
		w.acknowledged = w.acknowledged.with(n.unanswered)
		n.unanswered = nil
	}

	w.lastRow++
	row := rows{{n.name, w.lastRow, w.lastRow}}
	n.rows = n.rows.with(row)
	if n.semiSyncSource {
		n.unanswered = n.unanswered.with(row)
	} else {
		w.acknowledged = w.acknowledged.with(row)
	}
}

// runBackground keeps clients and replication running while no sidecar takes a step, until the test ends.
func (w *world) runBackground() {
	for ; w.ctx.Err() == nil; time.Sleep(250 * time.Millisecond) {
		w.withLock(func() {
			w.advance()
			w.rejoinNodes()
		})
	}
}

// rejoinNodes stands in for the watchdog loops. If a server has had errant rows or the wrong source for 30 s, it
// archives those rows and repoints the server to the primary.
func (w *world) rejoinNodes() {
	primary := w.nodeNamed(w.record.Node)
	for _, n := range w.nodes {
		errant := n.rows.with(n.received).without(primary.rows)
		needsRejoin := n != primary && (n.source != primary || len(errant) > 0)
		canRejoin := !n.writable && n.isResponsive() && n.sidecarReachable() && !n.receiverStopped &&
			primary.acceptsWrites() && primary.sidecarReachable()
		if !needsRejoin || !canRejoin {
			n.offPrimarySince = time.Now()
			continue
		}

		if time.Since(n.offPrimarySince) > 30*time.Second {
			w.archived = w.archived.with(errant)
			n.rows = n.rows.without(errant)
			n.received = nil
			n.source = primary
			n.replicationStopped = false
			n.negotiated = n.semiSyncReplica
		}
	}
}

// reconcilerOf returns the Reconciler of a node, or nil if its sidecar is not running.
func (w *world) reconcilerOf(name string) (reconciler *Reconciler) {
	w.withLock(func() {
		if s := w.nodeNamed(name).sidecar; s != nil {
			reconciler = s.reconciler
		}
	})
	return reconciler
}

// switchover sends an operator's request to the sidecar of the recorded primary.
func (w *world) switchover(req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	var record *state.PrimaryRecord
	w.withLock(func() { record = w.record })
	reconciler := w.reconcilerOf(record.Node)
	if reconciler == nil {
		return model.SwitchoverResult{}, errLost
	}

	req.Epoch = record.Epoch
	req.By = "ann"
	return reconciler.Switchover(w.ctx, req)
}

// failoverBlocker returns the condition with which a node reports a blocked failover.
func (w *world) failoverBlocker(name string) state.Condition {
	return state.State{Conditions: w.reconcilerOf(name).Conditions()}.Get(state.FailoverBlocked)
}

// findProblem describes why the cluster is not healthy, or returns "" if it is. The caller holds the lock.
func (w *world) findProblem() string {
	primary := w.nodeNamed(w.record.Node)
	preserved := primary.rows.with(w.archived)
	broken := w.namesWhere(func(n *node) bool { return n != primary && !w.isHealthyReplica(n, primary) })

	switch {
	case w.record.ChangeInProgress():
		return "the role change is at " + string(w.record.Stage())
	case !primary.writable || primary.source != nil || !primary.runsEvent || primary.demotionLocked:
		return fmt.Sprintf("%s: writable %t, has a source %t, runs the event %t, saved %+v",
			primary.name, primary.writable, primary.source != nil, primary.runsEvent, primary.savedState)
	case w.failoverAfter > 0 && w.record.Lease == nil:
		return "the primary has no lease"
	case !preserved.contains(w.acknowledged):
		return "acknowledged rows are lost: " + w.acknowledged.without(preserved).String()
	case len(broken) > 0:
		first := w.nodeNamed(broken[0])
		return fmt.Sprintf("%v do not replicate as they should; the first has %+v and %+v",
			broken, first.observation().Sources, first.savedState)
	case w.mode != "":
		return w.findManagedProblem()
	}
	return ""
}

func (w *world) isHealthyReplica(n, primary *node) bool {
	maxLagRows := 2
	if w.mode != "" { // With managed semi-sync, replicas receive at random times.
		maxLagRows = 30
	}

	replicates := n.source == primary && n.isReceiving()
	semiSyncCorrect := !n.semiSyncSource && n.semiSyncReplica == (w.semiSync || w.mode != "")
	inSync := primary.rows.contains(n.rows) && primary.rows.without(n.rows).count() <= maxLagRows
	return replicates && semiSyncCorrect && inSync
}

// awaitHealthy stops injecting faults, waits until the cluster is healthy, and returns the name of its primary. It
// waits for at least 30 s, and fails the test after 3 minutes.
func (w *world) awaitHealthy() (primary string) {
	w.withLock(func() { w.faultAtStep = nil })

	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		var problem string
		violated := false
		w.withLock(func() {
			primary = w.record.Node
			problem = w.findProblem()
			if problem != "" && time.Since(began) > 3*time.Minute {
				w.fail("%s", problem)
			}
			violated = w.violation != nil && *w.violation != ""
		})

		healthy := problem == "" && time.Since(began) > 30*time.Second
		if w.t.Failed() || violated || healthy {
			return primary
		}
	}
}

// awaitWritable waits until a server other than except, which may be nil, is writable. It returns that server's name
// and the time it waited, or zero values after the timeout.
func (w *world) awaitWritable(except *node, timeout time.Duration) (name string, took time.Duration) {
	for began := time.Now(); time.Since(began) < timeout; time.Sleep(100 * time.Millisecond) {
		var writable []string
		w.withLock(func() { writable = w.namesWhere(func(n *node) bool { return n.writable && n != except }) })
		if len(writable) > 0 {
			return writable[0], time.Since(began)
		}
	}
	return "", 0
}

// awaitNewPrimaryCommit waits until a server other than db1 acknowledges a client's commit. It returns that server's
// name, or "" after the timeout.
func (w *world) awaitNewPrimaryCommit(timeout time.Duration) (primary string) {
	for began := time.Now(); time.Since(began) < timeout && primary == ""; time.Sleep(100 * time.Millisecond) {
		w.withLock(func() {
			if n := len(w.acknowledged); n > 0 && w.acknowledged[n-1].writer != "db1" {
				primary = w.acknowledged[n-1].writer
			}
		})
	}
	return primary
}

// longestWriteDowntime watches the clients for a period, and returns the longest time without an acknowledged commit.
func (w *world) longestWriteDowntime(period time.Duration) (longest time.Duration) {
	acknowledged := 0
	lastCommit := time.Now()
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		w.withLock(func() {
			if count := w.acknowledged.count(); count != acknowledged {
				acknowledged = count
				lastCommit = time.Now()
			}
		})
		longest = max(longest, time.Since(lastCommit))
	}
	return longest
}
