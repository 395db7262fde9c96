package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

const (
	// drillTick limits how late a change of the schedule or of the clock is noticed.
	drillTick = time.Minute
	// drillRetryInterval separates the attempts of a drill that has to wait, usually for another
	// node's drill that is due at the same time.
	drillRetryInterval = time.Minute
)

// Schedule says when the next drill (test rebuild) or backup is due. The zero time means never.
type Schedule interface {
	Next(after time.Time) time.Time
}

// Starter starts the operations of [DrillScheduler], [BackupScheduler] and [TestScheduler].
type Starter struct {
	Evaluate func(ctx context.Context, req policy.RebuildRequest) (model.Decision, RebuildPlan)
	Begin    func(ctx context.Context, plan RebuildPlan) (model.Record, error)
	Logger   *slog.Logger
}

// start evaluates the safety checks for req. If they pass, it lets complete finish the plan, and starts it. It returns
// the failing checks if this node or the Raft leader refuses.
func (s Starter) start(
	ctx context.Context, req policy.RebuildRequest, complete func(*RebuildPlan) error,
) (record model.Record, failing []model.Guard, err error) {
	decision, plan := s.Evaluate(ctx, req)
	if !decision.WouldAct {
		if failing = model.Failing(decision.Guards); len(failing) == 0 {
			err = errors.New("the node cannot be cloned now")
		}
		return record, failing, err
	}
	if err := complete(&plan); err != nil {
		return record, nil, err
	}

	record, err = s.Begin(ctx, plan)
	if refusal, refused := errors.AsType[*model.Refusal](err); refused {
		return record, []model.Guard{{ID: refusal.Guard, Verdict: model.Fail, Reason: refusal.Reason}}, nil
	}
	return record, nil, err
}

// DrillScheduler starts a drill (test rebuild) whenever one is due.
type DrillScheduler struct {
	Starter
	Schedule Schedule
}

// Run starts each drill (test rebuild) when it is due, until ctx ends. A drill that was due while this sidecar was not
// running is skipped.
func (d DrillScheduler) Run(ctx context.Context) error {
	for {
		due := d.Schedule.Next(time.Now())
		wait := drillTick
		if !due.IsZero() {
			wait = min(wait, time.Until(due))
		}
		if retry.Wait(ctx, wait) != nil {
			return nil
		}

		if !due.IsZero() && !time.Now().Before(due) {
			d.startWithRetries(ctx, due)
		}
	}
}

// startWithRetries tries to start the drill (test rebuild) that was scheduled for due. It retries about once a minute
// while the obstacle is temporary, and gives up when the next drill is due.
func (d DrillScheduler) startWithRetries(ctx context.Context, due time.Time) {
	deadline := d.Schedule.Next(due)

	var loggedGuards string
	for {
		if again := d.tryStart(ctx, &loggedGuards); !again {
			return
		}

		wait := drillRetryInterval + rand.N(drillRetryInterval/4)
		pastDeadline := !deadline.IsZero() && !time.Now().Add(wait).Before(deadline)
		if pastDeadline || retry.Wait(ctx, wait) != nil {
			return
		}
	}
}

// tryStart tries once to start a drill (test rebuild). again is true if the drill did not start but a later try may
// succeed. A node that is broken or is not a replica skips this drill, so again is false. loggedGuards holds the
// failing safety checks that were logged last, so that they are not logged on every try.
func (d DrillScheduler) tryStart(ctx context.Context, loggedGuards *string) (again bool) {
	record, failing, err := d.start(ctx, policy.RebuildRequest{Kind: state.KindDrill}, func(plan *RebuildPlan) error {
		plan.By = "policy.drill"
		return nil
	})
	switch {
	case err != nil:
		d.Logger.Warn("could not start the drill", "error", err)
		return ctx.Err() == nil
	case len(failing) == 0:
		d.Logger.Info("drill started", "id", record.ID, "donor", record.Donor, "token", record.Token)
		return false
	}

	ids := policy.JoinGuardIDs(failing)
	permanent := slices.ContainsFunc(failing, func(g model.Guard) bool { return !policy.WorthWaiting(g) })
	if !permanent {
		if ids != *loggedGuards {
			d.Logger.Info("drill is waiting for safety checks", "guards", ids, "reason", failing[0].Reason)
			*loggedGuards = ids
		}
		return true
	}

	level := slog.LevelWarn
	if refusedAsPrimary(failing) {
		level = slog.LevelInfo // expected, because all nodes have the same schedule
	}
	d.Logger.Log(ctx, level, "drill skipped", "guards", ids, "reason", policy.FirstReason(failing))
	return false
}
