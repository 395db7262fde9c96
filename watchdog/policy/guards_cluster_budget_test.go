package policy_test

import (
	"slices"
	"testing"
	"time"

	"resilver/watchdog/model"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func TestBudgetChargeAndCooldownOfEachOutcome(t *testing.T) {
	base, budget := 10*time.Minute, model.Budget{NodePerDay: 2, ClusterPerHour: 2, Cooldown: 10 * time.Minute}
	ended := func(outcome model.Result, ago time.Duration) model.Record {
		return model.Record{Node: "db2", Outcome: outcome, Started: state.StampOf(Now.Add(-ago - time.Minute)), Ended: state.StampOf(Now.Add(-ago))}
	}
	with := func(change func(*model.Record), rs ...model.Record) []model.Record {
		for i := range rs {
			change(&rs[i])
		}
		return rs
	}
	for _, c := range []struct {
		name      string
		history   []model.Record
		day, hour int           // on the budgets
		cools     time.Duration // after now; negative: nothing does
	}{
		{"nothing", nil, 0, 0, -1},
		{"one under way", []model.Record{{Node: "db2", Started: state.StampOf(Now)}}, 1, 1, -1},
		{"another node's", []model.Record{{Node: "db3", Started: state.StampOf(Now)}}, 0, 1, -1},
		{"healed", []model.Record{ended(model.Healed, 0)}, 1, 1, base},
		{"cancelled by an operator, or died", []model.Record{ended(model.Cancelled, 0)}, 1, 1, -1},
		{"its sidecar reports it as no attempt", with(func(r *model.Record) { r.NotAttempted = true }, ended(model.Cancelled, 0), ended(model.Cancelled, time.Minute)), 0, 0, -1},
		{"drills", with(func(r *model.Record) { r.Trigger = state.TriggerDrill }, ended(model.Failed, 0)), 0, 0, -1},
		{"rollbacks", with(func(r *model.Record) { r.Trigger = state.TriggerRollback }, ended(model.Failed, 0)), 0, 0, -1},
		{"failed", []model.Record{ended(model.Failed, 0)}, 1, 1, 2 * base},
		{"failed twice", []model.Record{ended(model.Failed, 0), ended(model.Failed, time.Hour)}, 2, 1, 4 * base},
		{"failed, healed before", []model.Record{ended(model.Failed, 0), ended(model.Healed, time.Hour)}, 2, 1, 2 * base},
		{"cancelled between", []model.Record{ended(model.Failed, 0), ended(model.Cancelled, time.Hour), ended(model.Failed, 25*time.Hour)}, 2, 1, 4 * base},
		{"failed a dozen times", slices.Repeat([]model.Record{ended(model.Failed, 0)}, 12), 12, 12, model.MaxCooldown},
	} {
		b := AttemptsOf(c.history...).RateLimits(model.AttemptClone, budget, "db2", Now)
		if b[0].Used != c.day || b[1].Used != c.hour || b[0].Exhausted != (c.day >= 2) || b[1].Exhausted != (c.hour >= 2) {
			t.Errorf("%s: %+v", c.name, b)
		}
		if b[2].Exhausted != (c.cools > 0) || b[2].Exhausted && !b[2].Until.Equal(Now.Add(c.cools)) {
			t.Errorf("%s: %+v, want it to end %s after now", c.name, b[2], c.cools)
		}
	}
}

func TestBudgetRecoversAsChargesExpire(t *testing.T) {
	a := AttemptsOf(model.Record{Node: "db2", Started: state.StampOf(Now.Add(-time.Hour))}, model.Record{Node: "db2", Started: state.StampOf(Now.Add(-2 * time.Hour))}, model.Record{Node: "db2", Started: state.StampOf(Now.Add(-3 * time.Hour))})
	for most, want := range map[int]time.Duration{1: 23 * time.Hour, 2: 22 * time.Hour, 3: 21 * time.Hour} {
		b := a.RateLimits(model.AttemptClone, model.Budget{NodePerDay: most, ClusterPerHour: 1}, "db2", Now)[0]
		if !b.Exhausted || !b.Until.Equal(Now.Add(want)) {
			t.Errorf("at most %d: %+v, want room in %s", most, b, want)
		}
		if later := a.RateLimits(model.AttemptClone, model.Budget{NodePerDay: most, ClusterPerHour: 1}, "db2", b.Until.Time)[0]; later.Exhausted {
			t.Errorf("at most %d: no room when it was promised: %+v", most, later)
		}
	}
	if b := a.RateLimits(model.AttemptClone, model.Budget{}, "db2", Now)[0]; !b.Exhausted || !b.Until.IsZero() {
		t.Errorf("no rebuild at all: %+v", b)
	}
}
