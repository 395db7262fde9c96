package events

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// raftEvents returns events for what has changed in the Raft state since the last call: the circuit breaker, the pauses
// of automatic recovery, and the node that an operator has declared the source of truth. It records the new state as
// reported. It does nothing without quorum, or if consensus is older than the last reported state, as it is while the
// Raft log is replayed after a start.
func (r *ReportedState) raftEvents(consensus model.ConsensusState, now time.Time) []model.Event {
	if !consensus.Quorum || consensus.ClusterID == "" {
		return nil
	}
	if consensus.ClusterID != r.Cluster { // the first Raft cluster, or a new one
		r.Cluster = consensus.ClusterID
		r.Applied = 0
		r.Breaker = model.Breaker{}
		r.Pauses = nil
		r.Accepted = nil
	}
	if consensus.Applied < r.Applied {
		return nil
	}

	events := append(r.breakerEvents(consensus.Breaker, now), r.pauseEvents(consensus.Pauses, now)...)
	if accepted := consensus.Accepted; accepted != nil && (r.Accepted == nil || !r.Accepted.At.Equal(accepted.At.Time)) {
		events = append(events, model.Event{
			Time: accepted.At,
			Node: accepted.Node,
			Kind: model.EventAccept,
			Text: "declared the source of truth by " + accepted.By + ": diverged nodes will be rebuilt",
		})
	}

	r.Applied = consensus.Applied
	r.Breaker = consensus.Breaker
	r.Pauses = consensus.Pauses
	r.Accepted = consensus.Accepted
	return events
}

// breakerEvents returns an event if the circuit breaker, which suspends rebuilds while it is open, has opened or closed
// since it was last reported.
func (r *ReportedState) breakerEvents(breaker model.Breaker, now time.Time) []model.Event {
	previous := r.Breaker
	switch {
	case breaker.Open && (!previous.Open || !breaker.Since.Equal(previous.Since.Time)):
		return []model.Event{{
			Time: breaker.Since,
			Kind: model.EventBreaker,
			Text: "circuit breaker opened, rebuilds are suspended: " + abbreviateError(breaker.Reason),
			Hint: policy.GuardHint("breaker"),
		}}
	case previous.Open && !breaker.Open:
		return []model.Event{{
			Time: state.StampOf(now),
			Kind: model.EventBreaker,
			Text: "circuit breaker closed by `resilver ack`, after " + state.FormatDuration(now.Sub(previous.Since.Time)),
		}}
	}
	return nil
}

// pauseEvents returns an event for each pause of automatic recovery that has begun, was lifted or has expired since the
// last report. pauses are the current ones. If a new pause replaces another for the same node, the old one is not
// reported as lifted.
func (r *ReportedState) pauseEvents(pauses []model.Pause, now time.Time) (events []model.Event) {
	for _, pause := range pauses {
		if slices.ContainsFunc(r.Pauses, func(previous model.Pause) bool { return samePause(previous, pause) }) {
			continue
		}
		events = append(events, model.Event{
			Time: state.StampOf(now),
			Node: pause.Node,
			Kind: model.EventPause,
			Text: "paused by " + pause.By + ": " + pause.Reason,
			Hint: pause.Hint(),
		})
	}

	for _, previous := range r.Pauses {
		expired := !previous.Until.IsZero() && !now.Before(previous.Until.Time)
		stillPaused := slices.ContainsFunc(pauses, func(p model.Pause) bool {
			return previous.Same(p) || !expired && p.Node == previous.Node
		})
		if stillPaused {
			continue
		}

		event := model.Event{
			Time: state.StampOf(now),
			Node: previous.Node,
			Kind: model.EventPause,
			Text: "resumed: the pause by " + previous.By + " was lifted",
		}
		if expired {
			event.Time = previous.Until
			event.Text = "the pause by " + previous.By + " has expired"
		}
		events = append(events, event)
	}
	return events
}

// samePause reports whether a and b are the same pause. It tolerates a small difference in the end time, which each
// node recalculates for its own clock.
func samePause(a, b model.Pause) bool {
	return a.Same(b) && a.Until.Sub(b.Until.Time).Abs() < model.MaxSkew
}
