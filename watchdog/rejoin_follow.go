package watchdog

import (
	"context"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// joinsStill looks once more: somebody may have stopped replication, or opened the server.
func (l *Loop) joinsStill(ctx context.Context) bool {
	_, s := l.Reassess(ctx)
	return s.Escalation.RepointTo != ""
}

// Repoint has this node follow the primary, as was decided with all facts.
func (l *Loop) Repoint(ctx context.Context, o RebuildPlan) error {
	cause := l.State().Cause() // the next look may find the server between two sources
	err := l.o.Remediator.ReplicateFrom(ctx, o.Primary)
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cures = l.cures.WithAttempt(l.o.Node, state.RemedyRepoint, cause, err, now)
	l.cures[0].Trigger, l.cures[0].By = o.Trigger, o.By
	l.keepCures()
	if err != nil {
		l.notBefore = now.Add(model.RepointRetryDelay)
	}
	if err == nil {
		l.o.Logger.Info("now replicating from the primary", "primary", o.Primary)
	}
	return err
}
