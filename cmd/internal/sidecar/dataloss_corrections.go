package sidecar

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// A Raft leader of an older release drops [state.Missing.SemiSyncSkipped]. The evidence is gone once this node has
// rejoined, so it saves such a count, and sends it again whenever the cluster's record lacks it.

const correctionInterval = time.Minute

// correction is a count that overturns the verdict that a failover was lossless.
type correction struct {
	StartEpoch uint64        `json:"epoch"`
	FailedAt   state.Stamp   `json:"failed"`
	Missing    state.Missing `json:"missing"`
}

func (c correction) describes(change state.RoleChange) bool {
	return change.StartEpoch == c.StartEpoch && change.Failover.LastAliveAt.Equal(c.FailedAt.Time)
}

func (s *Sidecar) saveCorrection(change state.RoleChange, missing state.Missing) {
	saved := loadState[[]correction](s, correctionsFile)
	if slices.ContainsFunc(saved, func(c correction) bool { return c.describes(change) }) {
		return
	}
	s.saveState(correctionsFile, append(saved, correction{StartEpoch: change.StartEpoch, FailedAt: change.Failover.LastAliveAt, Missing: missing}))
}

func (s *Sidecar) resendCorrections(ctx context.Context) {
	cluster := s.leases.State()
	for _, c := range loadState[[]correction](s, correctionsFile) {
		i := slices.IndexFunc(cluster.Failovers, c.describes)
		if i < 0 || !c.Missing.Supersedes(cluster.Failovers[i].Failover.Missing) {
			continue
		}

		c.Missing.RevisedAt = state.StampOf(time.Now())
		if err := s.leases.RecordDataLoss(ctx, cluster.Failovers[i], c.Missing); err != nil {
			s.o.Logger.Warn("cannot record that a failover may have lost acknowledged writes; upgrade resilver on the Raft leader if it is older",
				"leader", cluster.Leader, "transactions", c.Missing.Transactions, "error", err)
		}
	}
}
