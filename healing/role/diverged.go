package role

import (
	"context"

	"resilver/watchdog/state"
)

// noteDivergence remembers that this replica is ahead of a primary that takes writes, for as long as it
// does not receive again. Once that primary is dead, the replica would look like the most advanced one,
// although it lacks everything that was written since it was refused.
//
// The primary is asked directly. One that has just lost transactions in a crash refuses its replicas,
// too, but is read-only, which gossip may not show yet. Those replicas are right, and must be promoted.
func (k *Keeper) noteDivergence(ctx context.Context, obs *state.Observation) {
	n, r, src := k.note, k.record(), obs.Source()
	switch {
	case !obs.Reachable:
	case src == nil || src.Receiver.Running == state.ThreadRunning:
		n.Diverged = false
	case !n.Diverged && r != nil && state.Shown(*obs).Has(state.Ahead) && k.o.View().Nodes[r.Node].Writable:
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		defer cancel()
		answer, err := k.o.Peers.State(ctx, r.Node)
		if primary := answer.Observation; err == nil && primary.Writable() && primary.ServerUUID == src.UUID {
			n.Diverged = true
		}
	}
	k.keep(n)
}
