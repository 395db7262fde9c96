//go:build proof

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

const (
	// degradeDowntime is how long commits may wait for a lost replica: policy.failover_after, and room for a busy
	// machine.
	degradeDowntime = 20 * time.Second
	// failoverWindow is long enough for a fencing or a failover to happen, if one is going to.
	failoverWindow = 20 * time.Second
)

// arbiterIncidents are the incidents of two servers and an arbiter.
func arbiterIncidents() []incident {
	all := slices.Concat(arbiterLossIncidents, arbiterPartitionIncidents, arbiterHealingIncidents)
	for i := range all {
		all[i].arbiter = true
		all[i].managed = state.SemiSyncAuto
	}
	return all
}

// arbiterLossIncidents are about machines and sidecars that stop.
var arbiterLossIncidents = []incident{
	{
		name:  "arbiter-primary-dies",
		event: primaryDies,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:     "arbiter-primary-power-cut",
		ownDisks: true,
		event:    func(r *incidentRun) { must(r.t, r.db1.PowerCut(r.ctx)) },
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    func(r *incidentRun) { r.wantLossless(true) },
	},
	{
		name:     "arbiter-replica-power-cut",
		ownDisks: true,
		event:    func(r *incidentRun) { must(r.t, r.db2.PowerCut(r.ctx)) },
		want:     outcome{downtime: degradeDowntime},
		after:    continuesUnprotected,
	},
	{
		name:     "arbiter-own-power-cut",
		ownDisks: true,
		event:    func(r *incidentRun) { must(r.t, r.Arbiter.PowerCut(r.ctx)) },
		want:     outcome{downtime: noStall},
		after:    continuesProtected,
	},
	{
		name:  "arbiter-frozen",
		event: arbiterFreezesAndContinues,
		want:  outcome{downtime: noStall},
	},
	{
		name:     "arbiter-each-machine-in-turn",
		ownDisks: true,
		event:    eachMachineLosesPower,
		want:     outcome{newPrimary: true, downtime: max(degradeDowntime, failoverDowntime)},
	},
	{
		name:  "arbiter-unprotected-primary-dies",
		event: unprotectedPrimaryDiesAndReturns,
		want:  outcome{downtime: 2 * time.Minute},
		after: func(r *incidentRun) { r.requireNoFailoverRecorded() },
	},
	{
		name:  "arbiter-all-sidecars-stopped",
		event: allSidecarsStop,
		want:  outcome{downtime: noStall},
	},
	{
		name:  "arbiter-removed-and-added",
		event: arbiterIsRemovedAndAdded,
		want:  outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

func arbiterFreezesAndContinues(r *incidentRun) {
	resume := freezeFault(lab.Sidecar)(r.failoverLab, r.Arbiter)
	defer resume()
	continuesProtected(r)
}

// eachMachineLosesPower cuts the power of the arbiter, the replica and the primary. Each returns before the next.
func eachMachineLosesPower(r *incidentRun) {
	for _, n := range []*lab.Node{r.Arbiter, r.db2, r.db1} {
		r.t.Logf("%s loses power", n.Name)
		must(r.t, n.PowerCut(r.ctx))
		r.pause(time.Second) // commits that were under way are no proof that writes have resumed
		r.checkRows(r.awaitCommits(n == r.db1), outcome{})
		if n == r.Arbiter {
			continuesProtected(r)
		}

		r.startStoppedPrograms()
		r.awaitVerified()
		r.awaitFullProtection()
	}
}

// unprotectedPrimaryDiesAndReturns leaves acknowledged writes only on db1. The replica and the arbiter then have
// quorum, but must wait for db1.
func unprotectedPrimaryDiesAndReturns(r *incidentRun) {
	must(r.t, r.db2.KillAll())
	r.awaitSemiSyncOn(r.db1, admin.SemiSyncUnprotected)
	r.awaitCommits(false)

	primaryDies(r)
	must(r.t, r.db2.Start(r.ctx))
	r.requireNoFailover("semi-sync did not protect")
	r.requireNoCommits(10 * time.Second)
	awaitStatusText(r.t, r.Arbiter, "semi-sync did not protect")

	r.startStoppedPrograms()
}

// allSidecarsStop leaves the primary with only its fence process, which must not fence it.
func allSidecarsStop(r *incidentRun) {
	for _, n := range []*lab.Node{r.Arbiter, r.db2, r.db1} {
		must(r.t, n.StopSidecar(r.ctx))
	}
	r.pause(failoverWindow)
	r.awaitCommits(false)

	r.startStoppedPrograms()
	r.awaitFullProtection()
}

// arbiterIsRemovedAndAdded ends with a failover, which only succeeds if the new arbiter votes.
func arbiterIsRemovedAndAdded(r *incidentRun) {
	must(r.t, r.Arbiter.StopSidecar(r.ctx))
	must(r.t, lab.Poll(r.ctx, time.Minute, time.Second, "the arbiter to be removed", func(context.Context) (bool, string) {
		code, out := runResilver(r.t, r.db1, "node", "remove", r.Arbiter.Name, "--dir", r.t.TempDir())
		return code == 0, out // it is refused while the arbiter still appears to be alive
	}))
	r.pause(10 * time.Second)
	r.awaitCommits(false)

	must(r.t, r.Arbiter.ReinstallSidecar(r.ctx, r.db1))
	must(r.t, r.Arbiter.StartSidecar())
	r.awaitFullProtection()
	r.requireDowntimeBelow(noStall)

	primaryDies(r)
}

// TestFailoverAfterRemovingAnArbiter follows the manual, in a cluster of three servers.
func TestFailoverAfterRemovingAnArbiter(t *testing.T) {
	t.Parallel()
	r := incident{clients: 1, loopback: true, arbiter: true, nodes: 3}.start(t, lab.MariaDB)
	r.awaitFullProtection()

	remove := []string{"node", "remove", "--force", r.Arbiter.Name}
	if code, out := runResilver(t, r.db1, "node", "remove", r.Arbiter.Name); code != 3 || !strings.Contains(out, strings.Join(remove, " ")) {
		t.Fatalf("removing a live arbiter: exit code %d: %s", code, out)
	}
	r.command(r.db1, append(remove, "--dir", t.TempDir())...)
	must(t, r.Arbiter.StopSidecar(r.ctx))

	// A server may have to take over the arbiter's vote, but status must not miss the arbiter.
	r.pause(4 * time.Second)
	must(t, lab.Poll(r.ctx, 20*time.Second, time.Second, "failover to be ready", func(ctx context.Context) (bool, string) {
		status, err := r.db1.Status(ctx)
		must(t, err)
		if !status.Quorum || strings.Contains(status.Failover.Reason, r.Arbiter.Name) {
			t.Errorf("quorum: %t; failover: %+v", status.Quorum, status.Failover)
		}
		return status.Failover.Ready, status.Failover.Reason
	}))

	r.began = time.Now()
	must(t, r.db1.KillAll())
	r.awaitCommits(true)
}

// continuesProtected checks that db1 keeps its role and its semi-sync replica for as long as a failover would take.
func continuesProtected(r *incidentRun) {
	r.pause(failoverWindow)
	r.awaitCommits(false)
	r.requireDowntimeBelow(noStall)
	r.awaitSemiSyncOn(r.db1, admin.SemiSyncProtected)
	r.requireNoFailoverRecorded()
}

// continuesUnprotected checks that db1 keeps its role and commits without a replica.
func continuesUnprotected(r *incidentRun) {
	r.awaitSemiSyncOn(r.db1, admin.SemiSyncUnprotected)
	r.awaitCommits(false)
	r.requireDowntimeBelow(degradeDowntime)

	resumed := time.Now()
	r.pause(failoverWindow)
	r.awaitCommits(false)
	if gap := r.clients.Commits().LongestGap(resumed); gap > noStall {
		r.t.Errorf("commits stalled again for %s", gap)
	}
	r.requireNoFailoverRecorded()
}

func (r *incidentRun) requireDowntimeBelow(limit time.Duration) {
	r.t.Helper()
	if gap := r.clients.Commits().LongestGap(r.began); gap > limit {
		r.t.Errorf("the write downtime was %s, want at most %s", gap, limit)
	}
}

// requireNoFailoverRecorded checks that only db1 has acknowledged commits, and that its history has no failover.
func (r *incidentRun) requireNoFailoverRecorded() {
	r.t.Helper()
	if slices.ContainsFunc(r.clients.Commits(), func(c ledger.Commit) bool { return c.Node != r.db1.Name }) {
		r.t.Fatal("db2 has acknowledged commits")
	}

	history, err := r.db1.RebuildHistory(r.ctx)
	must(r.t, err)
	for _, record := range history {
		if record.Failover != nil {
			r.t.Fatalf("the history has a failover to %s: %+v", record.Node, record.Failover)
		}
	}
}

// awaitSemiSyncOn waits until `status` on a node shows this state of managed semi-sync.
func (r *incidentRun) awaitSemiSyncOn(n *lab.Node, want admin.SemiSyncState) {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, time.Minute, fmt.Sprintf("semi-sync to be %s on %s", want, n.Name), func(ctx context.Context) (bool, string) {
		status, err := n.Status(ctx)
		return status.SemiSync.Is(want), fmt.Sprintf("%+v, %v", status.SemiSync, err)
	}))
}

// awaitFullProtection waits until every sidecar, including the arbiter, reports a healthy cluster that would fail
// over without data loss.
func (r *incidentRun) awaitFullProtection() {
	r.t.Helper()
	must(r.t, lab.Poll(r.ctx, recoveryLimit, 500*time.Millisecond, "a healthy and protected cluster", func(ctx context.Context) (bool, string) {
		for _, n := range r.Members() {
			status, err := n.Status(ctx)
			if err != nil {
				return false, err.Error()
			}

			healthy := status.Verdict.State == admin.ClusterHealthy
			lossless := status.Failover != nil && status.Failover.Ready && status.Failover.Lossless
			if !healthy || !lossless || !status.SemiSync.Is(admin.SemiSyncProtected) {
				return false, fmt.Sprintf("%s reports %+v; semi-sync: %+v", n.Name, status.Verdict, status.SemiSync)
			}
		}
		return true, ""
	}))
}
