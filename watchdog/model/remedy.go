package model

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// RemedyHistory are the cures of this node that needed no copy, newest first, as history has
// them. The newest may still be open.
type RemedyHistory []Record

// maxRemedyRecords bounds what is kept.
const maxRemedyRecords = 20

// WithAttempt notes a try. Tries of one rung against one fault are one record.
func (c RemedyHistory) WithAttempt(node string, r state.Remedy, cause state.Cause, err error, now time.Time) RemedyHistory {
	if len(c) == 0 || c[0].Outcome != "" || c[0].Method != string(r) {
		c = slices.Insert(c.finishLatest(Failed, "", now), 0, Record{
			ID: now.UTC().Format("20060102T150405") + "-" + string(r), Node: node, Trigger: state.TriggerAuto, By: "resilver",
			Cause:  cause,
			Method: string(r), Started: state.StampOf(now), NotAttempted: true,
		})
	}
	if c[0].Error = ""; err != nil {
		c[0].Error = err.Error()
	}
	return c[:min(len(c), maxRemedyRecords)]
}

// finishLatest closes the newest record, where it is open.
func (c RemedyHistory) finishLatest(r Result, why string, now time.Time) RemedyHistory {
	if len(c) == 0 || c[0].Outcome != "" {
		return c
	}
	c = slices.Clone(c)
	c[0].Outcome, c[0].Ended = r, state.StampOf(now)
	if why != "" || r == Healed {
		c[0].Error = why
	}
	return c
}

// WithOutcome says what came of the last cure: replication is well again, or something
// else is wrong, or is tried.
func (c RemedyHistory) WithOutcome(s state.State, now time.Time) RemedyHistory {
	switch {
	case len(c) == 0 || c[0].Outcome != "":
		return c
	case s.Replicates():
		return c.finishLatest(Healed, "", now)
	case c[0].Method == string(state.RemedyRepoint) && now.Sub(c[0].Started.Time) < RepointRetryDelay: // it was seen while its source was changed
		return c
	case s.Fault().ID == state.Recovering || s.Is(state.Dead) || string(s.Escalation.Remedy) == c[0].Method:
		return c
	}
	return c.finishLatest(Failed, state.OneLine(s.Describe().Detail), now)
}

// Remediator carries out cures that need no copy: package healing/topology/replication.
type Remediator interface {
	// ApplyRemedy tries the rung whose turn it is in a state of this node, which replicates from the node
	// source. ErrCausePersists: its cause is still there, so that nothing was tried.
	ApplyRemedy(ctx context.Context, s state.State, source string) error
	// ReplicateFrom has this node follow the primary, where nothing stands in the way of that.
	ReplicateFrom(ctx context.Context, primary string) error
}

// ErrCausePersists means that the cause of a fault is still there.
var ErrCausePersists = errors.New("the cause of the fault persists")
