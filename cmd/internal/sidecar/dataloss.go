package sidecar

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// demotedServer is an observation of the server, with the crash detector's verdict at that time.
type demotedServer struct {
	state.Observation
	intact bool // no crash can have removed transactions from it
}

// rememberIfDemoted stores obs if the server is read-only and has no source, as a former primary is before it rejoins.
// It forgets the stored observation once the server is writable. recordDataLoss counts lost transactions from the
// stored observation. The live server may no longer show them: a former primary can rejoin, and roll back its last
// transactions, before it learns from Raft that the failover has finished.
func (s *Sidecar) rememberIfDemoted(obs state.Observation) {
	switch {
	case obs.Writable():
		s.demoted.Store(nil)
	case obs.Reachable && len(obs.Sources) == 0:
		crash, crashed := s.crashes.Crash()
		unverified := crashed && !crash.Verified
		s.demoted.Store(&demotedServer{Observation: obs, intact: s.crashes.Intact() && !unverified})
	}
}

// runDataLossCounter counts the transactions that were lost when this node failed as the primary, and records the count
// in Raft. It also periodically resends saved counts that Raft has not stored completely. It runs until ctx is
// cancelled.
func (s *Sidecar) runDataLossCounter(ctx context.Context) error {
	var resentAt time.Time
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		if time.Since(resentAt) >= correctionInterval {
			resentAt = time.Now()
			s.resendCorrections(ctx)
		}
		if err := s.recordDataLoss(ctx); err != nil {
			s.opts.Logger.Debug("cannot count the transactions that a failover left behind", "error", err)
		}
	}
	return nil
}

// recordDataLoss counts the transactions that this former primary had and the new primary lacks, and records the count
// in Raft. It does nothing unless this node was the failed primary of a failover whose lost transactions are not
// counted yet.
func (s *Sidecar) recordDataLoss(ctx context.Context) error {
	demoted := s.demoted.Load()
	if demoted == nil {
		return nil
	}
	failover, ok := uncountedFailover(s.raft.State(), s.cfg.Node.Name, demoted.At)
	if !ok {
		return nil
	}

	missing, ok := failover.CountMissing(demoted.Observation, demoted.intact)
	if !ok {
		return nil
	}

	// With init_rpl_role=SLAVE, MariaDB's crash recovery drops the last transactions from the binary log.
	role, err := s.server.InitRplRole(ctx)
	if err != nil {
		return err
	}
	missing.Exact = missing.Exact && role != "SLAVE"

	evidence, err := s.tailEvidence(demoted.Observation)
	if err != nil {
		return err
	}
	// A failover that was judged lossless may have lost acknowledged writes after all, if commits skipped semi-sync.
	missing.SemiSyncSkipped = evidence.Refutes(failover.Failover, missing)

	if failover.Failover.RevisedBy(missing) {
		missing.RevisedAt = state.StampOf(time.Now())
	}
	if missing.SemiSyncSkipped {
		s.saveCorrection(failover, missing) // keep a local copy, because an older Raft leader drops that flag
	}
	return s.raft.RecordDataLoss(ctx, failover, missing)
}

// uncountedFailover returns the latest failover in which the given node was the failed primary. The bool is true if the
// transactions lost in that failover are not counted yet, and can be counted from a probe of the node made at
// observedAt. That probe must show the data that the node had when it failed. So the probe must be newer than the
// failure, and the node must not have been rebuilt or been the primary again since.
func uncountedFailover(cluster model.ConsensusState, node string, observedAt time.Time) (state.RoleChange, bool) {
	i := slices.IndexFunc(cluster.Failovers, func(change state.RoleChange) bool { return change.From == node })
	if i < 0 || cluster.Primary == nil || cluster.Failovers[i].Failover.Missing.Compared {
		return state.RoleChange{}, false
	}
	failover := cluster.Failovers[i]
	failedAt := failover.Failover.LastAliveAt.Time

	latest := cluster.Primary.RoleChange
	demotedAgain := latest != nil && latest.From == node && latest.StartEpoch != failover.StartEpoch
	rebuilt := slices.ContainsFunc(cluster.History, func(r model.Record) bool {
		return r.Node == node && r.Kind().ReplacesData() && !r.NotAttempted &&
			r.Started.After(failedAt) && r.Started.Before(observedAt)
	})
	return failover, observedAt.After(failedAt) && cluster.Primary.Node != node && !demotedAgain && !rebuilt
}

// wasNeverAcknowledged reports whether clients never got an OK for the errant transactions that span describes. That is
// so if the transactions were still waiting for a semi-sync acknowledgement when this node failed as the primary. It
// returns false if the evidence cannot be read.
func (s *Sidecar) wasNeverAcknowledged(span state.WriteSpan, self state.Observation) bool {
	evidence, err := s.tailEvidence(self)
	if err != nil {
		s.opts.Logger.Warn("cannot tell whether clients saw the errant transactions succeed", "error", err)
		return false
	}
	return evidence.NeverAcknowledged(span)
}

// tailEvidence collects the evidence on whether clients got an OK for the tail of this former primary's binary log: the
// last transactions before it failed.
func (s *Sidecar) tailEvidence(self state.Observation) (state.TailEvidence, error) {
	skippedAcks, err := s.skippedAcks.Outstanding()
	if err != nil {
		return state.TailEvidence{}, err
	}

	cluster := s.raft.State()
	evidence := state.TailEvidence{
		Failovers:     cluster.Failovers,
		FailoverAfter: s.currentConfig().Policy.FailoverAfter,
		Self:          self,
		FencedAt:      s.leaseHolder.FencedAt(),
		UnprotectedAt: s.leaseHolder.UnprotectedAt(),
		SkippedAcks:   skippedAcks,
	}

	// The primary record also describes the latest failover, so add that one. A node that was down receives the record
	// some seconds before it receives cluster.Failovers.
	if record := cluster.Primary; record.LastFailover() != nil && record.RoleChange.From != record.Node {
		evidence.Failovers = slices.Concat([]state.RoleChange{*record.RoleChange}, cluster.Failovers)
	}
	return evidence, nil
}

// AckDataLoss records in Raft that the operator has taken note of every failover that lost data, or may have. It
// returns the failovers that were not acknowledged before.
func (s *member) AckDataLoss(ctx context.Context, by string) (admin.AckDataLossResponse, error) {
	var answer admin.AckDataLossResponse
	for _, change := range s.raft.State().Failovers {
		if !change.Failover.NeedsAck() {
			continue
		}
		if err := s.raft.AckDataLoss(ctx, change, by); err != nil {
			return answer, err
		}

		record := model.FailoverRecord(change)
		record.Failover.AckedBy = by
		answer.Failovers = append(answer.Failovers, record)
	}
	return answer, nil
}
