package consensus

import (
	"fmt"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxConsecutiveFailures is the number of failed rebuilds of one node in a row that opens the circuit breaker.
const maxConsecutiveFailures = 3

// rebuildRef identifies a rebuild, which may span several leases.
type rebuildRef struct {
	Node string `json:"node"`
	ID   string `json:"id"`
}

// rebuild identifies the rebuild for which the lease was granted.
func (g *grant) rebuild() rebuildRef { return rebuildRef{Node: g.Holder, ID: g.ID} }

// overdueReason returns the breaker's reason for when this rebuild has been critical for too long. Its text must not
// change, because it identifies the rebuild in legacy snapshots.
func (r rebuildRef) overdueReason() string {
	return fmt.Sprintf("%s has not left its critical phase: rebuild %s", r.Node, r.ID)
}

// openBreaker opens the circuit breaker. If it is already open, it keeps its first reason.
func (s *clusterState) openBreaker(reason string) {
	if s.Breaker.Open {
		return
	}
	s.Breaker = model.Breaker{Open: true, Reason: reason, Since: s.now()}
}

// closeBreaker closes the circuit breaker, which allows rebuilds again.
func (s *clusterState) closeBreaker() {
	s.Breaker = model.Breaker{}
	s.BreakerOpenedFor = rebuildRef{}
}

// openBreakerForOutcome opens the breaker if a released rebuild was rolled back, or failed in its critical phase.
func (s *clusterState) openBreakerForOutcome(lease *grant, rec *model.Record) {
	node := lease.Holder
	detail := truncateText(rec.Error)
	isOperatorRollback := lease.Trigger == state.TriggerRollback
	failedWhileCritical := rec.Outcome == model.Failed && lease.Phase == model.PhaseCritical

	switch {
	case isOperatorRollback && rec.Outcome == model.RolledBack:
		// Otherwise the next rebuild would undo the rollback immediately.
		s.openBreaker(fmt.Sprintf("%s was rolled back by an operator: %s", node, detail))
	case isOperatorRollback && failedWhileCritical:
		s.openBreaker(fmt.Sprintf("the rollback of %s failed: %s", node, detail))
	case rec.Outcome == model.RolledBack:
		s.openBreaker(fmt.Sprintf("the rebuild of %s was rolled back: %s", node, detail))
	case failedWhileCritical && !rec.NotAttempted:
		s.openBreaker(fmt.Sprintf("%s is unhealthy after its rebuild: %s", node, detail))
	}
}

// openBreakerAfterFailures opens the breaker if too many rebuilds of the node have failed in a row.
func (s *clusterState) openBreakerAfterFailures(node string) {
	failures := s.Nodes[node].ConsecutiveFailures
	if failures >= maxConsecutiveFailures && s.lastAttemptFailed(node) {
		s.openBreaker(fmt.Sprintf("%d rebuilds of %s failed in a row", failures, node))
	}
}

// openBreakerOnRecurrence opens the breaker if the node has the same error, at the same transaction, that its last
// rebuild healed.
func (s *clusterState) openBreakerOnRecurrence(node string, cause state.Cause) {
	healed := s.Nodes[node].HealedCause
	if cause.GTID != "" && healed != nil && healed.Same(cause) {
		s.openBreaker(fmt.Sprintf("%s failed again with %s at %s after a rebuild", node, cause.Message(), cause.GTID))
	}
}

// markOverdue opens the breaker because the lease has been critical for too long. The lease remains held until an
// operator has checked the node.
func (s *clusterState) markOverdue(_ uint64, cmd command) commandResult {
	lease := s.Lease
	if lease == nil || lease.Token != cmd.Token || lease.Renewed != cmd.Renewed || lease.Phase != model.PhaseCritical {
		return commandResult{Code: codeStale}
	}

	lease.Overdue = true
	if !s.Breaker.Open {
		s.BreakerOpenedFor = lease.rebuild()
	}
	s.openBreaker(lease.rebuild().overdueReason())
	return commandResult{Code: codeOK}
}
