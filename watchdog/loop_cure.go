package watchdog

import (
	"context"
	"errors"
	"slices"
	"time"
)

// cure tries the cure whose turn it is, where that needs no copy.
func (l *Loop) cure(ctx context.Context, d Decision) {
	l.mu.Lock()
	diag := l.diag
	l.mu.Unlock()
	view := l.o.Cluster.View()
	source, _ := sourceOf(view, view.Nodes[l.o.Node])
	err := l.o.Curer.Cure(ctx, diag, source.Node)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempting = false
	if errors.Is(err, ErrNotYet) {
		l.memory.Postponed(diag.Reason, now.Add(patience(diag, now)))
		l.o.Logger.Debug("no cure is tried yet", "rung", d.Rung, "reason", err)
		return
	}
	l.memory.Tried(d.Rung, now)
	l.cures = l.cures.tried(l.o.Node, d.Rung, diag, err, now)
	l.keepCures()
	l.o.Logger.Info("cure tried", "rung", d.Rung, "class", diag.Class, "reason", diag.Reason, "error", err)
}

// patience is the pause before the next look for the cause of a fault. A login that is
// refused may lock the account, so that it is tried more rarely.
func patience(d Diagnosis, now time.Time) time.Duration {
	if d.Class != ClassCredential {
		return firstPause
	}
	return max(time.Minute, min(now.Sub(d.Since.Time), longestPause))
}

// settleCure is called with each new diagnosis.
func (l *Loop) settleCure(now time.Time) {
	if after := l.cures.settled(l.diag, now); len(after) > 0 && after[0].Outcome != l.cures[0].Outcome {
		l.cures = after
		l.keepCures()
	}
}

func (l *Loop) keepCures() {
	if l.o.KeepCures != nil {
		l.o.KeepCures(slices.Clone(l.cures))
	}
}

// Cures are those of this node, newest first.
func (l *Loop) Cures() Cures {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.cures)
}
