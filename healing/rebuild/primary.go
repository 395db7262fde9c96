package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// clusterPollInterval is how often a rebuild checks the primary, the donor and the quorum.
const clusterPollInterval = time.Second

// localRole returns this node's replication role and the name of its primary. Do not use it during the swap, from
// stopping mysqld until the new server is verified: the node has no role then. Use awaitPrimary to find the primary
// instead.
func (r *Rebuild) localRole() state.RoleVerdict {
	return policy.LocalRoleOf(r.opts.Cluster.View(), r.request(), r.opts.Policy())
}

// writablePrimaries lists the nodes that currently act as primary. It omits this node if that is an empty server that
// is getting its first clone (--provision), because an empty server may be writable.
func (r *Rebuild) writablePrimaries(view state.View) []string {
	if view.RestoredPrimaryWaits(r.opts.Policy().MaxReportAge) {
		return []string{view.Primary.Node}
	}
	return slices.DeleteFunc(view.WritablePrimaries(r.opts.Policy().MaxReportAge), func(name string) bool {
		return name == r.opts.Node && r.journal.Provision
	})
}

// newPrimary returns the node that is now the primary in place of the one that the journal records, or "" if there is
// no such node. A primary that is merely down has not been replaced.
func (r *Rebuild) newPrimary() string { return r.successorOf(r.journal.Primary) }

// successorOf returns the node that has replaced formerPrimary as the primary. It returns "" if formerPrimary still has
// that role, or if no node has it.
func (r *Rebuild) successorOf(formerPrimary string) string {
	view := r.opts.Cluster.View()
	primaries := r.writablePrimaries(view)
	if view.Primary != nil {
		primaries = []string{view.Primary.Node}
	}
	if formerPrimary == "" || len(primaries) == 0 || slices.Contains(primaries, formerPrimary) {
		return ""
	}
	return primaries[0]
}

// checkPrimaryUnchanged returns errClusterChanged if another node has replaced the primary that the journal records.
func (r *Rebuild) checkPrimaryUnchanged() error {
	if current := r.newPrimary(); current != "" {
		return primaryChangedError(current, r.journal.Primary)
	}
	return nil
}

func primaryChangedError(current, former string) error {
	return fmt.Errorf("%w: the primary is now %s (was %s)", errClusterChanged, current, former)
}

// cancelOnPrimaryChange returns a child of ctx that is cancelled when another node becomes the primary, which
// invalidates a repair or comparison. It is not cancelled if the primary is only down, because it may return.
func (r *Rebuild) cancelOnPrimaryChange(ctx context.Context) (_ context.Context, stop func()) {
	return cancelOnError(ctx, r.checkPrimaryUnchanged)
}

// cancelOnError polls check, and returns a child of ctx that is cancelled with its first error.
func cancelOnError(ctx context.Context, check func() error) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for retry.Wait(ctx, clusterPollInterval) == nil {
			if err := check(); err != nil {
				cancel(outcomef(errCancelled, "%w", err))
			}
		}
	})
	return ctx, func() {
		cancel(nil)
		watcher.Wait()
	}
}

// findPrimary fetches the state of the current primary. It fails unless exactly one other node is writable.
func (r *Rebuild) findPrimary(ctx context.Context) (model.PeerState, error) {
	view := r.opts.Cluster.View()
	others := slices.DeleteFunc(r.writablePrimaries(view), func(name string) bool { return name == r.opts.Node })
	switch {
	case len(others) > 1:
		return model.PeerState{}, fmt.Errorf("%s and %s are both writable", others[0], others[1])
	case len(others) == 0 && view.Primary != nil:
		return model.PeerState{}, fmt.Errorf("%s is unreachable or read-only", view.Primary.Node)
	case len(others) == 0:
		return model.PeerState{}, errors.New("no node reports itself writable")
	}

	primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, others[0])
	if err == nil && !view.Primary.AcceptsReplicas(&primary.Observation) {
		err = fmt.Errorf("%s is not writable", others[0])
	}
	return primary, err
}

// awaitPrimary waits until exactly one other node is writable, and returns that node's state. It fails if this node is
// writable instead, or if ctx ends. It relies on the other nodes, because this node's own report cannot name the
// primary during a rebuild. The step's deadline is paused meanwhile, because a network partition is not the new
// server's fault.
func (r *Rebuild) awaitPrimary(ctx context.Context) (model.PeerState, error) {
	r.deadline.pause()
	defer r.deadline.resume()
	defer r.setWaiting("", "")
	for {
		primary, err := r.findPrimary(ctx)
		if err == nil {
			return primary, nil
		}
		if obs := r.opts.Server.Observe(ctx); obs.Writable() {
			return primary, fmt.Errorf("%w: %s is writable", errClusterChanged, r.opts.Node)
		}
		r.setWaiting("primary unavailable: "+err.Error(), "")
		if cause := r.sleep(ctx, 500*time.Millisecond); cause != nil {
			return primary, fmt.Errorf("%w: find the current primary: %w", cause, err)
		}
	}
}

// checkSamePrimary checks that the primary in the journal is still the primary, and returns its state. The result is
// inconclusive if that node is unreachable or read-only, or during a role change. It contacts the primary directly:
// gossip is relayed by other nodes, and would hide a partition between this node and the primary.
func (r *Rebuild) checkSamePrimary(ctx context.Context) (model.PeerState, policy.CheckResult) {
	if r.newPrimary() != "" {
		ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
		defer cancel()
		if err := r.opts.Leases.ReadBarrier(ctx); err != nil { // after a restart, the local Raft state may be stale
			return model.PeerState{}, policy.CheckResultOf("", err)
		}
	}
	if successor := r.newPrimary(); successor != "" {
		err := primaryChangedError(successor, r.journal.Primary)
		if r.canContinueWith(successor) { // inconclusive until adoptNewPrimary has recorded the new primary
			return model.PeerState{}, policy.CheckResultOf("", err)
		}
		return model.PeerState{}, policy.CheckResultOf(err.Error(), nil)
	}
	if err := r.roleChangeInProgress(); err != nil && !r.committed {
		return model.PeerState{}, policy.CheckResultOf("", err)
	}

	primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, r.journal.Primary)
	if err != nil {
		err = fmt.Errorf("the primary %s is unreachable from %s: %w", r.journal.Primary, r.opts.Node, err)
	} else if !r.opts.Cluster.View().Primary.AcceptsReplicas(&primary.Observation) {
		err = fmt.Errorf("the primary %s is not writable", r.journal.Primary)
	}
	return primary, policy.CheckResultOf("", err)
}

// watchForPartition starts a goroutine that records in r.lastPartition when the quorum or the primary was last
// unreachable, until stop is called. A failure at such a time says nothing about the clone or its donor.
func (r *Rebuild) watchForPartition() (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.processCtx))
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for retry.Wait(ctx, clusterPollInterval) == nil {
			if !r.opts.Leases.State().Quorum || len(r.writablePrimaries(r.opts.Cluster.View())) == 0 {
				r.lastPartition.Store(new(time.Now()))
			}
		}
	})
	return func() {
		cancel()
		watcher.Wait()
	}
}

// recentlyPartitioned reports whether the cluster was unreachable a moment ago. The effects of a partition outlast
// it: reports stay stale for a while, and connections may break only afterwards.
func (r *Rebuild) recentlyPartitioned() bool {
	last := r.lastPartition.Load()
	return last != nil && time.Since(*last) < policy.GuardRetryTimeout
}
