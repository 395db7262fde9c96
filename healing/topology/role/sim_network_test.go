package role

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// errLost is the result of a request that was lost, or whose reply was.
var errLost = errors.New("no answer")

// cutLink partitions two nodes from each other, but not from the rest.
func (w *world) cutLink(a, b *node, duration time.Duration) {
	if a != b {
		w.cutLinks[[2]*node{a, b}] = activeFor(duration)
		w.cutLinks[[2]*node{b, a}] = activeFor(duration)
	}
}

func (n *node) isLinkedTo(other *node) bool { return !n.w.cutLinks[[2]*node{n, other}].active() }

// fakeConsensus is one sidecar's access to the simulated Raft cluster.
type fakeConsensus struct{ *sidecar }

func (c fakeConsensus) Primary() (record *state.PrimaryRecord) {
	c.w.withLock(func() { record = c.knownRecord })
	return record
}

func (c fakeConsensus) State() (current model.ConsensusState) {
	c.w.withLock(func() {
		current = model.ConsensusState{
			Primary:   c.knownRecord,
			Lease:     c.w.rebuildLease,
			Pauses:    c.w.pauses,
			Members:   c.w.members(),
			Voters:    slices.DeleteFunc(c.w.members(), func(name string) bool { return c.w.nodeNamed(name).nonVoter }),
			Failovers: c.w.failoverHistory,
		}
		if c.w.arbiter != nil {
			current.Arbiters = []string{c.w.arbiter.name}
		}
	})
	return current
}

func (c fakeConsensus) ReadBarrier(context.Context) error {
	return c.step("confirms the record", func() error {
		if !c.hasQuorum() {
			return model.ErrNoQuorum
		}
		c.knownRecord = c.w.record
		return nil
	})
}

func (c fakeConsensus) UpdatePrimary(_ context.Context, expectedEpoch uint64, next state.PrimaryRecord) error {
	c.w.withLock(func() {
		if c.w.beforeProposal != nil && c.w.record.Epoch == expectedEpoch {
			c.w.beforeProposal(c.w.record, &next)
		}
	})

	stepName := fmt.Sprint("proposes ", next.Node, " ", next.Stage())
	if managed := next.SemiSync; managed != nil {
		stepName += fmt.Sprintf(" %v of %d, waiting for %d, guaranteed %d",
			managed.Active(), len(managed.Acknowledgers), managed.WaitFor, managed.Guaranteed)
	}

	return c.step(stepName, func() error {
		if !c.hasQuorum() {
			return model.ErrNoQuorum
		}
		c.knownRecord = c.w.record
		if c.knownRecord.Epoch != expectedEpoch {
			return model.ErrStateChanged
		}

		next.Epoch = expectedEpoch + 1
		next.Since = c.knownRecord.Since
		if next.Node != c.knownRecord.Node {
			next.Since = state.StampOf(time.Now())
		}
		if c.knownRecord.Stage() == state.StageLeaseExpiring && next.Node != c.knownRecord.Node {
			c.w.failovers++
		}
		c.w.countRecordChange(&next)
		c.w.record = &next
		c.knownRecord = &next
		return nil
	})
}

func (fakeConsensus) YieldLeadership(context.Context) error { return nil }

// fakePeers is one sidecar's access to the other sidecars.
type fakePeers struct{ *sidecar }

func (p fakePeers) Peer(node string) model.Peer { return fakePeer{p.sidecar, p.w.nodeNamed(node)} }

func (p fakePeers) State(ctx context.Context, node string) (model.PeerState, error) {
	peer := fakePeer{p.sidecar, p.w.nodeNamed(node)}
	return callDataNode(peer, "its state", func(r *Reconciler) (model.PeerState, error) { return r.opts.Self(ctx), nil })
}

// fakePeer sends one sidecar's requests to the sidecar of another node.
type fakePeer struct {
	from *sidecar
	to   *node
}

// callSidecar runs handle on the peer's sidecar. The request and the reply are one step each, so either can be lost.
// The reply is also lost if the peer's sidecar has restarted in between.
func callSidecar[T any](p fakePeer, subject string, handle func(*sidecar) (T, error)) (T, error) {
	var zero T
	var target *sidecar
	deliver := func() error {
		connected := p.from.sidecarReachable() && p.to.sidecarReachable() && p.from.isLinkedTo(p.to)
		restarted := target != nil && target != p.to.sidecar
		if !connected || restarted {
			return errLost
		}
		target = p.to.sidecar
		return nil
	}

	if err := p.from.step("asks "+p.to.name+" for "+subject, deliver); err != nil {
		return zero, err
	}
	reply, handleErr := handle(target)
	if err := p.from.step("receives the reply of "+p.to.name, deliver); err != nil {
		return zero, err
	}
	return reply, handleErr
}

// callDataNode is callSidecar for requests that need a mysqld. Sending one to the arbiter fails the test.
func callDataNode[T any](p fakePeer, subject string, handle func(*Reconciler) (T, error)) (reply T, err error) {
	if p.to == p.to.w.arbiter {
		p.to.w.withLock(func() { p.to.w.fail("%s asks the arbiter for %s", p.from.name, subject) })
		return reply, errLost
	}
	return callSidecar(p, subject, func(target *sidecar) (T, error) { return handle(target.reconciler) })
}

func (p fakePeer) Switchover(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	return callDataNode(p, "a failover", func(r *Reconciler) (model.SwitchoverResult, error) {
		return r.Switchover(ctx, req)
	})
}

func (p fakePeer) SwitchoverStatus(ctx context.Context, next string) (model.SwitchoverStatus, error) {
	return callDataNode(p, "its switchover status", func(r *Reconciler) (model.SwitchoverStatus, error) {
		return r.SwitchoverStatus(ctx, next)
	})
}

func (p fakePeer) WaitForPosition(ctx context.Context, position string, timeout time.Duration) error {
	_, err := callDataNode(p, "a position", func(r *Reconciler) (bool, error) {
		return true, r.WaitForPosition(ctx, position, timeout)
	})
	return err
}

func (p fakePeer) Reconcile(ctx context.Context) (time.Duration, error) {
	return callSidecar(p, "a reconciliation", func(target *sidecar) (time.Duration, error) {
		return target.voter.Reconcile(ctx)
	})
}

func (p fakePeer) FailoverStatus(ctx context.Context) (model.FailoverStatus, error) {
	return callSidecar(p, "its failover status", func(target *sidecar) (model.FailoverStatus, error) {
		return target.voter.FailoverStatus(ctx)
	})
}

func (p fakePeer) CatchUpFrom(ctx context.Context, epoch uint64, source string) error {
	_, err := callDataNode(p, "a catch-up", func(r *Reconciler) (bool, error) {
		return true, r.CatchUpFrom(ctx, epoch, source)
	})
	return err
}
