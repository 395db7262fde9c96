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

// awaited says that the primary's commits waited for replicas when it was last heard of.
func (q *failoverPlan) awaited() bool {
	last := q.last()
	return q.record.Lease.SemiSync != nil && (last == nil || last.SemiSyncActive)
}

// acknowledged: a commit is on the primary and on as many replicas as it has waited for. So one of any
// nodes but that many has it, unless it was only in relay logs, which a restart may cost. What was committed
// before the last look is known by name.
// Replicas outside the cluster are not asked: what only such a one has acknowledged is lost unnoticed.
func (q *failoverPlan) acknowledged() (seen, why, cure string) {
	if !q.awaited() {
		return "semi-sync was off", "", ""
	}
	const lose = "accept the loss with `resilver switch --lose` on any replica"
	missing := q.unproven()
	seen = fmt.Sprintf("%d of %d replicas compared", len(q.members)-1-len(missing), len(q.members)-1)
	switch {
	case len(missing) >= q.record.Lease.RequiredAcks():
		return seen, "acknowledged writes may exist only on the primary and on " + strings.Join(missing, ", ") + " (down or recently restarted)", "start " + q.record.Node + " or " + strings.Join(missing, ", ") + "; or " + lose
	case q.lacks != "":
		fixes := slices.DeleteFunc([]string{q.stuck.Fix, "start " + q.record.Node, lose}, func(fix string) bool { return fix == "" })
		return seen, "promoting a replica would lose " + q.missingText(q.lacks) + " that may have been acknowledged; " + q.stuck.Reason, strings.Join(fixes, "; or ")
	}
	return seen, "", ""
}

// missingText gives the size of a loss, which a MariaDB GTID alone does not show.
func (q *failoverPlan) missingText(gtids string) string {
	return fmt.Sprintf("at least %s (GTID %s)", state.TransactionCount(max(1, q.missing)), state.OneLine(gtids))
}

// unproven names the replicas that cannot show what they have acknowledged.
func (q *failoverPlan) unproven() []string {
	last := q.last()
	return q.ranking.Filter(func(r *promotion.Candidate) bool {
		uptime := r.Observation.At.Sub(r.Observation.StartedAt)
		return r.UnreachableReason != "" || last == nil || uptime <= last.Ago+last.Before+time.Second
	}).Names()
}

// failover is what is told of it.
func (q *failoverPlan) failover() *state.Failover {
	f := &state.Failover{Cause: state.SidecarUnreachable, LastAliveAt: state.StampOf(time.Now().Add(-q.silent())), MissingGTIDs: state.OneLine(q.lacks)}
	f.Missing.Transactions = q.missing
	if began := q.record.LastFailover(); began != nil && q.record.Stage() == state.StageLeaseExpiring { // its server may have been killed since
		f.Cause, f.LastAliveAt = began.Cause, began.LastAliveAt
	} else if q.old != nil {
		f.Cause = state.ServerDown
		if q.old.Observation.Failure == state.FailureHung {
			f.Cause = state.ProbeTimedOut
		}
	}
	left := q.old == nil && q.count(func(t *model.FailoverStatus) bool { return t.Liveness.SidecarStopped }) > 0
	if n := q.view.Nodes[q.record.Node]; left || n.ReportedState().Has(state.ShutDown) || q.old != nil && q.old.State(q.record.Node, "").Has(state.ShutDown) {
		f.Cause = state.ShutDown
	}
	if q.reported(model.ShutdownDrained) || q.reported(model.ShutdownUndrained) {
		f.Cause = state.ShutDown
	}
	// A shutdown sends an OK for commits that still wait, unless the clients were disconnected first.
	undrained := f.Cause == state.ShutDown && !q.reported(model.ShutdownDrained)
	if _, why, _ := q.acknowledged(); why == "" && q.awaited() && !undrained && !q.nextUnverified() && !q.record.Lease.ExposesWaitingCommits() {
		last := q.last()
		f.Lossless = q.record.Lease.SemiSyncOutlasts(last.AckWait + max(0, last.Ago-q.silent()))
	}
	return f
}

// reported says that the primary has told at least one node of such a shutdown.
func (q *failoverPlan) reported(how model.Shutdown) bool {
	return q.count(func(t *model.FailoverStatus) bool { return t.Liveness.Shutdown == how }) > 0
}
