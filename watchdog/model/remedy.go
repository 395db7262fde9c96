package model

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Remediator applies the remedies that need no clone. Package healing/node/replication implements it.
type Remediator interface {
	// ApplyRemedy tries the remedy that is due in state s of the local node, which replicates from the node source.
	// It returns [ErrCausePersists], without trying, if the fault's cause is still present.
	ApplyRemedy(ctx context.Context, s state.State, source string) error
	// ReplicateFrom repoints the local node to the primary, if nothing prevents that.
	ReplicateFrom(ctx context.Context, primary string) error
}

// ErrCausePersists means that the cause of a fault is still present.
var ErrCausePersists = errors.New("the cause of the fault persists")

// RepointRetryDelay is the delay after a failed attempt to repoint a node.
const RepointRetryDelay = 15 * time.Second

// RemedyHistory lists the local node's remedies that needed no clone, newest first. The newest may have no outcome
// yet.
type RemedyHistory []Record

// maxRemedyRecords limits the length of a [RemedyHistory].
const maxRemedyRecords = 20

// WithAttempt returns h updated with an attempt at a remedy, such as restarting replication. h lists the remedies tried
// on a node, newest first. err is the attempt's result. If the newest record is unfinished and has the same remedy,
// only its error is updated. Otherwise the attempt gets a new record, and an unfinished earlier record is marked as
// failed.
func (h RemedyHistory) WithAttempt(
	node string, remedy state.Remedy, cause state.Cause, err error, now time.Time,
) RemedyHistory {
	if len(h) == 0 || h[0].Outcome != "" || h[0].Method != string(remedy) {
		h = slices.Insert(h.finishLatest(Failed, "", now), 0, Record{
			ID:           now.UTC().Format("20060102T150405") + "-" + string(remedy),
			Node:         node,
			Trigger:      state.TriggerAuto,
			By:           "resilver",
			Cause:        cause,
			Method:       string(remedy),
			Started:      state.StampOf(now),
			NotAttempted: true,
		})
	}

	h[0].Error = ""
	if err != nil {
		h[0].Error = err.Error()
	}

	return h[:min(len(h), maxRemedyRecords)]
}

// finishLatest returns the history with the outcome and end time set in its newest record, unless that record is
// already finished. A non-empty reason replaces the record's error. With an empty reason, the error is cleared if the
// outcome is Healed, and is otherwise kept.
func (h RemedyHistory) finishLatest(outcome Result, reason string, now time.Time) RemedyHistory {
	if len(h) == 0 || h[0].Outcome != "" {
		return h
	}

	h = slices.Clone(h)
	h[0].Outcome = outcome
	h[0].Ended = state.StampOf(now)
	if reason != "" || outcome == Healed {
		h[0].Error = reason
	}

	return h
}

// WithOutcome returns h with the outcome of its newest record filled in, if that record is unfinished. h lists the
// remedies tried on a node, such as restarting replication, newest first. s is the node's current state. The outcome is
// Healed if replication works. The record stays unfinished while the node is recovering or down, while the same remedy
// is still due, and shortly after the node was pointed at a new source. Otherwise the outcome is Failed.
func (h RemedyHistory) WithOutcome(s state.State, now time.Time) RemedyHistory {
	switch {
	case len(h) == 0 || h[0].Outcome != "":
		return h
	case s.Replicates():
		return h.finishLatest(Healed, "", now)
	case h[0].Method == string(state.RemedyRepoint) && now.Sub(h[0].Started.Time) < RepointRetryDelay:
		return h // the observation may date from while the source was being changed
	case s.Fault().ID == state.Recovering || s.Is(state.Dead) || string(s.Escalation.Remedy) == h[0].Method:
		return h
	}

	return h.finishLatest(Failed, state.OneLine(s.Describe().Detail), now)
}
