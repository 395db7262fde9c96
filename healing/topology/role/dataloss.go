package role

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file decides whether a failover keeps every acknowledged write.

// semiSyncWasActive says that the primary's commits waited for replicas when it was last heard of.
func (q *failoverPlan) semiSyncWasActive() bool {
	last := q.lastSeen()
	return q.record.Lease.SemiSync != nil && (last == nil || last.SemiSyncActive)
}

// checkAcknowledged: a commit is on the primary and on as many replicas as it has waited for. So one of any
// nodes but that many has it, unless it was only in relay logs, which a restart may cost. What was committed
// before the last look is known by name.
// Replicas outside the cluster are not asked: what only such a one has acknowledged is lost unnoticed.
func (q *failoverPlan) checkAcknowledged() (seen, why, cure string) {
	if !q.semiSyncWasActive() {
		return "semi-sync was off", "", ""
	}
	const lose = "accept the loss with `resilver switch --lose` on any replica"
	missing := q.replicasWithUnknownAcks()
	seen = fmt.Sprintf("%d of %d replicas compared", len(q.members)-1-len(missing), len(q.members)-1)
	switch {
	case len(missing) >= q.record.Lease.RequiredAcks():
		return seen, "acknowledged writes may exist only on the primary and on " + strings.Join(missing, ", ") + " (down or recently restarted)", "start " + q.record.Node + " or " + strings.Join(missing, ", ") + "; or " + lose
	case q.missingGTIDs != "":
		fixes := slices.DeleteFunc([]string{q.missingReason.Fix, "start " + q.record.Node, lose}, func(fix string) bool { return fix == "" })
		return seen, "promoting a replica would lose " + q.missingText(q.missingGTIDs) + " that may have been acknowledged; " + q.missingReason.Reason, strings.Join(fixes, "; or ")
	}
	return seen, "", ""
}

// missingText gives the size of a loss, which a MariaDB GTID alone does not show.
func (q *failoverPlan) missingText(gtids string) string {
	return fmt.Sprintf("at least %s (GTID %s)", state.TransactionCount(max(1, q.missingCount)), state.OneLine(gtids))
}

// replicasWithUnknownAcks names the replicas that cannot show what they have acknowledged.
func (q *failoverPlan) replicasWithUnknownAcks() []string {
	last := q.lastSeen()
	return q.ranking.Filter(func(r *promotion.Candidate) bool {
		uptime := r.Observation.At.Sub(r.Observation.StartedAt)
		return r.UnreachableReason != "" || last == nil || uptime <= last.Ago+last.Before+time.Second
	}).Names()
}

// summary is what is told of it.
func (q *failoverPlan) summary() *state.Failover {
	f := &state.Failover{Cause: state.SidecarUnreachable, LastAliveAt: state.StampOf(time.Now().Add(-q.unresponsiveFor())), MissingGTIDs: state.OneLine(q.missingGTIDs)}
	f.Missing.Transactions = q.missingCount
	if began := q.record.LastFailover(); began != nil && q.record.Stage() == state.StageLeaseExpiring { // its server may have been killed since
		f.Cause, f.LastAliveAt = began.Cause, began.LastAliveAt
	} else if q.oldPrimary != nil {
		f.Cause = state.ServerDown
		if q.oldPrimary.Observation.Failure == state.FailureHung {
			f.Cause = state.ProbeTimedOut
		}
	}
	left := q.oldPrimary == nil && q.countVoters(func(t *model.FailoverStatus) bool { return t.Liveness.SidecarStopped }) > 0
	if n := q.view.Nodes[q.record.Node]; left || n.ReportedState().Has(state.ShutDown) || q.oldPrimary != nil && q.oldPrimary.State(q.record.Node, "").Has(state.ShutDown) {
		f.Cause = state.ShutDown
	}
	if q.shutdownReported(model.ShutdownDrained) || q.shutdownReported(model.ShutdownUndrained) {
		f.Cause = state.ShutDown
	}
	// A shutdown sends an OK for commits that still wait, unless the clients were disconnected first.
	undrained := f.Cause == state.ShutDown && !q.shutdownReported(model.ShutdownDrained)
	if _, why, _ := q.checkAcknowledged(); why == "" && q.semiSyncWasActive() && !undrained && !q.candidateUnverified() && !q.record.Lease.ExposesWaitingCommits() {
		last := q.lastSeen()
		f.Lossless = q.record.Lease.SemiSyncOutlasts(last.AckWait + max(0, last.Ago-q.unresponsiveFor()))
	}
	return f
}

// shutdownReported says that the primary has told at least one node of such a shutdown.
func (q *failoverPlan) shutdownReported(how model.Shutdown) bool {
	return q.countVoters(func(t *model.FailoverStatus) bool { return t.Liveness.Shutdown == how }) > 0
}
