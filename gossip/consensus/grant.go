package consensus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// leaseExpiredMessage is the error in the record of a rebuild whose lease has expired, until its holder reports the
// real outcome. Its text must not change, because it identifies such records in legacy snapshots.
const leaseExpiredMessage = "its lease expired: the node, or its network, was away"

// grant is a lease as the cluster state records it.
type grant struct {
	model.LeaseInfo
	Overdue bool `json:"overdue"` // the lease has been critical for longer than critical_max
}

// okResult returns a successful result that carries a copy of the lease.
func (g *grant) okResult() commandResult {
	return commandResult{Code: codeOK, Lease: new(g.LeaseInfo)}
}

// grants returns the leases that are currently held: the rebuild lease, the repair lease, both or neither.
func (s *clusterState) grants() []*grant {
	return slices.DeleteFunc([]*grant{s.Lease, s.RepairLease}, func(g *grant) bool { return g == nil })
}

// grantByToken returns the current lease with the given token, or nil.
func (s *clusterState) grantByToken(token uint64) *grant {
	for _, lease := range s.grants() {
		if lease.Token == token {
			return lease
		}
	}
	return nil
}

// senderHoldsLease reports whether the command's token belongs to a current lease that its sender holds.
func (s *clusterState) senderHoldsLease(cmd command) bool {
	lease := s.grantByToken(cmd.Token)
	return lease != nil && lease.Holder == cmd.Node
}

// acquire grants a lease to the command's sender, unless a safety check refuses it. The sender gets the rebuild lease
// if that is free. While the rebuild lease is held, only a request for a row repair can succeed, and it gets the
// separate repair lease.
func (s *clusterState) acquire(serial uint64, cmd command) commandResult {
	req := cmd.Request
	if req == nil || req.ID == "" || cmd.Node == "" || cmd.TTL <= 0 {
		return invalid("incomplete acquire")
	}

	// A second request for the same rebuild gets the same lease. It must also renew the lease, because the sender
	// counts its deadline from the new request.
	for _, lease := range s.grants() {
		if lease.ID == req.ID && lease.Holder == cmd.Node && lease.Phase == model.PhaseCopying {
			lease.Renewed = serial
			return lease.okResult()
		}
	}
	if refusal := s.checkAcquire(cmd.Node, req); refusal != nil {
		return commandResult{Code: codeRefused, Refusal: refusal}
	}

	s.LastToken = max(serial, s.LastToken+1)
	lease := &grant{LeaseInfo: model.LeaseInfo{
		Token:     s.LastToken,
		Holder:    cmd.Node,
		Donor:     req.Donor,
		ID:        req.ID,
		Trigger:   req.Trigger,
		Phase:     model.PhaseCopying,
		Renewed:   serial,
		TTL:       cmd.TTL,
		Since:     s.now(),
		Repair:    req.Repair,
		Flashback: req.Flashback,
		CopyOnly:  req.CopyOnly,
	}}
	if s.Lease == nil {
		s.Lease = lease
	} else {
		s.RepairLease = lease
	}

	if req.Kind().Recorded() {
		s.recordStart(lease, req)
	}
	return lease.okResult()
}

// checkAcquire runs the safety checks on the node's lease request, and returns the first refusal, or nil. As a side
// effect, it may open the circuit breaker, which blocks further rebuilds. It does so if the node has the same error
// again that its last rebuild fixed.
func (s *clusterState) checkAcquire(node string, req *model.LeaseRequest) *model.Refusal {
	if refusal := s.checkLeaseAvailable(node, req); refusal != nil {
		return refusal
	}
	kind := req.Kind()
	if kind == state.KindRestart {
		return nil // only an operator requests a restart, and may do so during a pause
	}

	if refusal := s.checkBackupSlot(req.Store); refusal != nil {
		return refusal
	}

	if req.Cause.Reason == state.PredatesRestore && !s.Restore.Replaces(node) {
		return refusalf("lease", "%s has already been rebuilt since the restore", node) // its copy of the state is behind
	}

	if kind.NeedsDonor() && (req.Donor == "" || req.Donor == node) {
		return refusalf("donor", "the donor must be another node")
	}
	if pause := s.activePause(node); pause != nil {
		return refusalf("paused", "by %s: %s", pause.By, pause.Reason)
	}

	if kind.StoppedByBreaker() && !slices.Contains(req.Override, "breaker") {
		if kind.ChangesData() {
			s.openBreakerOnRecurrence(node, req.Cause)
		}
		if s.Breaker.Open {
			return refusalf("breaker", "open: %s", s.Breaker.Reason)
		}
	}
	return s.checkRateLimits(node, req)
}

