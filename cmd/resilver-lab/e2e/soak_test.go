//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

var (
	soakFrom   = flag.Int("soak.from", 1, "the first round of TestSoak")
	soakRounds = flag.Int("soak.rounds", 3, "how many rounds TestSoak runs on each cluster")
)

const soakClients = 4

// TestSoak is `make soak`: long-lived clusters must recover from overlapping faults without an operator.
func TestSoak(t *testing.T) {
	if *soakFrom < 1 || *soakRounds < 1 {
		t.Fatal("FROM and ROUNDS must be at least 1")
	}
	t.Parallel()

	totals := new(soakCounts)
	t.Cleanup(func() { t.Logf("soak: seed %d: %s", seedOfRun(), totals) })
	for _, cell := range soakCells {
		t.Run(cell.String(), func(t *testing.T) {
			t.Parallel()
			cell.run(t, totals)
		})
	}
}

// run runs the cell's rounds. Each cluster is a subtest, which ends with its first failed round.
func (c soakCell) run(t *testing.T, totals *soakCounts) {
	end := *soakFrom + *soakRounds
	for next := *soakFrom; next < end; {
		first := next
		t.Run(fmt.Sprint("from-", first), func(t *testing.T) {
			cluster := c.start(t, first)
			for next < end && !t.Failed() {
				round := &soakRound{soakCluster: cluster, number: next, plan: c.plan(seedOfRun(), next), began: time.Now(),
					backupFault: c.backupFault(seedOfRun(), next), random: rand.New(rand.NewPCG(seedOfRun(), uint64(next)))}
				next++
				round.run(totals)
			}
		})
		if next == first {
			t.Fatalf("soak: %s: the cluster did not start, so rounds %d to %d were not run", c, first, end-1)
		}
	}
}

// soakCluster is the state that outlasts a round.
type soakCluster struct {
	*incidentRun
	cell       soakCell
	firstRound int
	pools      map[*lab.Node]*sql.DB   // with the clients' account
	columns    atomic.Int64            // added to lab.accounts
	brokenAt   map[*lab.Node]time.Time // the last replication fault of each node
	archive    *archiveWatcher
	hasTables  time.Time // a whole second by which the clients' tables existed
}

// startServers returns a protected cluster without clients, in which each node has its own disk. It archives
// its binary logs into store.
func (c soakCell) startServers(t *testing.T, store string) *incidentRun {
	setup := incident{arbiter: c.hasArbiter(), managed: state.SemiSyncAuto, policy: archiveConfig(store, soakArchiveInterval)}
	setup.policy["backup.test_schedule"] = "0 0 29 2 *" // only a failed test causes another
	setup.policy["policy.broken_for"] = "5s"
	r := &incidentRun{failoverLab: newFailoverLab(t, false), ctx: t.Context()}
	r.Cluster = upWith(t, setup.labOptions(c.engine))
	r.db1, r.db2 = r.Node(1), r.Node(2)
	must(t, r.WaitRecordedAsPrimary(r.ctx, r.db1, time.Minute))

	must(t, r.Stop(r.ctx))
	for _, n := range r.Members() {
		must(t, n.SetReplicationAccount())
		must(t, n.MoveToLoopDisk(r.ctx, 8<<10))
	}
	must(t, r.Start(r.ctx))

	r.awaitProtected()
	r.awaitFullProtection()
	return r
}

func (c soakCell) start(t *testing.T, firstRound int) *soakCluster {
	store := t.TempDir()
	s := &soakCluster{
		incidentRun: c.startServers(t, store), cell: c, firstRound: firstRound,
		pools: map[*lab.Node]*sql.DB{}, brokenAt: map[*lab.Node]time.Time{},
	}

	s.createStock()
	clients, err := s.StartTransferClients(s.ctx, soakClients)
	must(t, err)
	t.Cleanup(clients.Stop)
	s.clients = clients
	s.claims.clients.Store(clients)

	for _, n := range s.Nodes {
		pool, err := s.OpenAsClient(s.ctx, n)
		must(t, err)
		pool.SetMaxIdleConns(0)
		t.Cleanup(func() { _ = pool.Close() }) // its connections may be broken
		s.pools[n] = pool
	}
	s.awaitCommits(false)
	s.hasTables = time.Now().Add(2 * time.Second).Truncate(time.Second)
	s.archive = watchArchive(t, s.Cluster, store)
	s.archive.hasHoles = true

	var watcher sync.WaitGroup
	watcher.Go(func() { s.watchSplitBrain(s.ctx, 500*time.Millisecond) })
	t.Cleanup(watcher.Wait)
	t.Cleanup(s.claims.start(s.incidentRun, outcome{}))
	return s
}

