package role

import (
	"context"
	"slices"
	"time"

	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Arbiter is the part in a failover of a node without mysqld. It implements [model.Voter]. It starts no failover, and
// only tells the coordinator what the primary's lease renewals have said. The exported fields are required.
//
// Unlike a replica, it does not probe a primary that has stopped renewing. Without an account it could not tell a
// fenced server from a writable one.
type Arbiter struct {
	Consensus  Consensus
	LeaseVoter *fence.LeaseVoter
	View       func() state.View

	history primaryHistory
}

// Run samples the primary's GTID set every second, until ctx is cancelled. A failover uses the samples to find out
// whether a replica lacks old transactions.
func (a *Arbiter) Run(ctx context.Context) error {
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		liveness, _ := a.LeaseVoter.Liveness()
		if record := a.Consensus.Primary(); record != nil {
			a.history.add(record.ServerUUID, liveness.Last, time.Now())
		}
	}
	return nil
}

// FailoverStatus returns what this arbiter has learnt from the primary's lease renewals: when the primary was last
// alive, and which GTIDs it had. It implements [model.Voter].
func (a *Arbiter) FailoverStatus(context.Context) (status model.FailoverStatus, err error) {
	status.Liveness, status.Epoch = a.LeaseVoter.Liveness()
	if record := a.Consensus.Primary(); record != nil {
		status.EarlierExecuted = a.history.oldGTIDsAtFailure(record, a.View())
	}
	return status, nil
}

// Reconcile waits until the arbiter's copy of the primary record is up to date. It has no server to change, so the
// duration is always 0. It implements [model.Voter].
func (a *Arbiter) Reconcile(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return 0, a.Consensus.ReadBarrier(ctx)
}

// isArbiter reports whether a node has no mysqld. For a member of the Raft cluster, the Raft state says so. For a node
// that has been removed from the cluster, the primary lease does. Gossip is used only while Raft is not running here.
// An unknown node counts as a data node, because it may have transactions that no other has.
func (r *Reconciler) isArbiter(name string) bool {
	cluster := r.opts.Consensus.State()
	switch {
	case len(cluster.Members) == 0:
		return r.opts.View().IsArbiter(name)
	case slices.Contains(cluster.Members, name):
		return slices.Contains(cluster.Arbiters, name)
	}
	lease := r.record().CurrentLease()
	return lease != nil && slices.Contains(lease.Arbiters, name)
}

func (r *Reconciler) arbitersAmong(members []string) (arbiters []string) {
	for _, name := range members {
		if r.isArbiter(name) {
			arbiters = append(arbiters, name)
		}
	}
	return arbiters
}

func (r *Reconciler) withoutArbiters(members []string) []string {
	return slices.DeleteFunc(slices.Clone(members), r.isArbiter)
}
