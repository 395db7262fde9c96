package watchdog

import (
	"slices"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// attemptsOf counts these rebuilds, newest first, as the lease machine would have done.
func attemptsOf(history ...Record) Attempts {
	a := Attempts{Nodes: map[string]NodeAttempts{}}
	for i, r := range slices.Backward(history) {
		r.Token = uint64(len(history) - i)
		a.Charge(Charge{Token: r.Token, Node: r.Node, At: r.Started.UnixMilli()}, r.Attempt())
		if !r.Ended.IsZero() {
			a.GiveBack(r)
			a.Count(r, r.Ended.UnixMilli())
		}
	}
	return a
}

// TestWhatCounts: what the budgets hold of each end of a rebuild, and what it does to the
// cooldown.
func TestWhatCounts(t *testing.T) {
	base, budget := 10*time.Minute, Budget{NodePerDay: 2, ClusterPerHour: 2, Cooldown: 10 * time.Minute}
	ended := func(outcome Result, ago time.Duration) Record {
		return Record{Node: "db2", Outcome: outcome, Started: state.StampOf(now.Add(-ago - time.Minute)), Ended: state.StampOf(now.Add(-ago))}
	}
	with := func(change func(*Record), rs ...Record) []Record {
		for i := range rs {
			change(&rs[i])
		}
		return rs
	}
	for _, c := range []struct {
		name      string
		history   []Record
		day, hour int           // on the budgets
		cools     time.Duration // after now; negative: nothing does
	}{
		{"nothing", nil, 0, 0, -1},
		{"one under way", []Record{{Node: "db2", Started: state.StampOf(now)}}, 1, 1, -1},
		{"another node's", []Record{{Node: "db3", Started: state.StampOf(now)}}, 0, 1, -1},
		{"healed", []Record{ended(Healed, 0)}, 1, 1, base},
		{"cancelled by an operator, or died", []Record{ended(Cancelled, 0)}, 1, 1, -1},
		{"no attempt, as its sidecar says", with(func(r *Record) { r.Untouched = true }, ended(Cancelled, 0), ended(Cancelled, time.Minute)), 0, 0, -1},
		{"drills", with(func(r *Record) { r.Trigger = state.TriggerDrill }, ended(Failed, 0)), 0, 0, -1},
		{"rollbacks", with(func(r *Record) { r.Trigger = state.TriggerRollback }, ended(Failed, 0)), 0, 0, -1},
		{"failed", []Record{ended(Failed, 0)}, 1, 1, 2 * base},
		{"failed twice", []Record{ended(Failed, 0), ended(Failed, time.Hour)}, 2, 1, 4 * base},
		{"failed, healed before", []Record{ended(Failed, 0), ended(Healed, time.Hour)}, 2, 1, 2 * base},
		{"cancelled between", []Record{ended(Failed, 0), ended(Cancelled, time.Hour), ended(Failed, 25*time.Hour)}, 2, 1, 4 * base},
		{"failed a dozen times", slices.Repeat([]Record{ended(Failed, 0)}, 12), 12, 12, MaxCooldown},
	} {
		b := attemptsOf(c.history...).Bounds(budget, "db2", now)
		if b[0].Used != c.day || b[1].Used != c.hour || b[0].Full != (c.day >= 2) || b[1].Full != (c.hour >= 2) {
			t.Errorf("%s: %+v", c.name, b)
		}
		if b[2].Full != (c.cools > 0) || b[2].Full && !b[2].Until.Equal(now.Add(c.cools)) {
			t.Errorf("%s: %+v, want it to end %s after now", c.name, b[2], c.cools)
		}
	}
}

// TestWhenABudgetHasRoom: once enough of its charges are old.
func TestWhenABudgetHasRoom(t *testing.T) {
	a := attemptsOf(Record{Node: "db2", Started: state.StampOf(now.Add(-time.Hour))}, Record{Node: "db2", Started: state.StampOf(now.Add(-2 * time.Hour))}, Record{Node: "db2", Started: state.StampOf(now.Add(-3 * time.Hour))})
	for most, want := range map[int]time.Duration{1: 23 * time.Hour, 2: 22 * time.Hour, 3: 21 * time.Hour} {
		b := a.Bounds(Budget{NodePerDay: most, ClusterPerHour: 1}, "db2", now)[0]
		if !b.Full || !b.Until.Equal(now.Add(want)) {
			t.Errorf("at most %d: %+v, want room in %s", most, b, want)
		}
		if later := a.Bounds(Budget{NodePerDay: most, ClusterPerHour: 1}, "db2", b.Until.Time)[0]; later.Full {
			t.Errorf("at most %d: no room when it was promised: %+v", most, later)
		}
	}
	if b := a.Bounds(Budget{}, "db2", now)[0]; !b.Full || !b.Until.IsZero() {
		t.Errorf("no rebuild at all: %+v", b)
	}
}
