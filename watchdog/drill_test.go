package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// dailyAt is a schedule that is due once a day, at a fixed time.
type dailyAt time.Duration

func (e dailyAt) Next(after time.Time) time.Time {
	day := after.Truncate(24 * time.Hour)
	for !day.Add(time.Duration(e)).After(after) {
		day = day.Add(24 * time.Hour)
	}
	return day.Add(time.Duration(e))
}

// TestDrillsBySchedule checks that a drill starts on time, that a refused one is retried until the next is due, and
// that a broken node is skipped.
func TestDrillsBySchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex // held by the test but while it sleeps
		mu.Lock()
		defer mu.Unlock()
		var begun []time.Time
		var asked int
		var failing []model.Guard
		var refuse error
		d := DrillScheduler{Schedule: dailyAt(3 * time.Hour), Starter: Starter{
			Logger: slog.New(slog.DiscardHandler),
			Evaluate: func(_ context.Context, w policy.RebuildRequest) (model.Decision, RebuildPlan) {
				mu.Lock()
				defer mu.Unlock()
				asked++
				if w.Kind != state.KindDrill || w.Manual {
					t.Errorf("weighed for %+v", w)
				}
				return model.Decision{WouldAct: len(failing) == 0, Guards: failing}, RebuildPlan{RebuildRequest: w}
			},
			Begin: func(_ context.Context, o RebuildPlan) (model.Record, error) {
				mu.Lock()
				defer mu.Unlock()
				if o.Trigger() != state.TriggerDrill {
					t.Errorf("begun as %+v", o)
				}
				if refuse != nil {
					return model.Record{}, refuse
				}
				begun = append(begun, time.Now())
				return model.Record{}, nil
			},
		}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- d.Run(ctx) }()
		first := d.Schedule.Next(time.Now())
		upTo := func(at time.Time) {
			mu.Unlock()
			defer mu.Lock()
			time.Sleep(time.Until(at))
			synctest.Wait()
		}
		upTo(first.Add(-time.Second))
		if asked != 0 {
			t.Errorf("asked %d times before it was due", asked)
		}
		upTo(first.Add(time.Second))
		if len(begun) != 1 || asked != 1 {
			t.Fatalf("begun %v, asked %d times", begun, asked)
		}

		failing = []model.Guard{{ID: "lease", Verdict: model.Fail}, {ID: "primary-alive", Verdict: model.Unknown}}
		upTo(first.Add(24*time.Hour + 10*time.Minute))
		if asked < 5 || len(begun) != 1 {
			t.Errorf("asked %d times, begun %v, while the lease is another's", asked, begun)
		}
		failing = nil
		refuse = &model.Refusal{Guard: "lease"}
		upTo(first.Add(24*time.Hour + 20*time.Minute))
		refuse = errors.New("no answer")
		upTo(first.Add(24*time.Hour + 30*time.Minute))
		refuse = nil
		upTo(first.Add(24*time.Hour + 33*time.Minute))
		if len(begun) != 2 {
			t.Fatalf("begun %v", begun)
		}

		asked, failing = 0, []model.Guard{{ID: "lease", Verdict: model.Fail}, {ID: "drill", Verdict: model.Fail}}
		upTo(first.Add(2*24*time.Hour + time.Hour))
		if asked != 1 || len(begun) != 2 {
			t.Errorf("a broken node: asked %d times, begun %v", asked, begun)
		}

		asked, failing = 0, []model.Guard{{ID: "lease", Verdict: model.Fail}}
		upTo(first.Add(4*24*time.Hour - 1))
		failing = nil
		upTo(first.Add(4*24*time.Hour + time.Second))
		if len(begun) != 3 || !begun[2].Equal(first.Add(4*24*time.Hour)) {
			t.Errorf("begun %v", begun)
		}

		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
