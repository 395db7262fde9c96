package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// ownRole is this node's role, and the primary that it is judged by. Between stop and
// verify the node has none: then presentPrimary finds the primary.
func (r *Rebuild) ownRole() state.RoleVerdict {
	return watchdog.OwnRoleOf(r.o.Cluster.View(), r.wish(), r.o.Policy())
}

// leaders names the nodes that are the primary now, without the empty one that is to be
// provisioned, which may accept writes.
func (r *Rebuild) leaders(view state.View) []string {
	return slices.DeleteFunc(view.Leaders(r.o.Policy().Fresh), func(name string) bool { return name == r.o.Node && r.j.Provision })
}

// knownPrimary is the node that is the primary, or was the last one to be it.
func (r *Rebuild) knownPrimary(view state.View) string {
	if view.Primary != nil {
		return view.Primary.Node
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.j.Primary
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
		return r.changedTo(now)
	}
	return nil
}

func (r *Rebuild) changedTo(primary string) error {
	return fmt.Errorf("%w: the primary is %s, it was %s", errChanged, primary, r.j.Primary)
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
func (r *Rebuild) findPrimary(ctx context.Context) (watchdog.PeerState, error) {
	view := r.o.Cluster.View()
	others := slices.DeleteFunc(r.leaders(view), func(name string) bool { return name == r.o.Node })
	switch {
	case len(others) > 1:
		return watchdog.PeerState{}, fmt.Errorf("%s and %s are both writable", others[0], others[1])
	case len(others) == 0 && view.Primary != nil:
		return watchdog.PeerState{}, fmt.Errorf("%s does not answer, or is not writable", view.Primary.Node)
	case len(others) == 0:
		return watchdog.PeerState{}, errors.New("no node reports itself writable")
	}
	state, err := survey.AskState(ctx, r.o.Peers, others[0])
	if err == nil && !state.Observation.Writable() {
		err = fmt.Errorf("%s is not writable", others[0])
	}
	return state, err
}

// presentPrimary asks the present primary; this node's own report says nothing while it is
// rebuilt. It is waited for, and the step's clock stands still: a cut of the network is no
// fault of the new server.
func (r *Rebuild) presentPrimary(ctx context.Context) (watchdog.PeerState, error) {
	r.clock.pause()
	defer r.clock.resume()
	defer r.waitFor("", "")
	for {
		state, err := r.findPrimary(ctx)
		if err == nil {
			return state, nil
		}
		if obs := r.o.Server.Observe(ctx); obs.Writable() {
			return state, fmt.Errorf("%w: this node is writable", errChanged)
		}
		r.waitFor("the primary: "+err.Error(), "")
		if end := r.pause(ctx, 500*time.Millisecond); end != nil {
			return state, fmt.Errorf("%w: find the present primary: %w", end, err)
		}
	}
}

// samePrimary asks until there is an answer: no answer is no yes. The view must still show
// this node below the primary that preflight saw, and that primary's own sidecar must find
// it writable.
func (r *Rebuild) samePrimary(ctx context.Context) error {
	return retry.Until(ctx, guardPatience, 500*time.Millisecond, func() (bool, error) {
		err := r.belowPrimary()
		if err == nil {
			var state watchdog.PeerState
			if state, err = r.askThere(ctx); err == nil && !state.Observation.Writable() {
				err = fmt.Errorf("the primary %s is not writable", r.j.Primary)
			}
		}
		return err == nil || errors.Is(err, errChanged), err
	})
}

// belowPrimary: the view must still show this node as a replica that no node follows, or as
// the empty server that it was, and the same primary.
func (r *Rebuild) belowPrimary() error {
	s, empty := r.ownRole(), r.mode().empty
	switch {
	case !empty && s.Role == state.RolePrimary:
		return fmt.Errorf("%w: this node is the primary: %s", errChanged, s.Why)
	case !empty && s.Role != state.RoleReplica:
		return fmt.Errorf("its role is unknown: %s", s.Why)
	case !empty && len(state.Followers(r.o.Cluster.View(), r.o.Node)) > 0 && !r.overridden("no-replicas-attached"):
		return fmt.Errorf("%w: other nodes are configured to follow this one", errChanged)
	case s.Primary == "":
		return fmt.Errorf("what it is to follow is not known: %s", s.Why)
	case s.Primary != r.j.Primary:
		return r.changedTo(s.Primary)
	}
	return nil
}
