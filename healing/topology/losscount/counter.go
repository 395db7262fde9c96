// Package losscount counts, on a former primary, the transactions that its failover has left behind, and tells whether
// clients saw them succeed. It changes no server.
package losscount

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// Raft stores the counts; see consensus.Node.
type Raft interface {
	State() model.ConsensusState
	RecordDataLoss(ctx context.Context, failover state.RoleChange, missing state.Missing) error
}

// Counter counts lost transactions. All exported fields are required.
type Counter struct {
	Node          string
	Server        *mysql.Server
	Raft          Raft
	Crashes       *mysqld.CrashDetector
	LeaseHolder   *fence.LeaseHolder
	SkippedAcks   *fence.SkippedAcks
	FailoverAfter func() time.Duration // policy.failover_after
	Files         *statedir.Dir
	Logger        *slog.Logger

	demoted  atomic.Pointer[demotedServer]
	resentAt time.Time // belongs to Poll
}

// demotedServer is an observation of the server, with the crash detector's verdict at that time.
type demotedServer struct {
	state.Observation
	epoch  uint64 // of the primary record that the sidecar knew then
	intact bool   // no crash can have removed transactions from it
}

// Observe stores the probe if the server is read-only and has no source, as a former primary is before it rejoins.
// It forgets the stored observation once the server is writable. recordDataLoss counts lost transactions from the
// stored observation. The live server may no longer show them: a former primary can rejoin, and roll back its last
// transactions, before it learns from Raft that the failover has finished.
func (c *Counter) Observe(r *pass.Result) {
	switch obs := r.Local; {
	case r.Rebuild.ChangesServer():
	case obs.Writable():
		c.demoted.Store(nil)
	case obs.Reachable && len(obs.Sources) == 0:
		crash, crashed := c.Crashes.Crash()
		unverified := crashed && !crash.Verified
		demoted := &demotedServer{Observation: obs, intact: c.Crashes.Intact() && !unverified}
		if record := r.View.Primary; record != nil {
			demoted.epoch = record.Epoch
		}
		c.demoted.Store(demoted)
	}
}

// Poll counts the transactions that were lost when this node failed as the primary, and records the count in Raft. It
// also periodically resends saved counts that Raft has not stored completely.
func (c *Counter) Poll(ctx context.Context, r *pass.Result) {
	if time.Since(c.resentAt) >= correctionInterval {
		c.resentAt = time.Now()
		c.resendCorrections(ctx, &r.Cluster)
	}
	if err := c.recordDataLoss(ctx, r.Cluster); err != nil {
		c.Logger.Debug("cannot count the transactions that a failover left behind", "error", err)
	}
}

// recordDataLoss counts the transactions that this former primary had and the new primary lacks, and records the count
// in Raft. It does nothing unless this node was the failed primary of a failover whose lost transactions are not
// counted yet.
func (c *Counter) recordDataLoss(ctx context.Context, cluster model.ConsensusState) error {
	demoted := c.demoted.Load()
	if demoted == nil {
		return nil
	}
	failover, ok := uncountedFailover(cluster, c.Node, demoted)
	if !ok {
		return nil
	}

	missing, ok := failover.CountMissing(demoted.Observation, demoted.intact)
	if !ok {
		return nil
	}

	// With init_rpl_role=SLAVE, MariaDB's crash recovery drops the last transactions from the binary log.
	role, err := c.Server.InitRplRole(ctx)
	if err != nil {
		return err
	}
	missing.Exact = missing.Exact && role != "SLAVE"

	evidence, err := c.tailEvidence(demoted.Observation)
	if err != nil {
		return err
	}
	// A failover that was judged lossless may have lost acknowledged writes after all, if commits skipped semi-sync.
	missing.SemiSyncSkipped = evidence.Refutes(failover.Failover, missing)

	if failover.Failover.RevisedBy(missing) {
		missing.RevisedAt = state.StampOf(time.Now())
	}
	if missing.SemiSyncSkipped {
		c.saveCorrection(failover, missing)
	}
	return c.Raft.RecordDataLoss(ctx, failover, missing)
}

// uncountedFailover returns the latest failover in which the given node was the failed primary. The bool is true if the
// transactions lost in that failover are not counted yet, and can be counted from the probe in demoted.
// That probe must show the data that the node had when it failed. So the probe must be newer than the
// failure, and the node must not have been rebuilt or been the primary again since.
func uncountedFailover(cluster model.ConsensusState, node string, demoted *demotedServer) (state.RoleChange, bool) {
	i := slices.IndexFunc(cluster.Failovers, func(change state.RoleChange) bool { return change.From == node })
	if i < 0 || cluster.Primary == nil || cluster.Failovers[i].Failover.Missing.Compared {
		return state.RoleChange{}, false
	}
	failover := cluster.Failovers[i]
	failedAt := failover.Failover.LastAliveAt.Time

	latest := cluster.Primary.RoleChange
	demotedAgain := latest != nil && latest.From == node && latest.StartEpoch != failover.StartEpoch
	datedLater := demoted.At.After(failover.Failover.LastAliveByOldClock()) // the epoch shows it if this clock was set back
	rebuilt := slices.ContainsFunc(cluster.History, func(r model.Record) bool {
		return r.Node == node && r.Kind().ReplacesData() && !r.NotAttempted &&
			r.Started.After(failedAt) && (!datedLater || r.Started.Before(demoted.At))
	})
	isLater := datedLater || demoted.epoch > failover.StartEpoch
	return failover, isLater && cluster.Primary.Node != node && !demotedAgain && !rebuilt
}

// NeverAcknowledged reports whether clients never got an OK for the errant transactions that span describes. That is
// so if the transactions were still waiting for a semi-sync acknowledgement when this node failed as the primary. It
// returns false if the evidence cannot be read.
func (c *Counter) NeverAcknowledged(span state.WriteSpan, self state.Observation) bool {
	evidence, err := c.tailEvidence(self)
	if err != nil {
		c.Logger.Warn("cannot tell whether clients saw the errant transactions succeed", "error", err)
		return false
	}
	return evidence.NeverAcknowledged(span)
}

// tailEvidence collects the evidence on whether clients got an OK for the tail of this former primary's binary log: the
// last transactions before it failed.
func (c *Counter) tailEvidence(self state.Observation) (state.TailEvidence, error) {
	skippedAcks, err := c.SkippedAcks.Outstanding()
	if err != nil {
		return state.TailEvidence{}, err
	}

	cluster := c.Raft.State()
	evidence := state.TailEvidence{
		Failovers:     cluster.Failovers,
		FailoverAfter: c.FailoverAfter(),
		Self:          self,
		FencedAt:      c.LeaseHolder.FencedAt(),
		UnprotectedAt: c.LeaseHolder.UnprotectedAt(),
		LeaseEnd:      c.LeaseHolder.LeaseEnd(),
		SkippedAcks:   skippedAcks,
	}

	// The primary record also describes the latest failover, so add that one. A node that was down receives the record
	// some seconds before it receives cluster.Failovers.
	if record := cluster.Primary; record.LastFailover() != nil && record.RoleChange.From != record.Node {
		evidence.Failovers = slices.Concat([]state.RoleChange{*record.RoleChange}, cluster.Failovers)
	}
	return evidence, nil
}