type soakRound struct {
	*soakCluster
	number      int
	plan        soakPlan
	backupFault backupFault
	random      *rand.Rand
	began       time.Time
	roles       []*lab.Node // see soakStep.role
	counts      soakCounts
	raised      []string          // the guards whose limits were raised
	saved       map[string][]byte // logs by file name, in case the round fails
}

func (r *soakRound) run(totals *soakCounts) {
	defer r.report(totals)

	primary, err := r.Primary(r.ctx)
	must(r.t, err)
	r.roles = append([]*lab.Node{primary}, r.peersOf(primary)...)

	r.takeNightlyBackup()
	liftStoreFault := func() {}
	if r.backupFault.overlap != nil {
		r.logStep(r.backupFault.name)
		liftStoreFault = r.backupFault.overlap(r)
	}

	pending := r.injectAndLift()
	r.logStep("the faults are lifted")
	r.startProcesses()
	for _, end := range pending {
		end()
		r.startProcesses()
	}
	liftStoreFault()
	if r.backupFault.inject != nil {
		r.logStep(r.backupFault.name)
		r.backupFault.inject(r)
	}
	injected := time.Now()

	primary = r.awaitRecovery(recoveryLimit, func(s *admin.Status) { s.Backups, s.BinlogArchive = nil, nil })
	r.logStep("the cluster has recovered")
	r.verify(primary)

	primary = r.awaitBackupsHealed(injected)
	r.logStep("the backups have recovered")
	r.verifyArchive(primary)
	r.restoreLimits(primary)
}

// injectAndLift runs the plan and lifts its faults in reverse order. It returns the functions that end the events
// which need running servers for that.
func (r *soakRound) injectAndLift() (pending []func()) {
	for _, step := range r.plan {
		n := r.roles[step.role]
		if step.onDisk { // a power loss discards the end of the logs
			r.saveLogs("before-" + step.name + "-")
		}

		r.logStep(step.name + " on " + n.Name)
		end := step.start(r, n)
		if step.endsWithServers() {
			pending = slices.Insert(pending, 0, end)
		} else {
			defer end()
		}
		r.pause(step.wait)
	}
	return pending
}

// startProcesses does what the service managers would. The sidecars come first, because a server may wait for them.
func (r *soakRound) startProcesses() {
	r.pause(300 * time.Millisecond) // a process that was killed on a hung disk only exits now
	for _, n := range r.Members() {
		must(r.t, n.StartSidecar())
	}
	r.startStoppedPrograms()
}

// awaitRecovery waits until the cluster is writable, protected and ready for a failover, and returns its primary. ignore
// removes from a status what need not have recovered.
func (r *soakRound) awaitRecovery(limit time.Duration, ignore func(*admin.Status)) *lab.Node {
	ctx, cancel := context.WithCancel(r.ctx)
	var operator sync.WaitGroup
	defer operator.Wait()
	defer cancel()
	operator.Go(func() { r.operate(ctx) })

	// A status can be older than the last fault, so one good result is not enough.
	const stableFor = 3 * time.Second
	lastProblem := time.Now()
	var problem string
	must(r.t, lab.Poll(ctx, limit, 500*time.Millisecond, "the cluster to recover", func(context.Context) (bool, string) {
		if err := r.checkRecovered(ignore); err != nil {
			lastProblem = time.Now()
			problem = err.Error()
		}
		return time.Since(lastProblem) > stableFor, problem
	}))

	r.awaitCommits(false)
	return r.awaitHealthyClusterWithin(time.Minute)
}
