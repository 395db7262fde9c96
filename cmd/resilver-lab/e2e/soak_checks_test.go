//go:build proof

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// This file says what must hold at the end of a round of `make soak`.

// checkRecovered returns an error until all sidecars report full protection, and nothing is left to heal.
func (r *soakRound) checkRecovered(ignore func(*admin.Status)) error {
	for _, n := range r.Members() {
		status, err := n.Status(r.ctx)
		if err != nil {
			return err
		}
		ignore(&status)
		if err := fullyRecovered(&status); err != nil {
			return fmt.Errorf("%s reports: %w", n.Name, err)
		}
	}

	// An errant transaction need not stop replication, and is only reported after policy.errant_confirm.
	counts := map[string]bool{}
	for _, n := range r.Nodes {
		count, err := n.QueryValue(r.ctx, "SELECT COUNT(*) FROM lab.faults WHERE note = 'errant'")
		if err != nil {
			return err
		}
		counts[count] = true
	}
	if len(counts) > 1 {
		return errors.New("all sidecars report a healthy cluster, but a node has an errant row")
	}
	return nil
}

func fullyRecovered(status *admin.Status) error {
	semiSync := status.SemiSync
	switch {
	case verdictWithoutCrashLoop(*status) != admin.ClusterHealthy:
		return errors.New(status.Verdict.Summary)
	case status.Failover == nil || !status.Failover.Ready || !status.Failover.Lossless:
		return fmt.Errorf("no lossless failover: %s", status.Verdict.Failover)
	case !semiSync.Is(admin.SemiSyncProtected) || len(semiSync.Replicas) != len(status.Nodes)-1 || len(semiSync.Leaving) > 0:
		return fmt.Errorf("not all replicas acknowledge: %+v", semiSync)
	case status.Lease != nil:
		return errors.New("the rebuild lease is held")
	}

	for _, n := range status.Nodes {
		if (state.State{Conditions: n.Conditions}).Has(state.CrashUnverified) {
			return fmt.Errorf("%s has crashed and is not verified", n.Name)
		}
	}
	return nil
}

// verdictWithoutCrashLoop ignores the warning about three crashes within ten minutes. The rounds do cause that many,
// and the warning expires without an operator.
func verdictWithoutCrashLoop(status admin.Status) admin.ClusterState {
	status.Nodes = slices.Clone(status.Nodes)
	for i, n := range status.Nodes {
		if n.Health == state.HealthHealthy && len(n.Conditions) == 1 && n.Conditions[0].ID == state.CrashLoop {
			status.Nodes[i] = admin.NodeStatus{Name: n.Name, Role: n.Role, Health: n.Health}
		}
	}
	return admin.VerdictOf(status).State
}

// verify checks the data and the recorded downtimes. The replicas are covered by being equal to the primary.
func (r *soakRound) verify(primary *lab.Node) {
	r.checkRows(primary, outcome{})
	must(r.t, primary.CheckTransfers(r.ctx))
	must(r.t, r.clients.Commits().CheckSingleWriter())
	requireEqualData(r.t, r.Cluster)

	r.claims.mu.Lock() // its watchers are still running
	defer r.claims.mu.Unlock()
	if len(r.plan) > 1 {
		r.claims.overlapUntil = time.Now()
	}
	r.claims.checkDowntime(r.ctx, primary)
}

// verifyArchive waits until the round's writes can be restored, and restores to both ends of the window and to a
// random GTID within it.
func (r *soakRound) verifyArchive(primary *lab.Node) {
	before := r.archive.timeline
	status := r.archive.awaitRestorable(r.t, primary)

	// No replay can restore a write that mysqld failed to log. A failover may have discarded that write.
	unloggedWrite := slices.ContainsFunc(r.plan, func(step soakStep) bool { return step.name == "events-lost" })
	// These faults destroy what the only replica has not received, and what the archive may not have either.
	onlyCopyLost := r.cell.hasArbiter() && slices.ContainsFunc(r.plan, func(step soakStep) bool {
		return slices.Contains([]string{"purged", "source-log-missing", "source-log-damaged"}, step.name)
	})
	switch {
	case status.Timeline == before:
		if unloggedWrite && primary == r.roles[0] {
			r.t.Error("the binary log archive reports no gap after a write that mysqld failed to log")
		}
	case (unloggedWrite || onlyCopyLost) && status.Gap != nil:
		r.counts.add("reported gaps in the archive")
	default:
		r.t.Errorf("the binary log archive went from timeline %d to %d: %+v", before, status.Timeline, status.Gap)
	}

	r.archive.awaitSnapshot(r.t) // a new window has nothing to compare yet
	r.awaitCommits(false)
	r.verifyWindow(primary, r.archive.awaitRestorable(r.t, primary))
	r.archive.restoreRandom(r.t, primary, r.random, false)
	r.counts.add("point-in-time restores")
}
