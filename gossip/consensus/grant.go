package consensus

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// maxConsecutiveFailures of one node open the breaker.
const maxConsecutiveFailures = 3

// acquire grants the lease, or says which guard refuses it. A repeat by the
// rebuild's id returns the same grant, renewed: its asker counts its deadline
// anew.
func (s *clusterState) acquire(serial uint64, c command) commandResult {
	req := c.Request
	if req == nil || req.ID == "" || c.Node == "" || c.TTL <= 0 {
		return invalid("incomplete acquire")
	}
	for _, g := range s.grants() {
		if g.ID == req.ID && g.Holder == c.Node && g.Phase == model.PhaseCopying {
			g.Renewed = serial
			return g.okResult()
		}
	}
	if r := s.checkAcquire(c.Node, req); r != nil {
		return commandResult{Code: codeRefused, Refusal: r}
	}
	token := max(serial, s.LastToken+1)
	s.LastToken = token
	g := &grant{LeaseInfo: model.LeaseInfo{
		Token: token, Holder: c.Node, Donor: req.Donor, ID: req.ID,
		Trigger: req.Trigger, Phase: model.PhaseCopying, Renewed: serial, TTL: c.TTL, Since: s.now(), Repair: req.Repair,
		Flashback: req.Flashback, CopyOnly: req.CopyOnly,
	}}
	if s.Lease == nil {
		s.Lease = g
	} else {
		s.RepairLease = g
	}
	if req.Trigger != state.TriggerRestart { // which is neither charged nor recorded
		s.recordStart(g, req)
	}
	return g.okResult()
}

// checkAcquire is the first guard that says no, nil where none does.
func (s *clusterState) checkAcquire(node string, req *model.LeaseRequest) *model.Refusal {
	no := func(guard, format string, args ...any) *model.Refusal {
		return &model.Refusal{Guard: guard, Reason: fmt.Sprintf(format, args...)}
	}
	over := func(guard string) bool { return slices.Contains(req.Override, guard) }
	switch {
	case s.ClusterID == "":
		return no("lease", "the cluster has no id yet")
	case s.RecoverySerial != 0:
		return no("lease", "the cluster was re-formed, and an earlier rebuild lease may still be valid: it expires within lease.ttl")
	case s.Lease != nil && s.Lease.Trigger == state.TriggerRestart:
		return no("lease", "held by %s for a restart of its mysqld", s.Lease.Holder)
	case s.Lease == nil && s.RepairLease != nil: // a leader of an older release has left it, and it will expire
		return no("lease", "held by %s for a row repair", s.RepairLease.Holder)
	case s.Lease != nil && (!req.Repair || !s.admitsRepair(node)):
		return no("lease", "held by %s for rebuild %s from %s, %s",
			s.Lease.Holder, s.Lease.ID, s.Lease.Donor, s.Lease.Phase)
	case s.Primary != nil && s.Primary.ChangeInProgress():
		return no("lease", "%s", s.Primary.RoleChange.Condition().Message())
	case slices.ContainsFunc(s.History, func(r model.Record) bool { return r.ID == req.ID && !isResumable(r, node) }):
		return no("lease", "rebuild %s has already ended", req.ID)
	case req.Trigger == state.TriggerRestart:
		return nil // only an operator asks for it, also during a pause
	case (req.Donor == "" || req.Donor == node) && req.Trigger != state.TriggerRollback:
		return no("donor", "the donor must be another node")
	}
	if p := s.activePause(node); p != nil {
		return no("paused", "by %s: %s", p.By, p.Reason)
	}
	if req.Trigger == state.TriggerRollback {
		return nil // it copies nothing, and only an operator asks for it
	}
	drill := state.IsDrill(req.Trigger)
	if !over("breaker") {
		if !drill && s.isRecurringFailure(node, req.Cause) {
			with := req.Cause.Message()
			if req.Cause.GTID != "" {
				with += " at " + req.Cause.GTID
			}
			s.openBreaker(fmt.Sprintf("%s failed again with %s after a rebuild", node, with))
		}
		if s.Breaker.Open {
			return no("breaker", "open: %s", s.Breaker.Reason)
		}
	}
	if drill || req.Provisioning || slices.ContainsFunc(s.History, func(r model.Record) bool { return r.ID == req.ID && r.CopyPending }) {
		return nil // it is not charged, or was when its copy was made
	}
	for _, b := range s.RateLimits(req.Kind(), req.Budget, node, time.UnixMilli(s.Clock)) {
		if b.Exhausted && !over(b.Guard) {
			return no(b.Guard, "%s", b.Message(node))
		}
	}
	return nil
}

