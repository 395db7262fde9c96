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

// rebuildRef returns the node and the id of the rebuild for which the lease was granted.
func (g *grant) rebuildRef() rebuildRef { return rebuildRef{Node: g.Holder, ID: g.ID} }

// overdueReason returns the message with which the circuit breaker opens when this rebuild has stayed in its critical
// phase (from stopping mysqld onwards) for too long. The text must not change: snapshots of legacy releases have only
// this text to tell which rebuild opened the breaker.
func (r rebuildRef) overdueReason() string {
	return fmt.Sprintf("%s has not left its critical phase: rebuild %s", r.Node, r.ID)
}

// openBreaker opens the circuit breaker, which blocks rebuilds. A breaker that is already open keeps its first reason.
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

// openBreakerForOutcome opens the circuit breaker, which blocks further rebuilds, if the work under the lease has ended
// badly. That work is a rebuild, or a rollback that an operator requested, and rec is its outcome. The breaker opens if
// the node was rolled back to its old datadir. It also opens if the work failed in its critical phase (from stopping
// mysqld onwards).
func (s *clusterState) openBreakerForOutcome(lease *grant, rec *model.Record) {
	node := lease.Holder
	detail := truncateText(rec.Error)
	isOperatorRollback := lease.Kind() == state.KindRollback
	failedWhileCritical := rec.Outcome == model.Failed && lease.Phase == model.PhaseCritical

	switch {
	case isOperatorRollback && rec.Outcome == model.RolledBack:
		// Otherwise the next rebuild would undo the rollback immediately.
		s.openBreaker(fmt.Sprintf("%s was rolled back by an operator: %s", node, detail))
	case isOperatorRollback && failedWhileCritical:
		s.openBreaker(fmt.Sprintf("the rollback of %s failed: %s", node, detail))
	case lease.Kind() == state.KindRestore && rec.Outcome == model.RolledBack:
		// The backup is at fault, which says nothing about rebuilds.
	case rec.Outcome == model.RolledBack:
		s.openBreaker(fmt.Sprintf("the rebuild of %s was rolled back: %s", node, detail))
	case failedWhileCritical && !rec.NotAttempted:
		s.openBreaker(fmt.Sprintf("%s is unhealthy after its rebuild: %s", node, detail))
	}
}

// openBreakerAfterFailures opens the circuit breaker, which blocks further rebuilds, if too many rebuilds of the node
// have failed in a row.
func (s *clusterState) openBreakerAfterFailures(node string) {
	failures := s.Nodes[node].ConsecutiveFailures
	if failures >= maxConsecutiveFailures && s.lastAttemptFailed(node) {
		s.openBreaker(fmt.Sprintf("%d rebuilds of %s failed in a row", failures, node))
	}
}

// openBreakerOnRecurrence opens the circuit breaker, which blocks further rebuilds, if the error that the node's last
// rebuild healed has come back at the same transaction. The cause describes the node's current error.
func (s *clusterState) openBreakerOnRecurrence(node string, cause state.Cause) {
	healed := s.Nodes[node].HealedCause
	if cause.GTID != "" && healed != nil && healed.Same(cause) {
		s.openBreaker(fmt.Sprintf("%s failed again with %s at %s after a rebuild", node, cause.Message(), cause.GTID))
	}
}

// markOverdue marks the rebuild lease as overdue and opens the circuit breaker. The leader proposes this when the lease
// has been in its critical phase, in which it does not expire, for too long. The lease remains held until its holder
// releases it or an operator runs `resilver ack`. The result is codeStale if the lease was renewed or ended after the
// leader's proposal.
func (s *clusterState) markOverdue(_ uint64, cmd command) commandResult {
	lease := s.Lease
	if lease == nil || lease.Token != cmd.Token || lease.Renewed != cmd.Renewed || lease.Phase != model.PhaseCritical {
		return commandResult{Code: codeStale}
	}

	lease.Overdue = true
	if !s.Breaker.Open {
		s.BreakerOpenedFor = lease.rebuildRef()
	}
	s.openBreaker(lease.rebuildRef().overdueReason())
	return commandResult{Code: codeOK}
}