// checkLeaseAvailable returns a refusal if no lease can be granted to the node right now. Normally the rebuild lease
// must be free. While it is held, a request for a row repair may still get the separate repair lease. A request for a
// rebuild that has already ended is refused too. An operator cannot override these checks.
func (s *clusterState) checkLeaseAvailable(node string, req *model.LeaseRequest) *model.Refusal {
	hasEnded := func(rec model.Record) bool { return rec.ID == req.ID && !isResumable(rec, node) }

	switch {
	case s.ClusterID == "":
		return refusalf("lease", "the cluster has no id yet")
	case s.RecoverySerial != 0:
		return refusalf("lease", "the cluster was re-formed, and an earlier rebuild lease may still be valid: it expires within lease.ttl")
	case s.Lease != nil && s.Lease.Kind() == state.KindRestart:
		return refusalf("lease", "held by %s for a restart of its mysqld", s.Lease.Holder)
	case s.Lease == nil && s.RepairLease != nil:
		// A leader of an older release has left the repair lease behind. It will expire.
		return refusalf("lease", "held by %s for a row repair", s.RepairLease.Holder)
	case s.Lease != nil && (!req.Repair || !s.admitsRepair(node)):
		return refusalf("lease", "held by %s for rebuild %s from %s, %s",
			s.Lease.Holder, s.Lease.ID, s.Lease.Donor, s.Lease.Phase)
	case s.Primary != nil && s.Primary.BlocksRebuilds():
		return refusalf("lease", "%s", s.Primary.RoleChange.Condition().Message())
	case slices.ContainsFunc(s.History, hasEnded):
		return refusalf("lease", "rebuild %s has already ended", req.ID)
	}
	return nil
}

// checkRateLimits returns a refusal if the request exceeds a rate limit that it does not override. A limit is a budget
// (a number of attempts per period) or a cooldown (a wait after the previous attempt).
func (s *clusterState) checkRateLimits(node string, req *model.LeaseRequest) *model.Refusal {
	if !req.Kind().Budgeted() {
		return nil
	}
	if slices.ContainsFunc(s.History, func(rec model.Record) bool { return rec.ID == req.ID && rec.CopyPending }) {
		return nil // the rebuild resumes to swap in its finished clone, and was counted when it started
	}

	for _, limit := range s.RateLimits(req.Attempt(), req.Budget, node, time.UnixMilli(s.Clock)) {
		if limit.Exhausted && !slices.Contains(req.Override, limit.Guard) {
			return refusalf(limit.Guard, "%s", limit.Message(node))
		}
	}
	return nil
}

// refusalf returns a refusal with a formatted reason. guard is the id of the safety check that refuses.
func refusalf(guard, format string, args ...any) *model.Refusal {
	return &model.Refusal{Guard: guard, Reason: fmt.Sprintf(format, args...)}
}

// isResumable reports whether the node may acquire the lease again to continue the rebuild in rec. It may if it
// released the lease before doing anything. It also may if the rebuild's clone is finished and waits to be swapped in.
// The history records both cases as Cancelled and NotAttempted.
func isResumable(rec model.Record, node string) bool {
	return rec.Node == node && rec.Outcome == model.Cancelled && rec.NotAttempted
}

// renew extends the sender's lease. If cmd.EndRepair is set, it also clears the lease's Repair and Flashback flags. The
// sender asks for that when it gives up repairing rows or rolling back errant transactions (a flashback), and falls
// back to a clone. That is refused if the sender holds only the repair lease, which allows no clone.
func (s *clusterState) renew(serial uint64, cmd command) commandResult {
	if !s.senderHoldsLease(cmd) {
		return commandResult{Code: codeStale}
	}

	lease := s.grantByToken(cmd.Token)
	if cmd.EndRepair {
		if lease != s.Lease {
			return refused("lease", "a clone needs the rebuild lease, and starts when that is free: see `resilver lease`")
		}
		lease.Repair = false
		lease.Flashback = false
	}
	lease.Renewed = serial
	return lease.okResult()
}

