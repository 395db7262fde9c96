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
)

// Schedule says when something is due next; the zero time is never.
type Schedule interface {
	Next(after time.Time) time.Time
}

// DrillScheduler begins a drill whenever one is due.
type DrillScheduler struct {
	Schedule Schedule
	By       string      // whose schedule it is, for the history
	Needed   func() bool // says whether it is still needed; nil: always
	// RetryTimeout is how long one that cannot begin is tried again; 0: until the next is due.
	RetryTimeout time.Duration
	Evaluate     func(ctx context.Context, w policy.RebuildRequest) (model.Decision, RebuildPlan)
	Begin        func(ctx context.Context, o RebuildPlan) (model.Record, error)
	Logger       *slog.Logger
}

const (
	// drillTick bounds how late another schedule, or a clock that was set, is noticed.
	drillTick = time.Minute
	// drillPause is between tries of a drill that waits, as a rule for another
	// node's that is due at the same time.
	drillPause = time.Minute
)

// Run begins drills until ctx ends. One whose time passed while no sidecar ran
// is not made up for.
func (d DrillScheduler) Run(ctx context.Context) error {
	for {
		due := d.Schedule.Next(time.Now())
		left := drillTick // the schedule may change, and so may the clock
		if !due.IsZero() {
			left = min(left, time.Until(due))
		}
		if !pause(ctx, left) {
			return nil
		}
		if due.IsZero() || time.Now().Before(due) {
			continue
		}
		next := d.Schedule.Next(due)
		if d.RetryTimeout > 0 {
			next = due.Add(d.RetryTimeout)
		}
		for said := ""; (d.Needed == nil || d.Needed()) && d.try(ctx, &said); {
			wait := drillPause + rand.N(drillPause/4)
			if !next.IsZero() && !time.Now().Add(wait).Before(next) || !pause(ctx, wait) {
				break
			}
		}
	}
}

// try begins a drill, or says whether to try again: where a guard may pass in a
// while. A node that is broken, or is no replica, is skipped this time. What it
// waits for is logged once.
func (d DrillScheduler) try(ctx context.Context, said *string) (again bool) {
	decision, order := d.Evaluate(ctx, policy.RebuildRequest{Drill: true})
	failing := model.Failing(decision.Guards)
	if decision.WouldAct {
		order.Trigger, order.By = state.TriggerDrill, d.By
		rec, err := d.Begin(ctx, order)
		var no *model.Refusal
		switch {
		case err == nil:
			d.Logger.Info("drill started", "id", rec.ID, "donor", rec.Donor, "token", rec.Token)
			return false
		case !errors.As(err, &no):
			d.Logger.Warn("could not start the drill", "error", err)
			return ctx.Err() == nil
		}
		failing = []model.Guard{{ID: no.Guard, Verdict: model.Fail, Reason: no.Reason}}
	}
	if again = len(failing) > 0 && !slices.ContainsFunc(failing, func(g model.Guard) bool { return !policy.WorthWaiting(g) }); again {
		if ids := policy.IDsOf(failing); ids != *said {
			d.Logger.Info("drill is waiting for safety checks", "guards", ids, "reason", failing[0].Reason)
			*said = ids
		}
		return true
	}
	level := slog.LevelWarn
	if slices.ContainsFunc(failing, func(g model.Guard) bool { return g.ID == "not-primary" && g.Verdict == model.Fail }) {
		level = slog.LevelInfo // the same schedule on every node
	}
	d.Logger.Log(ctx, level, "drill skipped", "guards", policy.IDsOf(failing), "reason", policy.FirstReason(failing))
	return false
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
