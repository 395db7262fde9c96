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

func (c correction) describes(change state.RoleChange) bool {
	return change.StartEpoch == c.StartEpoch && change.Failover.LastAliveAt.Equal(c.FailedAt.Time)
}

// saveCorrection saves a corrected count of a failover's missing transactions, unless one is already saved.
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

// correctedFailovers returns the failovers whose record lacks a saved correction, with that correction as their count.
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

// resendCorrections sends the saved corrections that the cluster's record lacks to the Raft leader again.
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
