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
func (q *inquest) awaited() bool {
	last := q.last()
	return q.record.Lease.SemiSync != nil && (last == nil || last.Awaits)
}

// acknowledged: a commit is on the primary and on as many replicas as it has waited for. So one of any
// nodes but that many has it, unless it was only in relay logs, which a restart may cost. What was committed
// before the last look is known by name.
// Replicas outside the cluster are not asked: what only such a one has acknowledged is lost unnoticed.
func (q *inquest) acknowledged() (seen, why, cure string) {
	if !q.awaited() {
		return "semi-sync was off", "", ""
	}
	const lose = "accept the loss with `resilver switch --lose` on any replica"
	missing := q.unproven()
	seen = fmt.Sprintf("%d of %d replicas compared", len(q.members)-1-len(missing), len(q.members)-1)
	switch {
	case len(missing) >= q.record.Lease.Wants():
		return seen, "acknowledged writes may exist only on the primary and on " + strings.Join(missing, ", ") + " (down or recently restarted)", "start " + q.record.Node + " or " + strings.Join(missing, ", ") + "; or " + lose
	case q.lacks != "":
		fixes := slices.DeleteFunc([]string{q.stuck.Fix, "start " + q.record.Node, lose}, func(fix string) bool { return fix == "" })
		return seen, "promoting a replica would lose " + q.missingText(q.lacks) + " that may have been acknowledged; " + q.stuck.Reason, strings.Join(fixes, "; or ")
	}
	return seen, "", ""
}

// missingText gives the size of a loss, which a MariaDB GTID alone does not show.
func (q *inquest) missingText(gtids string) string {
	return fmt.Sprintf("at least %s (GTID %s)", state.TransactionCount(max(1, q.missing)), state.Short(gtids))
}

// unproven names the replicas that cannot show what they have acknowledged.
func (q *inquest) unproven() []string {
	last := q.last()
	return q.ranking.Where(func(r *promotion.Candidate) bool {
		uptime := r.Observation.At.Sub(r.Observation.StartedAt)
		return r.Absent != "" || last == nil || uptime <= last.Ago+last.Before+time.Second
	}).Names()
}

// failover is what is told of it.
func (q *inquest) failover() *state.Failover {
	f := &state.Failover{Cause: state.NoReport, Died: state.StampOf(time.Now().Add(-q.silent())), Lacks: state.Short(q.lacks)}
	f.Missing.Transactions = q.missing
	if began := q.record.FailedOver(); began != nil && q.record.Stage() == state.StageEnding { // its server may have been killed since
		f.Cause, f.Died = began.Cause, began.Died
	} else if q.old != nil {
		f.Cause = state.ServerDown
		if q.old.Observation.Trouble == state.TroubleHung {
			f.Cause = state.NoAnswer
		}
	}
	left := q.old == nil && q.count(func(t *model.Testimony) bool { return t.Signs.Left }) > 0
	if n := q.view.Nodes[q.record.Node]; left || n.Told().Has(state.ShutDown) || q.old != nil && q.old.State(q.record.Node, "").Has(state.ShutDown) {
		f.Cause = state.ShutDown
	}
	if q.reported(model.ShutdownDrained) || q.reported(model.ShutdownUndrained) {
		f.Cause = state.ShutDown
	}
	// A shutdown sends an OK for commits that still wait, unless the clients were disconnected first.
	undrained := f.Cause == state.ShutDown && !q.reported(model.ShutdownDrained)
	if _, why, _ := q.acknowledged(); why == "" && q.awaited() && !undrained && !q.nextUnverified() && !q.record.Lease.ExposesWaitingCommits() {
		last := q.last()
		f.Lossless = q.record.Lease.Holds(last.Stuck + max(0, last.Ago-q.silent()))
	}
	return f
}

// reported says that the primary has told at least one node of such a shutdown.
func (q *inquest) reported(how model.Shutdown) bool {
	return q.count(func(t *model.Testimony) bool { return t.Signs.Shutdown == how }) > 0
}
