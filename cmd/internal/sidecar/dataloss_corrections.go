package sidecar

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// A Raft leader of an older release drops [state.Missing.SemiSyncSkipped] from a count of lost transactions. The
// evidence for that flag is gone once this node has rejoined. So the node saves such a count, and sends it again
// whenever the cluster's record lacks it.

const correctionInterval = time.Minute

// correction is a count of missing transactions that shows that a failover, recorded as lossless, may have lost
// acknowledged writes.
type correction struct {
	StartEpoch uint64        `json:"epoch"`
	FailedAt   state.Stamp   `json:"failed"`
	Missing    state.Missing `json:"missing"`
}

// describes reports whether c belongs to the given failover.
func (c correction) describes(change state.RoleChange) bool {
	return change.StartEpoch == c.StartEpoch && change.Failover.LastAliveAt.Equal(c.FailedAt.Time)
}

// saveCorrection saves in state_dir the count of the transactions that a failover lost, if no count is saved for that
// failover yet. It is for counts that show that the failover may have lost acknowledged writes. A Raft leader of an
// older release drops that fact, so resendCorrections may have to send the count again.
func (s *Sidecar) saveCorrection(change state.RoleChange, missing state.Missing) {
	saved := loadState[[]correction](s, correctionsFile)
	if slices.ContainsFunc(saved, func(c correction) bool { return c.describes(change) }) {
		return
	}
	s.saveState(correctionsFile, append(saved, correction{
		StartEpoch: change.StartEpoch,
		FailedAt:   change.Failover.LastAliveAt,
		Missing:    missing,
	}))
}

// correctedFailovers returns copies of those failovers in recorded for which this node has saved a correction that Raft
// lacks. A correction is a count of lost transactions that shows that acknowledged writes may be among them. In each
// copy, the correction replaces the recorded count.
func (s *Sidecar) correctedFailovers(recorded []state.RoleChange) []state.RoleChange {
	var corrected []state.RoleChange
	for _, c := range loadState[[]correction](s, correctionsFile) {
		i := slices.IndexFunc(recorded, c.describes)
		if i < 0 || !c.Missing.Supersedes(recorded[i].Failover.Missing) {
			continue
		}

		change, failover := recorded[i], *recorded[i].Failover
		failover.Missing = c.Missing
		failover.Missing.RevisedAt = state.StampOf(time.Now())
		change.Failover = &failover
		corrected = append(corrected, change)
	}
	return corrected
}

// resendCorrections sends the Raft leader those saved counts of a failover's lost transactions that Raft does not have
// in full. They show that acknowledged writes may have been lost, a fact that a leader of an older release drops.
func (s *Sidecar) resendCorrections(ctx context.Context) {
	cluster := s.raft.State()
	for _, change := range s.correctedFailovers(cluster.Failovers) {
		missing := change.Failover.Missing
		if err := s.raft.RecordDataLoss(ctx, change, missing); err != nil {
			s.opts.Logger.Warn("cannot record that a failover may have lost acknowledged writes; upgrade resilver on the Raft leader if it is older",
				"leader", cluster.Leader, "transactions", missing.Transactions, "error", err)
		}
	}
}
