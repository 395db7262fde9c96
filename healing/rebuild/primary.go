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

// localRole is this node's role, and the primary that it is judged by. Between stop and
// verify the node has none: then awaitPrimary finds the primary.
func (r *Rebuild) localRole() state.RoleVerdict {
	return policy.LocalRoleOf(r.opts.Cluster.View(), r.request(), r.opts.Policy())
}

// writablePrimaries names the nodes that are the primary now, without the empty one that is to be
// provisioned, which may accept writes.
func (r *Rebuild) writablePrimaries(view state.View) []string {
	return slices.DeleteFunc(view.WritablePrimaries(r.opts.Policy().MaxReportAge), func(name string) bool { return name == r.opts.Node && r.journal.Provision })
}

// newPrimary is the node that is the primary in the place of the one that the rebuild
// began under; empty: none is, or that one is still, be it away.
func (r *Rebuild) newPrimary() string {
	view := r.opts.Cluster.View()
	now := r.writablePrimaries(view)
	if view.Primary != nil {
		now = []string{view.Primary.Node}
	}
	if r.journal.Primary == "" || len(now) == 0 || slices.Contains(now, r.journal.Primary) {
		return ""
	}
	return now[0]
}

// primaryChanged says so, nil where it is still the one that the rebuild began under.
func (r *Rebuild) primaryChanged() error {
	if now := r.newPrimary(); now != "" {
		return fmt.Errorf("%w: the primary is now %s (was %s)", errClusterChanged, now, r.journal.Primary)
	}
	return nil
}

// cancelOnPrimaryChange ends once there is another primary: what is copied or compared under one is
// of no use under the next. One that is merely away may come back.
func (r *Rebuild) cancelOnPrimaryChange(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, clusterPollInterval) == nil {
			if err := r.primaryChanged(); err != nil {
				cancel(outcomef(errCancelled, "%w", err))
			}
		}
	})
	return ctx, func() { cancel(nil); watch.Wait() }
}

// findPrimary asks the present primary.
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
	state, err := preflight.FetchPeerState(ctx, r.opts.Peers, others[0])
	if err == nil && !state.Observation.Writable() {
		err = fmt.Errorf("%s is not writable", others[0])
	}
	return state, err
}

// awaitPrimary asks the present primary; this node's own report says nothing while it is
// rebuilt. It is waited for, and the step's clock stands still: a cut of the network is no
// fault of the new server.
func (r *Rebuild) awaitPrimary(ctx context.Context) (model.PeerState, error) {
	r.deadline.pause()
	defer r.deadline.resume()
	defer r.setWaiting("", "")
	for {
		state, err := r.findPrimary(ctx)
		if err == nil {
			return state, nil
		}
		if obs := r.opts.Server.Observe(ctx); obs.Writable() {
			return state, fmt.Errorf("%w: %s is writable", errClusterChanged, r.opts.Node)
		}
		r.setWaiting("primary unavailable: "+err.Error(), "")
		if end := r.sleep(ctx, 500*time.Millisecond); end != nil {
			return state, fmt.Errorf("%w: find the current primary: %w", end, err)
		}
	}
}

// checkSamePrimary asks the primary that preflight found, from here: gossip hears of it by way of others,
// also where the way between the two is cut. The answer names another one, where the group has that.
func (r *Rebuild) checkSamePrimary(ctx context.Context) (model.PeerState, policy.CheckResult) {
	if r.newPrimary() != "" {
		ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
		defer cancel()
		if err := r.opts.Leases.ReadBarrier(ctx); err != nil { // this node may have just been started, and know an earlier one
			return model.PeerState{}, policy.CheckResultOf("", err)
		}
	}
	if err := r.primaryChanged(); err != nil {
		return model.PeerState{}, policy.CheckResultOf(err.Error(), nil)
	}
	primary, err := preflight.FetchPeerState(ctx, r.opts.Peers, r.journal.Primary)
	if err != nil {
		err = fmt.Errorf("the primary %s is unreachable from %s: %w", r.journal.Primary, r.opts.Node, err)
	} else if !primary.Observation.Writable() {
		err = fmt.Errorf("the primary %s is not writable", r.journal.Primary)
	}
	return primary, policy.CheckResultOf("", err)
}

// clusterPollInterval is how often a rebuild looks whether the others are there.
const clusterPollInterval = time.Second

// watchForPartition remembers when no majority of the sidecars answered, or no primary, until end is called.
// What fails then says nothing of the copy, nor of its donor.
func (r *Rebuild) watchForPartition() (end func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.processCtx))
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, clusterPollInterval) == nil {
			if !r.opts.Leases.State().Quorum || len(r.writablePrimaries(r.opts.Cluster.View())) == 0 {
				r.lastPartition.Store(new(time.Now()))
			}
		}
	})
	return func() { cancel(); watch.Wait() }
}

// recentlyPartitioned says that the cluster was out of reach a moment ago: reports are old
// for a while afterwards, and connections break only then.
func (r *Rebuild) recentlyPartitioned() bool {
	cut := r.lastPartition.Load()
	return cut != nil && time.Since(*cut) < policy.GuardRetryTimeout
}
