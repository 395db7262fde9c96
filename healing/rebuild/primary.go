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

// ownRole is this node's role, and the primary that it is judged by. Between stop and
// verify the node has none: then presentPrimary finds the primary.
func (r *Rebuild) ownRole() state.RoleVerdict {
	return policy.LocalRoleOf(r.o.Cluster.View(), r.wish(), r.o.Policy())
}

// leaders names the nodes that are the primary now, without the empty one that is to be
// provisioned, which may accept writes.
func (r *Rebuild) leaders(view state.View) []string {
	return slices.DeleteFunc(view.WritablePrimaries(r.o.Policy().MaxReportAge), func(name string) bool { return name == r.o.Node && r.j.Provision })
}

// newPrimary is the node that is the primary in the place of the one that the rebuild
// began under; empty: none is, or that one is still, be it away.
func (r *Rebuild) newPrimary() string {
	view := r.o.Cluster.View()
	now := r.leaders(view)
	if view.Primary != nil {
		now = []string{view.Primary.Node}
	}
	if r.j.Primary == "" || len(now) == 0 || slices.Contains(now, r.j.Primary) {
		return ""
	}
	return now[0]
}

// primaryChanged says so, nil where it is still the one that the rebuild began under.
func (r *Rebuild) primaryChanged() error {
	if now := r.newPrimary(); now != "" {
		return fmt.Errorf("%w: the primary is now %s (was %s)", errChanged, now, r.j.Primary)
	}
	return nil
}

// underPrimary ends once there is another primary: what is copied or compared under one is
// of no use under the next. One that is merely away may come back.
func (r *Rebuild) underPrimary(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, lookPace) == nil {
			if err := r.primaryChanged(); err != nil {
				cancel(endf(errCancelled, "%w", err))
			}
		}
	})
	return ctx, func() { cancel(nil); watch.Wait() }
}

// findPrimary asks the present primary.
func (r *Rebuild) findPrimary(ctx context.Context) (model.PeerState, error) {
	view := r.o.Cluster.View()
	others := slices.DeleteFunc(r.leaders(view), func(name string) bool { return name == r.o.Node })
	switch {
	case len(others) > 1:
		return model.PeerState{}, fmt.Errorf("%s and %s are both writable", others[0], others[1])
	case len(others) == 0 && view.Primary != nil:
		return model.PeerState{}, fmt.Errorf("%s is unreachable or read-only", view.Primary.Node)
	case len(others) == 0:
		return model.PeerState{}, errors.New("no node reports itself writable")
	}
	state, err := preflight.FetchPeerState(ctx, r.o.Peers, others[0])
	if err == nil && !state.Observation.Writable() {
		err = fmt.Errorf("%s is not writable", others[0])
	}
	return state, err
}

// presentPrimary asks the present primary; this node's own report says nothing while it is
// rebuilt. It is waited for, and the step's clock stands still: a cut of the network is no
// fault of the new server.
func (r *Rebuild) presentPrimary(ctx context.Context) (model.PeerState, error) {
	r.clock.pause()
	defer r.clock.resume()
	defer r.waitFor("", "")
	for {
		state, err := r.findPrimary(ctx)
		if err == nil {
			return state, nil
		}
		if obs := r.o.Server.Observe(ctx); obs.Writable() {
			return state, fmt.Errorf("%w: %s is writable", errChanged, r.o.Node)
		}
		r.waitFor("primary unavailable: "+err.Error(), "")
		if end := r.pause(ctx, 500*time.Millisecond); end != nil {
			return state, fmt.Errorf("%w: find the current primary: %w", end, err)
		}
	}
}

// samePrimary asks the primary that preflight found, from here: gossip hears of it by way of others,
// also where the way between the two is cut. The answer names another one, where the group has that.
func (r *Rebuild) samePrimary(ctx context.Context) (model.PeerState, policy.CheckResult) {
	if r.newPrimary() != "" {
		ctx, cancel := context.WithTimeout(ctx, preflight.PeerTimeout)
		defer cancel()
		if err := r.o.Leases.ReadBarrier(ctx); err != nil { // this node may have just been started, and know an earlier one
			return model.PeerState{}, policy.CheckResultOf("", err)
		}
	}
	if err := r.primaryChanged(); err != nil {
		return model.PeerState{}, policy.CheckResultOf(err.Error(), nil)
	}
	primary, err := preflight.FetchPeerState(ctx, r.o.Peers, r.j.Primary)
	if err != nil {
		err = fmt.Errorf("the primary %s is unreachable from %s: %w", r.j.Primary, r.o.Node, err)
	} else if !primary.Observation.Writable() {
		err = fmt.Errorf("the primary %s is not writable", r.j.Primary)
	}
	return primary, policy.CheckResultOf("", err)
}

// lookPace is how often a rebuild looks whether the others are there.
const lookPace = time.Second

// lookOut remembers when no majority of the sidecars answered, or no primary, until end is called.
// What fails then says nothing of the copy, nor of its donor.
func (r *Rebuild) lookOut() (end func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.life))
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, lookPace) == nil {
			if !r.o.Leases.State().Quorum || len(r.leaders(r.o.Cluster.View())) == 0 {
				r.cut.Store(new(time.Now()))
			}
		}
	})
	return func() { cancel(); watch.Wait() }
}

// cutLately says that the cluster was out of reach a moment ago: reports are old
// for a while afterwards, and connections break only then.
func (r *Rebuild) cutLately() bool {
	cut := r.cut.Load()
	return cut != nil && time.Since(*cut) < policy.GuardRetryTimeout
}
