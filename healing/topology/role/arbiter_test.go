package role

import (
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// withTwoServers runs a test on two data nodes and an arbiter, once writes are protected.
func withTwoServers(t *testing.T, test func(w *world, db1, db2 *node)) {
	t.Helper()
	for _, mariadb := range []bool{false, true} {
		withFailover(t, worldOptions{arbiter: true, mode: state.SemiSyncAuto, mariadb: mariadb}, func(w *world) {
			w.awaitHealthy()
			test(w, w.nodes[0], w.nodes[1])
		})
	}
}

func TestArbiterKeepsWritesRunning(t *testing.T) {
	const (
		outage    = 50 * time.Second
		unnoticed = 3 * time.Second
		oneDelay  = testFailoverAfter + 5*time.Second
	)
	for name, c := range map[string]struct {
		fault       func(w *world, db1, db2 *node)
		primary     string
		maxDowntime time.Duration
	}{
		"the primary dies":        {func(_ *world, db1, _ *node) { db1.killHost(outage) }, "db2", oneDelay},
		"the primary is isolated": {func(_ *world, db1, _ *node) { db1.partitioned = activeFor(outage) }, "db2", oneDelay},
		"the replica dies":        {func(_ *world, _, db2 *node) { db2.killHost(outage) }, "db1", oneDelay},
		"the arbiter dies":        {func(w *world, _, _ *node) { w.arbiter.killHost(outage) }, "db1", unnoticed},
		"primary-replica link":    {func(w *world, db1, db2 *node) { w.cutLink(db1, db2, outage) }, "db1", oneDelay},
		"primary-arbiter link":    {func(w *world, db1, _ *node) { w.cutLink(db1, w.arbiter, outage) }, "db1", unnoticed},
		"replica-arbiter link":    {func(w *world, _, db2 *node) { w.cutLink(db2, w.arbiter, outage) }, "db1", unnoticed},
		"both other sidecars stop": {
			func(w *world, _, db2 *node) { db2.killSidecar(outage); w.arbiter.killSidecar(outage) }, "db1", unnoticed,
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTwoServers(t, func(w *world, db1, db2 *node) {
				w.withLock(func() { c.fault(w, db1, db2) })
				downtime := w.longestWriteDowntime(outage)
				if primary := w.awaitHealthy(); primary != c.primary || downtime > c.maxDowntime {
					w.t.Errorf("the primary is %s, after a write downtime of %s", primary, downtime)
				}
			})
		})
	}
}

// The cooldown after a failover ends when every data node replicates. An arbiter never does.
func TestArbiterDoesNotProlongTheCooldown(t *testing.T) {
	withTwoServers(t, func(w *world, db1, db2 *node) {
		for _, primary := range []*node{db1, db2} {
			w.withLock(func() { primary.killHost(30 * time.Second) })
			if promoted, _ := w.awaitWritable(primary, 20*time.Second); promoted == "" {
				w.t.Fatalf("%s was not failed over", primary.name)
			}
			w.awaitHealthy()
		}
	})
}

// While the replica is partitioned, only the arbiter learns what the primary commits. It must keep the replica from
// being promoted, with and without semi-sync.
func TestArbiterPreventsPromotionOfAStaleReplica(t *testing.T) {
	for _, mode := range []state.SemiSyncMode{"", state.SemiSyncAuto} {
		withFailover(t, worldOptions{arbiter: true, mode: mode}, func(w *world) {
			db1, db2 := w.nodes[0], w.nodes[1]
			w.awaitHealthy()
			w.withLock(func() { w.cutLink(db1, db2, time.Hour) })
			time.Sleep(time.Minute)
			w.withLock(func() { db1.killHost(time.Hour) })

			promoted, _ := w.awaitWritable(db1, time.Minute)
			blocked := state.State{Conditions: w.reconcilerOf("db2").Conditions()}.Get(state.FailoverBlocked)
			if promoted != "" || !strings.Contains(blocked.Hint(), "--lose") {
				w.t.Fatalf("semi-sync %q: %q was promoted; db2 says: %s", mode, promoted, blocked.Message())
			}

			w.withLock(func() { w.skipInvariants = true })
			result, err := w.reconcilerOf("db2").FailOver(w.ctx, model.SwitchoverRequest{By: "ann", AllowDataLoss: true})
			if err != nil || result.WriteDowntimeSeconds == nil || result.Failover.Lossless {
				w.t.Errorf("semi-sync %q, with --lose: %+v, %v", mode, result, err)
			}
		})
	}
}

// An unreachable arbiter is excused only if the replica's sidecar is known to be stopped.
func TestPrimaryWithoutReplicaAndArbiterIsFenced(t *testing.T) {
	withTwoServers(t, func(w *world, db1, db2 *node) {
		w.withLock(func() {
			db2.killHost(time.Minute)
			w.arbiter.killSidecar(time.Minute)
		})
		time.Sleep(testFailoverAfter)
		w.withLock(func() {
			if db1.writable {
				w.fail("db1 is writable without a quorum")
			}
		})
		if primary := w.awaitHealthy(); primary != "db1" {
			w.t.Errorf("the primary is %s", primary)
		}
	})
}

func TestSwitchoverBetweenTwoServers(t *testing.T) {
	withTwoServers(t, func(w *world, _, _ *node) {
		for _, want := range []string{"db2", "db1"} {
			result, err := w.switchover(model.SwitchoverRequest{})
			if primary := w.awaitHealthy(); err != nil || primary != want {
				w.t.Fatalf("the primary is %s: %+v, %v", primary, result, err)
			}
			w.withLock(func() { w.arbiter.killHost(20 * time.Second) }) // the second switchover does without it
		}
	})
}

func TestFailoverIsNotReadyUntilTheArbiterVotes(t *testing.T) {
	withTwoServers(t, func(w *world, _, _ *node) {
		for _, votes := range []bool{false, true} {
			w.withLock(func() { w.arbiter.nonVoter = !votes })
			if readiness, err := w.reconcilerOf("db1").Readiness(w.ctx); err != nil || readiness.Ready != votes {
				w.t.Errorf("the arbiter votes: %t; %+v, %v", votes, readiness, err)
			}
		}
	})
}

// A stopped sidecar on the replica does not outweigh an arbiter that knows of another primary.
func TestArbitersRefusalFencesThePrimary(t *testing.T) {
	withTwoServers(t, func(w *world, db1, db2 *node) {
		w.withLock(func() {
			db1.killSidecar(time.Hour) // only the fence process renews, and it does not read the record
			db2.killSidecar(time.Hour)
			w.arbiter.knownRecord = &state.PrimaryRecord{Node: "db2", Epoch: w.record.Epoch + 1}
		})
		time.Sleep(testFailoverAfter)
		w.withLock(func() {
			if db1.writable {
				w.fail("db1 is still writable")
			}
		})
	})
}

// Nodes that are removed while the primary is down stay in its lease.
func TestRemovedArbiterIsNoReplica(t *testing.T) {
	withTwoServers(t, func(w *world, db1, _ *node) {
		var members []string
		w.withLock(func() {
			members = w.record.Lease.Members
			for _, n := range []*node{db1, w.arbiter} {
				n.killHost(time.Hour)
				n.removed = true
			}
		})
		if got := w.reconcilerOf("db2").withoutArbiters(members); !slices.Equal(got, []string{"db1", "db2"}) {
			w.t.Errorf("the data nodes are %v", got)
		}
	})
}
