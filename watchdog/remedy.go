package watchdog

import (
	"context"
	"errors"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// cure tries the cure whose turn it is, where that needs no copy.
func (l *Loop) cure(ctx context.Context, d model.Decision) {
	s, view := l.State(), l.o.Cluster.View()
	err := l.o.Remediator.ApplyRemedy(ctx, s, view.Nodes[state.SourceName(view, l.o.Node)].Node)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempting = false
	if errors.Is(err, model.ErrCausePersists) {
		l.memory.Postpone(s.Fault().ID, now.Add(patience(s, now)))
		l.o.Logger.Debug("recovery step postponed", "rung", d.Remedy, "reason", err)
		return
	}
	cause := s.Cause()
	l.memory.RecordAttempt(d.Remedy, now)
	l.cures = l.cures.WithAttempt(l.o.Node, d.Remedy, cause, err, now)
	l.keepCures()
	l.o.Logger.Info("recovery step attempted", "rung", d.Remedy, "class", cause.Class, "reason", cause.Reason, "error", err)
}

// patience is the pause before the next look for the cause of a fault. A login that is
// refused may lock the account, so that it is tried more rarely.
func patience(s state.State, now time.Time) time.Duration {
	if !s.Fault().Is(state.LoginFault) {
		return firstPause
	}
	return max(time.Minute, min(now.Sub(s.Since.Time), longestPause))
}

// settleCure is called with each new state.
func (l *Loop) settleCure(now time.Time) {
	if after := l.cures.WithOutcome(l.state, now); len(after) > 0 && after[0].Outcome != l.cures[0].Outcome {
		l.cures = after
		l.keepCures()
	}
}

func (l *Loop) keepCures() {
	if l.o.SaveRemedies != nil {
		l.o.SaveRemedies(slices.Clone(l.cures))
	}
}

// Remedies are those of this node, newest first.
func (l *Loop) Remedies() model.RemedyHistory {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.cures)
}
