package consensus

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// operations are what a command can ask for; serial is its number.
var operations = map[op]func(s *clusterState, serial uint64, c command) commandResult{
	opInit: (*clusterState).initCluster, opAcquire: (*clusterState).acquire, opRenew: (*clusterState).renew, opEnterCritical: (*clusterState).enterCritical,
	opRelease: (*clusterState).release, opExpire: (*clusterState).expire, opOverdue: (*clusterState).markOverdue,
	opPause: (*clusterState).pause, opResume: (*clusterState).resume, opAck: (*clusterState).ack, opAccept: (*clusterState).accept, opRemove: (*clusterState).remove,
	opSetPrimary: (*clusterState).setPrimary, opUpdatePrimary: (*clusterState).updatePrimary, opRemoveLost: (*clusterState).removeLost, opConfigure: (*clusterState).configure, opTick: (*clusterState).tick,
	opCountLoss: (*clusterState).countLoss, opAckLoss: (*clusterState).ackLoss, opOldestProtocol: (*clusterState).setOldestProtocol,
}

func (s *clusterState) renew(serial uint64, c command) commandResult {
	if !s.senderHoldsLease(c) {
		return commandResult{Code: codeStale}
	}
	g := s.grantByToken(c.Token)
	if c.EndRepair {
		if g != s.Lease {
			return refused("lease", "a clone needs the rebuild lease, and starts when that is free: see `resilver lease`")
		}
		g.Repair = false
		g.Flashback = false
	}
	g.Renewed = serial
	return g.okResult()
}

func (s *clusterState) enterCritical(serial uint64, c command) commandResult {
	if !s.senderHoldsLease(c) || s.grantByToken(c.Token) != s.Lease || !s.Lease.ReplacesData() {
		return commandResult{Code: codeStale}
	}
	if s.Lease.Phase != model.PhaseCritical {
		if s.switchoverInProgress() {
			return refused("lease", s.Primary.RoleChange.Condition().Message())
		}
		s.Lease.Phase, s.Lease.Renewed = model.PhaseCritical, serial
	}
	return s.Lease.okResult()
}

// release ends the lease with its record. A late release, of a lease that
// expired or that an ack ended, completes the record that was made of it,
// and changes nothing else.
func (s *clusterState) release(_ uint64, c command) commandResult {
	if c.Record == nil {
		return invalid("release without a record")
	}
	if !s.senderHoldsLease(c) {
		s.recordLateOutcome(c)
		return commandResult{Code: codeStale}
	}
	g := s.grantByToken(c.Token)
	node, critical, trigger := g.Holder, g.Phase == model.PhaseCritical, g.Trigger
	replacesData := g.ReplacesData()
	well := c.Record.Outcome == model.Healed || c.Record.NotAttempted // the old server is open again
	if g.Overdue && well && s.BreakerOpenedFor == g.rebuild() {
		s.Breaker, s.BreakerOpenedFor = model.Breaker{}, rebuildRef{}
	}
	s.endLease(g, *c.Record)
	rec := c.Record
	if !replacesData {
		return commandResult{Code: codeOK}
	}
	switch {
	case trigger == state.TriggerRollback && rec.Outcome == model.RolledBack:
		// Else the next rebuild would undo the rollback at once.
		s.openBreaker(fmt.Sprintf("%s was rolled back by an operator: %s", node, truncateText(rec.Error)))
	case trigger == state.TriggerRollback && rec.Outcome == model.Failed && critical:
		s.openBreaker(fmt.Sprintf("the rollback of %s failed: %s", node, truncateText(rec.Error)))
	case rec.Outcome == model.RolledBack:
		s.openBreaker(fmt.Sprintf("the rebuild of %s was rolled back: %s", node, truncateText(rec.Error)))
	case rec.Outcome == model.Failed && critical && !rec.NotAttempted:
		s.openBreaker(fmt.Sprintf("%s is unhealthy after its rebuild: %s", node, truncateText(rec.Error)))
	}
	s.openBreakerAfterFailures(node)
	return commandResult{Code: codeOK}
}

// recordLateOutcome has the holder of a lease that ended without it tell how its rebuild
// went, and that of a copy which waited why it was given up.
func (s *clusterState) recordLateOutcome(c command) {
	unheard := func(r model.Record) bool {
		return r.Token == c.Token && r.Node == c.Node &&
			(r.CopyPending || len(r.Steps) == 0 && (r.Outcome == model.Failed || r.Expired))
	}
	if c.Token == 0 || !slices.ContainsFunc(s.History, unheard) {
		return
	}
	rec := s.finishRecord(c.Token, *c.Record)
	s.Refund(rec)
	s.ChargeFallback(rec)
	if rec.Outcome == model.Healed {
		s.RecordOutcome(rec, s.Clock)
	}
}

func (s *clusterState) openBreakerAfterFailures(node string) {
	if n := s.Nodes[node].ConsecutiveFailures; n >= maxConsecutiveFailures && s.lastAttemptFailed(node) {
		s.openBreaker(fmt.Sprintf("%d rebuilds of %s failed in a row", n, node))
	}
}

