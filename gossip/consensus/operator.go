package consensus

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"resilver/watchdog/model"
)

// Pause pauses healing on pause.Node, or on the whole cluster if that is empty, and waits until the pause is committed.
// The legacy log format allows only one pause per node, so in that format the new pause is merged with the existing
// one.
func (n *Node) Pause(ctx context.Context, pause model.Pause) error {
	if !n.migrated.Load() {
		pause = mergeLegacyPause(pause, n.State().Pauses)
	}

	cmd := command{Op: opPause, Pause: &pause}
	if !pause.Until.IsZero() {
		cmd.TTL = pause.Until.Sub(n.opts.wallClock())
	}
	return n.submitAndWait(ctx, "pause", cmd)
}

// pause adds a pause of healing, and drops the expired ones. Repeating a pause can extend it, but never shortens it.
func (s *clusterState) pause(_ uint64, cmd command) commandResult {
	if cmd.Pause == nil {
		return invalid("pause request is empty")
	}

	pause := *cmd.Pause
	pause.By = truncateText(pause.By)
	pause.Reason = truncateText(pause.Reason)
	pause.Node = truncateText(pause.Node)
	if cmd.TTL != 0 { // the sender's clock may differ from the leader's
		pause.Until = shiftStamp(s.now(), cmd.TTL.Milliseconds())
	}
	if i := slices.IndexFunc(s.Pauses, pause.Same); i >= 0 {
		pause = slices.MinFunc([]model.Pause{pause, s.Pauses[i]}, longestFirst)
	}

	s.Pauses = slices.DeleteFunc(s.Pauses, func(old model.Pause) bool {
		return pause.Same(old) || pauseExpired(old, s.Clock)
	})
	if len(s.Pauses) >= maxPauses {
		return refused("paused", fmt.Sprintf("there are %d pauses already", len(s.Pauses)))
	}
	s.Pauses = append(s.Pauses, pause)
	return commandResult{Code: codeOK}
}

// activePause returns an unexpired pause of the node or of the whole cluster, or nil.
func (s *clusterState) activePause(node string) *model.Pause {
	for i, pause := range s.Pauses {
		if (pause.Node == "" || pause.Node == node) && !pauseExpired(pause, s.Clock) {
			return &s.Pauses[i]
		}
	}
	return nil
}

func pauseExpired(pause model.Pause, nowMillis int64) bool {
	return !pause.Until.IsZero() && pause.Until.UnixMilli() <= nowMillis
}

// longestFirst orders pauses by descending end time. A pause without an end comes first.
func longestFirst(a, b model.Pause) int {
	end := func(pause model.Pause) int64 {
		if pause.Until.IsZero() {
			return math.MaxInt64
		}
		return pause.Until.UnixMilli()
	}
	return cmp.Compare(end(b), end(a))
}

// Resume removes the pauses of healing on the named node, or the cluster-wide pauses if node is empty.
func (n *Node) Resume(ctx context.Context, node string) error {
	return n.submitAndWait(ctx, "resume", command{Op: opResume, ID: node})
}

// resume removes the pauses of the node named in cmd.ID, or the cluster-wide pauses if that is empty.
func (s *clusterState) resume(_ uint64, cmd command) commandResult {
	s.Pauses = slices.DeleteFunc(s.Pauses, func(pause model.Pause) bool { return pause.Node == truncateText(cmd.ID) })
	return commandResult{Code: codeOK}
}

// Ack closes the circuit breaker on behalf of the named operator, which allows rebuilds again. It also ends a rebuild
// lease that has been in its critical phase (from stopping mysqld onwards) for longer than Options.CriticalMax.
func (n *Node) Ack(ctx context.Context, operator string) error {
	return n.submitAndWait(ctx, "ack", command{Op: opAck, Operator: operator})
}

// ack handles an operator's `resilver ack`, which allows rebuilds again. It closes the circuit breaker. It also forgets
// which error each node's last rebuild healed, so that a repeat of that error does not reopen the breaker. Finally, it
// ends the rebuild lease if that is overdue: too long in its critical phase (from stopping mysqld onwards). Any other
// lease is kept, because its holder may still be working.
func (s *clusterState) ack(_ uint64, cmd command) commandResult {
	s.closeBreaker()
	for node, attempts := range s.Nodes {
		attempts.HealedCause = nil
		s.Nodes[node] = attempts
	}

	if s.Lease != nil && s.Lease.Phase == model.PhaseCritical && s.Lease.Overdue {
		s.endLease(s.Lease, model.Record{Outcome: model.Failed, Error: "ended by the ack of " + truncateText(cmd.Operator)})
	}
	return commandResult{Code: codeOK}
}

// Accept records an operator's decision that the data on decision.Node is authoritative, even if other nodes have
// transactions that it lacks. That node must be the recorded primary.
func (n *Node) Accept(ctx context.Context, decision model.Acceptance) error {
	cmd := command{Op: opAccept, ID: decision.Node, Operator: decision.By, Accepted: &decision}
	return n.submitAndWait(ctx, "accept", cmd)
}

// accept records an operator's decision that the data on the node named in cmd.ID is authoritative, even if other nodes
// have transactions that it lacks.
func (s *clusterState) accept(_ uint64, cmd command) commandResult {
	if cmd.ID == "" {
		return invalid("accept without a node")
	}
	if cmd.Accepted != nil && s.Primary != nil && s.Primary.Node != cmd.ID {
		return refused("primary", s.Primary.Node+" has just become the primary: see `resilver status`")
	}

	s.Accepted = &model.Acceptance{Node: truncateText(cmd.ID), By: truncateText(cmd.Operator), At: s.now()}
	if cmd.Accepted != nil {
		s.Accepted.Position = cmd.Accepted.Position
		s.Accepted.Divergences = cmd.Accepted.Divergences
		s.Accepted.Unaffected = cmd.Accepted.Unaffected
		s.Accepted.Epoch = s.Primary.epochOrZero()
	}
	return commandResult{Code: codeOK}
}
