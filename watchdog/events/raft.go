package events

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// raftEvents tells what operators and the lease machine have decided. A copy of the machine
// that is older than what was told last, as right after a start, says nothing new.
func (k *ReportedState) raftEvents(l model.ConsensusState, now time.Time) []model.Event {
	if l.ClusterID != k.Cluster && l.ClusterID != "" && l.Quorum { // another group, or the first
		k.Cluster, k.Applied, k.Breaker, k.Pauses, k.Accepted = l.ClusterID, 0, model.Breaker{}, nil, nil
	}
	if !l.Quorum || l.ClusterID == "" || l.Applied < k.Applied {
		return nil
	}
	out := append(k.breakerEvents(l.Breaker, now), k.pauseEvents(l.Pauses, now)...)
	if a := l.Accepted; a != nil && (k.Accepted == nil || !k.Accepted.At.Equal(a.At.Time)) {
		out = append(out, model.Event{Time: a.At, Node: a.Node, Kind: model.EventAccept,
			Text: "declared the source of truth by " + a.By + ": diverged nodes will be rebuilt"})
	}
	k.Applied, k.Breaker, k.Pauses, k.Accepted = l.Applied, l.Breaker, l.Pauses, l.Accepted
	return out
}

func (k *ReportedState) breakerEvents(b model.Breaker, now time.Time) []model.Event {
	e := model.Event{Kind: model.EventBreaker}
	switch was := k.Breaker; {
	case b.Open && (!was.Open || !b.Since.Equal(was.Since.Time)):
		e.Time, e.Text, e.Hint = b.Since, "circuit breaker opened, rebuilds are suspended: "+abbreviateError(b.Reason), policy.GuardHint("breaker")
	case was.Open && !b.Open:
		e.Time, e.Text = state.StampOf(now), "circuit breaker closed by `resilver ack`, after "+state.FormatDuration(now.Sub(was.Since.Time))
	default:
		return nil
	}
	return []model.Event{e}
}

func (k *ReportedState) pauseEvents(ps []model.Pause, now time.Time) (out []model.Event) {
	for _, p := range ps {
		if slices.ContainsFunc(k.Pauses, func(was model.Pause) bool { return samePause(was, p) }) {
			continue
		}
		out = append(out, model.Event{Time: state.StampOf(now), Node: p.Node, Kind: model.EventPause,
			Text: "paused by " + p.By + ": " + p.Reason, Hint: p.Hint()})
	}
	for _, was := range k.Pauses {
		over := !was.Until.IsZero() && !now.Before(was.Until.Time)
		if slices.ContainsFunc(ps, func(p model.Pause) bool { return was.Same(p) || !over && p.Node == was.Node }) {
			continue
		}
		e := model.Event{Time: state.StampOf(now), Node: was.Node, Kind: model.EventPause, Text: "resumed: the pause by " + was.By + " was lifted"}
		if over {
			e.Time, e.Text = was.Until, "the pause by "+was.By+" has expired"
		}
		out = append(out, e)
	}
	return out
}

// samePause allows for an end that is reckoned anew, on a node whose clock is not the leader's.
func samePause(a, b model.Pause) bool {
	return a.Same(b) && a.Until.Sub(b.Until.Time).Abs() < model.MaxSkew
}