// lastAttemptFailed says that the newest ended record of the node is a failure.
func (s *clusterState) lastAttemptFailed(node string) bool {
	for _, r := range s.History {
		if r.Node == node && r.Outcome != "" && r.IsHealAttempt() {
			return r.Outcome == model.Failed || r.Outcome == model.RolledBack
		}
	}
	return false
}

// leaseExpiredMessage is said of a rebuild whose lease expired, until its holder is back.
const leaseExpiredMessage = "its lease expired: the node, or its network, was away"

// expire ends a lease that was not renewed since the leader saw Renewed; without a token,
// those that were granted before the group was formed anew.
func (s *clusterState) expire(_ uint64, c command) commandResult {
	return s.expireWithRecord(c, model.Record{Outcome: model.Cancelled, Error: leaseExpiredMessage, Expired: true})
}

func (s *clusterState) expireWithRecord(c command, rec model.Record) commandResult {
	g := s.grantByToken(c.Token)
	if c.Token == 0 && s.RecoverySerial != 0 && s.RecoverySerial == c.Renewed {
		s.RecoverySerial = 0
		return commandResult{Code: codeOK}
	}
	if g == nil || g.Renewed != c.Renewed || g.Phase != model.PhaseCopying {
		return commandResult{Code: codeStale}
	}
	s.endLease(g, rec)
	if g.ReplacesData() {
		s.openBreakerAfterFailures(g.Holder)
	}
	return commandResult{Code: codeOK}
}

// markOverdue opens the breaker over a lease that is critical for too long. The
// lease stays until an operator has looked at the node.
func (s *clusterState) markOverdue(_ uint64, c command) commandResult {
	g := s.Lease
	if g == nil || g.Token != c.Token || g.Renewed != c.Renewed || g.Phase != model.PhaseCritical {
		return commandResult{Code: codeStale}
	}
	if g.Overdue = true; !s.Breaker.Open {
		s.BreakerOpenedFor = g.rebuild()
	}
	s.openBreaker(g.rebuild().overdueReason())
	return commandResult{Code: codeOK}
}

func (w rebuildRef) overdueReason() string {
	return fmt.Sprintf("%s has not left its critical phase: rebuild %s", w.Node, w.ID)
}

func (s *clusterState) pause(_ uint64, c command) commandResult {
	if c.Pause == nil {
		return invalid("pause request is empty")
	}
	p := *c.Pause
	p.By, p.Reason, p.Node = truncateText(p.By), truncateText(p.Reason), truncateText(p.Node)
	if c.TTL != 0 { // the asker's clock need not be the leader's
		p.Until = shiftStamp(s.now(), c.TTL.Milliseconds())
	}
	if i := slices.IndexFunc(s.Pauses, p.Same); i >= 0 {
		p = slices.MinFunc([]model.Pause{p, s.Pauses[i]}, longestFirst)
	}
	s.Pauses = slices.DeleteFunc(s.Pauses, func(old model.Pause) bool { return p.Same(old) || pauseExpired(old, s.Clock) })
	if len(s.Pauses) >= maxPauses {
		return refused("paused", fmt.Sprintf("there are %d pauses already", len(s.Pauses)))
	}
	s.Pauses = append(s.Pauses, p)
	return commandResult{Code: codeOK}
}

func pauseExpired(p model.Pause, now int64) bool {
	return !p.Until.IsZero() && p.Until.UnixMilli() <= now
}

// longestFirst orders pauses by their ends.
func longestFirst(a, b model.Pause) int {
	end := func(p model.Pause) int64 {
		if p.Until.IsZero() {
			return math.MaxInt64
		}
		return p.Until.UnixMilli()
	}
	return cmp.Compare(end(b), end(a))
}

func (s *clusterState) resume(_ uint64, c command) commandResult {
	s.Pauses = slices.DeleteFunc(s.Pauses, func(p model.Pause) bool { return p.Node == truncateText(c.ID) })
	return commandResult{Code: codeOK}
}

// ack closes the breaker, forgets which errors came back, and ends a critical
// lease that is overdue. One that is not overdue may have a living holder
// between stop and verify: it stays.
func (s *clusterState) ack(_ uint64, c command) commandResult {
	s.Breaker, s.BreakerOpenedFor = model.Breaker{}, rebuildRef{}
	for name, l := range s.Nodes {
		l.HealedCause = nil
		s.Nodes[name] = l
	}
	if g := s.Lease; g != nil && g.Phase == model.PhaseCritical && g.Overdue {
		s.endLease(g, model.Record{Outcome: model.Failed, Error: "ended by the ack of " + truncateText(c.Reason)})
	}
	return commandResult{Code: codeOK}
}

// accept keeps the operator's decision whose data count.
func (s *clusterState) accept(_ uint64, c command) commandResult {
	if c.ID == "" {
		return invalid("accept without a node")
	}
	if c.Accepted != nil && s.Primary != nil && s.Primary.Node != c.ID {
		return refused("primary", s.Primary.Node+" has just become the primary: see `resilver status`")
	}

	s.Accepted = &model.Acceptance{Node: truncateText(c.ID), By: truncateText(c.Reason), At: s.now()}
	if c.Accepted != nil {
		s.Accepted.Position = c.Accepted.Position
		s.Accepted.Divergences = c.Accepted.Divergences
	}
	return commandResult{Code: codeOK}
}