// enterCritical moves the sender's rebuild lease to the critical phase, in which the lease does not expire and the
// sender may stop mysqld. It is refused during a switchover. The result is codeStale if the sender does not hold the
// rebuild lease. It is also codeStale if the lease is for work that replaces no data: a test rebuild, a backup or a
// restart.
func (s *clusterState) enterCritical(serial uint64, cmd command) commandResult {
	holdsRebuildLease := s.senderHoldsLease(cmd) && s.grantByToken(cmd.Token) == s.Lease
	if !holdsRebuildLease || !s.Lease.ReplacesData() {
		return commandResult{Code: codeStale}
	}

	if s.Lease.Phase != model.PhaseCritical {
		if s.switchoverInProgress() {
			return refused("lease", s.Primary.RoleChange.Condition().Message())
		}
		s.Lease.Phase = model.PhaseCritical
		s.Lease.Renewed = serial
	}
	return s.Lease.okResult()
}

// release ends the sender's lease, records the outcome, and opens or closes the circuit breaker accordingly. If the
// lease has already expired, or was ended by an operator's `resilver ack`, it only corrects the rebuild's record and
// returns codeStale.
func (s *clusterState) release(_ uint64, cmd command) commandResult {
	if cmd.Record == nil {
		return invalid("release without a record")
	}
	if !s.senderHoldsLease(cmd) {
		s.recordLateOutcome(cmd)
		return commandResult{Code: codeStale}
	}

	// The breaker may be open only because this rebuild stayed in its critical phase for too long (Overdue). If so,
	// close it now that the node has a working server.
	lease := s.grantByToken(cmd.Token)
	serverWorks := cmd.Record.Outcome == model.Healed || cmd.Record.NotAttempted
	if lease.Overdue && serverWorks && s.BreakerOpenedFor == lease.rebuildRef() {
		s.closeBreaker()
	}

	s.endLease(lease, *cmd.Record)
	if lease.ReplacesData() {
		s.openBreakerForOutcome(lease, cmd.Record)
		s.openBreakerAfterFailures(lease.Holder)
	}
	return commandResult{Code: codeOK}
}

// expire handles opExpire, which ends a lease that was not renewed in time. It calls expireWithRecord with an outcome
// that marks the lease's rebuild as cancelled and expired.
func (s *clusterState) expire(_ uint64, cmd command) commandResult {
	return s.expireWithRecord(cmd, model.Record{Outcome: model.Cancelled, Error: leaseExpiredMessage, Expired: true})
}

// expireWithRecord ends the lease with cmd.Token, and records rec as its outcome. cmd.Renewed identifies the last
// renewal that the leader had seen. If the lease has since been renewed or entered its critical phase, it is kept, and
// the result is codeStale.
//
// A command without a token has another purpose. When the cluster is re-formed after a loss of quorum, s.RecoverySerial
// blocks new leases until all earlier ones have expired. The command lifts that block, if cmd.Renewed equals
// s.RecoverySerial.
func (s *clusterState) expireWithRecord(cmd command, rec model.Record) commandResult {
	if cmd.Token == 0 && s.RecoverySerial != 0 && s.RecoverySerial == cmd.Renewed {
		s.RecoverySerial = 0
		return commandResult{Code: codeOK}
	}

	lease := s.grantByToken(cmd.Token)
	if lease == nil || lease.Renewed != cmd.Renewed || lease.Phase != model.PhaseCopying {
		return commandResult{Code: codeStale}
	}

	s.endLease(lease, rec)
	if lease.ReplacesData() {
		s.openBreakerAfterFailures(lease.Holder)
	}
	return commandResult{Code: codeOK}
}

// endLease frees a lease that is currently held. If it frees the rebuild lease while the repair lease is held, the
// repair lease becomes the rebuild lease. It stores rec in the history as the outcome of the lease's rebuild, and
// updates the rate limits and the node's failure count accordingly. A lease for a restart of mysqld has no outcome to
// record.
func (s *clusterState) endLease(lease *grant, rec model.Record) {
	if lease == s.Lease {
		s.Lease = s.RepairLease
	}
	s.RepairLease = nil

	if !lease.Kind().Recorded() {
		return
	}
	rec = s.finishRecord(lease.Token, rec)
	rec.Token = lease.Token
	if lease.Kind() == state.KindRestore {
		s.abortRestore(cmp.Or(rec.Error, "its rebuild lease has ended"))
	}
	if s.noteRebuiltAfterRestore(rec) {
		s.Attempts = s.Without(rec.Token) // it is part of the restore, and no sign of a fault
		return
	}
	s.Refund(rec)
	s.ChargeFallback(rec)
	s.RecordOutcome(rec, s.Clock)
}
