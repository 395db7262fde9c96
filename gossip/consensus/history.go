package consensus

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// recordStart adds the rebuild of a newly granted lease to the history, and counts it against the rate limits (budgets)
// if it is a healing attempt. A resumed rebuild replaces its previous record, but keeps the start time.
func (s *clusterState) recordStart(lease *grant, req *model.LeaseRequest) {
	rec := model.Record{
		ID:           req.ID,
		Node:         lease.Holder,
		Trigger:      req.Trigger,
		By:           truncateText(req.By),
		Cause:        req.Cause,
		Provisioning: req.Provisioning,
		Donor:        req.Donor,
		Method:       req.Method,
		Token:        lease.Token,
		Started:      lease.Since,
		Store:        req.Store,

		StartedWithoutClone: req.Flashback || req.Repair,
	}

	var previous model.Record
	if i := slices.IndexFunc(s.History, func(r model.Record) bool { return r.ID == req.ID }); i >= 0 {
		previous = s.History[i]
		rec.Started = previous.Started
		s.History = slices.Delete(s.History, i, i+1)
	}

	if previous.CopyPending {
		// The rebuild resumes to swap in its finished clone. It was already counted against the rate limits.
		s.MoveCharge(previous.Token, rec.Token)
	} else {
		charge := model.BudgetCharge{Token: rec.Token, Node: lease.Holder, At: s.Clock}
		s.Charge(req.Attempt(), charge, rec.Kind().Budgeted())
	}

	s.History = slices.Insert(s.History, 0, rec)
	s.trimHistory()
}

// trimHistory drops the oldest history records beyond maxHistory. It keeps only maxScanRecords of the records with
// TriggerScan, which describe repairs of rows that a scan found to differ from the primary's. There can be many of
// those, and they must not evict rebuilds, whose outcomes are looked up later. Scheduled backups have a limit of
// their own, so that they neither evict other records nor are evicted by them.
func (s *clusterState) trimHistory() {
	var backups, scans, others int
	s.History = slices.DeleteFunc(s.History, func(rec model.Record) bool {
		if rec.IsScheduledBackup() {
			backups++
			return backups > maxBackupRecords
		}
		if rec.Kind() == state.KindScanRepair {
			if scans++; scans > maxScanRecords {
				return true
			}
		}
		others++
		return others > maxHistory
	})
}

// finishRecord stores rec in the history as a rebuild's outcome. It finds the rebuild's existing record by the lease
// token, and overwrites it. The fields that were set when the lease was granted are kept. An existing end time is kept
// too, unless the rebuild's finished clone was still waiting to be swapped in (CopyPending), or a backup was
// still being uploaded. It returns the stored record, or rec if no record has the token.
func (s *clusterState) finishRecord(token uint64, rec model.Record) model.Record {
	i := slices.IndexFunc(s.History, func(r model.Record) bool { return r.Token == token })
	if i < 0 {
		return rec
	}

	existing := s.History[i]
	rec.ID = existing.ID
	rec.Node = existing.Node
	rec.Donor = existing.Donor
	rec.Token = existing.Token
	rec.Started = existing.Started
	rec.Trigger = existing.Trigger
	rec.By = existing.By
	rec.Cause = existing.Cause
	rec.Provisioning = existing.Provisioning
	rec.StartedWithoutClone = existing.StartedWithoutClone
	if rec.Method == "" {
		rec.Method = existing.Method
	}
	if rec.Store == nil {
		rec.Store = existing.Store
	}

	if !slices.Contains(model.Results(), rec.Outcome) {
		rec.Outcome = model.Failed
	}
	rec.Error = truncateText(rec.Error)
	rec.Ended = s.now()
	if !existing.Ended.IsZero() && !existing.CopyPending && !existing.AwaitsUpload() {
		rec.Ended = existing.Ended
	}

	s.History[i] = rec
	s.Backups = s.Backups.WithOutcome(rec, time.UnixMilli(s.Clock))
	return rec
}

// recordLateOutcome handles a command to release a lease that has already ended. It stores the command's outcome in the
// rebuild's history record, and updates the rate limits accordingly. It does so only if that record does not have the
// holder's final outcome yet. That is the case if the lease expired or was ended by an operator. It is also the case if
// the rebuild's finished clone was waiting to be swapped in (CopyPending).
func (s *clusterState) recordLateOutcome(cmd command) {
	awaitsOutcome := func(rec model.Record) bool {
		endedWithoutHolder := len(rec.Steps) == 0 && (rec.Outcome == model.Failed || rec.Expired)
		return rec.Token == cmd.Token && rec.Node == cmd.Node && (rec.CopyPending || endedWithoutHolder)
	}
	if cmd.Token == 0 || !slices.ContainsFunc(s.History, awaitsOutcome) {
		return
	}

	rec := s.finishRecord(cmd.Token, *cmd.Record)
	s.noteRebuiltAfterRestore(rec)
	s.Refund(rec)
	s.ChargeFallback(rec)
	if rec.Outcome == model.Healed {
		s.RecordOutcome(rec, s.Clock)
	}
}

// lastAttemptFailed reports whether the node's most recent finished healing attempt failed or was rolled back.
func (s *clusterState) lastAttemptFailed(node string) bool {
	for _, rec := range s.History {
		if rec.Node == node && rec.Outcome != "" && rec.Kind().Budgeted() {
			return rec.Outcome == model.Failed || rec.Outcome == model.RolledBack
		}
	}
	return false
}