// isResumable says that a rebuild of this id may begin once more: its grant was given
// back before anything was done under it, or with a copy that waits.
func isResumable(r model.Record, node string) bool {
	return r.Node == node && r.Outcome == model.Cancelled && r.NotAttempted
}

// activePause is the pause in force for the node.
func (s *clusterState) activePause(node string) *model.Pause {
	for i, p := range s.Pauses {
		if (p.Node == "" || p.Node == node) && !pauseExpired(p, s.Clock) {
			return &s.Pauses[i]
		}
	}
	return nil
}

// isRecurringFailure says that the node's last rebuild healed the very error, at the
// very transaction, that it has again.
func (s *clusterState) isRecurringFailure(node string, cause state.Cause) bool {
	healed := s.Nodes[node].HealedCause
	return cause.GTID != "" && healed != nil && healed.Same(cause)
}

// openBreaker opens the breaker; the first reason stays.
func (s *clusterState) openBreaker(reason string) {
	if s.Breaker.Open {
		return
	}
	s.Breaker = model.Breaker{Open: true, Reason: reason, Since: s.now()}
}

// recordStart charges the budgets, where it is an attempt at healing, and starts the record.
func (s *clusterState) recordStart(g *grant, req *model.LeaseRequest) {
	node := g.Holder
	rec := model.Record{ID: req.ID, Node: node, Trigger: req.Trigger, By: truncateText(req.By), Cause: req.Cause, Provisioning: req.Provisioning,
		Donor: req.Donor, Method: req.Method, Token: g.Token, Started: g.Since}
	var before model.Record
	if i := slices.IndexFunc(s.History, func(r model.Record) bool { return r.ID == req.ID }); i >= 0 {
		before, rec.Started = s.History[i], s.History[i].Started
		s.History = slices.Delete(s.History, i, i+1)
	}
	charge := model.BudgetCharge{Token: rec.Token, Node: node, At: s.Clock}
	if before.CopyPending {
		s.MoveCharge(before.Token, rec.Token)
	} else {
		s.Charge(req.Kind(), charge, rec.IsHealAttempt())
	}
	s.History = slices.Insert(s.History, 0, rec)
	s.trimHistory()
}

// trimHistory drops the oldest records. Repairs of rows may be many, and push no rebuild out: what
// became of those is asked for later.
func (s *clusterState) trimHistory() {
	scans := 0
	s.History = slices.DeleteFunc(s.History, func(r model.Record) bool {
		if r.Trigger == state.TriggerScan {
			scans++
		}
		return r.Trigger == state.TriggerScan && scans > maxScanRecords
	})
	if len(s.History) > maxHistory {
		s.History = slices.Delete(s.History, maxHistory, len(s.History))
	}
}

// endLease closes a lease in force with what its holder, or the leader, says of
// it.
func (s *clusterState) endLease(g *grant, rec model.Record) {
	if g == s.Lease {
		s.Lease = s.RepairLease
	}
	s.RepairLease = nil

	if g.Trigger == state.TriggerRestart {
		return
	}
	rec = s.finishRecord(g.Token, rec)
	rec.Token = g.Token
	s.Refund(rec)
	s.ChargeFallback(rec)
	s.RecordOutcome(rec, s.Clock)
}

// finishRecord completes rec by what the grant fixed, and puts it in the place of
// the record that the grant began.
func (s *clusterState) finishRecord(token uint64, rec model.Record) model.Record {
	i := slices.IndexFunc(s.History, func(r model.Record) bool { return r.Token == token })
	if i < 0 {
		return rec
	}
	old := s.History[i]
	rec.ID, rec.Node, rec.Donor, rec.Token, rec.Started = old.ID, old.Node, old.Donor, old.Token, old.Started
	rec.Trigger, rec.By, rec.Cause, rec.Provisioning = old.Trigger, old.By, old.Cause, old.Provisioning
	if rec.Method == "" {
		rec.Method = old.Method
	}
	if !slices.Contains(model.Results(), rec.Outcome) {
		rec.Outcome = model.Failed
	}
	rec.Error = truncateText(rec.Error)
	rec.Ended = s.now()
	if !old.Ended.IsZero() && !old.CopyPending {
		rec.Ended = old.Ended
	}
	s.History[i] = rec
	return rec
}
