package losscount

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// The evidence for [state.Missing.SemiSyncSkipped] is gone once this node has rejoined, and Raft may not have stored the
// flag by then. So the node saves such a count, and sends it again whenever the cluster's record lacks it.

const correctionInterval = time.Minute

// correction is a count of missing transactions that shows that a failover, recorded as lossless, may have lost
// acknowledged writes.
type correction struct {
	StartEpoch uint64        `json:"epoch"`
	FailedAt   state.Stamp   `json:"failed"`
	Missing    state.Missing `json:"missing"`
}

// describes reports whether the correction entry belongs to the failover in change. A correction is a locally saved count
// of the transactions that a failover has lost.
func (entry correction) describes(change state.RoleChange) bool {
	return change.StartEpoch == entry.StartEpoch && change.Failover.LastAliveAt.Equal(entry.FailedAt.Time)
}

// saveCorrection saves a failover's count of lost transactions in the state directory, unless one is saved for that
// failover already. Callers use it if the count says that acknowledged writes may be among those transactions.
func (c *Counter) saveCorrection(change state.RoleChange, missing state.Missing) {
	statedir.Open[[]correction](c.Files, statedir.CorrectionsFile).Update(func(saved *[]correction) {
		if !slices.ContainsFunc(*saved, func(entry correction) bool { return entry.describes(change) }) {
			*saved = append(*saved, correction{StartEpoch: change.StartEpoch, FailedAt: change.Failover.LastAliveAt, Missing: missing})
		}
	})
}

// correctedFailovers returns the failovers for which this node has saved a correction that Raft lacks. A correction is
// a count of lost transactions, with a warning that acknowledged writes may be among them. The parameter recorded holds
// the failovers as Raft has them. The results are copies, in which the correction replaces Raft's count.
func (c *Counter) correctedFailovers(recorded []state.RoleChange) []state.RoleChange {
	var corrected []state.RoleChange
	for _, entry := range statedir.Open[[]correction](c.Files, statedir.CorrectionsFile).Get() {
		i := slices.IndexFunc(recorded, entry.describes)
		if i < 0 || !entry.Missing.Supersedes(recorded[i].Failover.Missing) {
			continue
		}

		change, failover := recorded[i], *recorded[i].Failover
		failover.Missing = entry.Missing
		failover.Missing.RevisedAt = state.StampOf(time.Now())
		change.Failover = &failover
		corrected = append(corrected, change)
	}
	return corrected
}

// resendCorrections sends locally saved corrections to the Raft leader again, if Raft lacks them. A correction is a
// count of a failover's lost transactions, with a warning that acknowledged writes may be among them.
func (c *Counter) resendCorrections(ctx context.Context, cluster *model.ConsensusState) {
	for _, change := range c.correctedFailovers(cluster.Failovers) {
		missing := change.Failover.Missing
		if err := c.Raft.RecordDataLoss(ctx, change, missing); err != nil {
			c.Logger.Warn("cannot record that a failover may have lost acknowledged writes",
				"leader", cluster.Leader, "transactions", missing.Transactions, "error", err)
		}
	}
}
