package watchdog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestLostAt: what a replica lacks is purged sooner than it can fetch it, or not, at
// the rate at which it falls behind.
func TestLostAt(t *testing.T) {
	lag := func(d time.Duration) state.Lag { return state.Lag{Behind: d, Known: true} }
	const month, still = 30 * 24 * time.Hour, time.Duration(-1)
	for name, c := range map[string]struct {
		left, kept  time.Duration
		before, lag time.Duration // ten minutes ago, and now
		want        time.Duration // from now; 0: not told
	}{
		"stands still":                 {3 * time.Hour, month, still, still, 3 * time.Hour},
		"more than a day is left":      {25 * time.Hour, month, still, still, 0},
		"logs are kept for a day":      {13 * time.Hour, 24 * time.Hour, still, still, 0},
		"half of that day is gone":     {11 * time.Hour, 24 * time.Hour, still, still, 11 * time.Hour},
		"loses half a second a second": {3 * time.Hour, month, time.Hour, 65 * time.Minute, 6 * time.Hour},
		"loses little":                 {3 * time.Hour, month, time.Hour, 61 * time.Minute, 0},
		"a long transaction":           {3 * time.Hour, month, time.Hour, 90 * time.Minute, 3 * time.Hour},
		"keeps its distance":           {3 * time.Hour, month, time.Hour, time.Hour, 0},
		"catches up":                   {3 * time.Minute, month, time.Hour, 50 * time.Minute, 0},
		"runs since a moment":          {3 * time.Hour, month, still, time.Hour, 0},
		"purged any moment":            {-time.Minute, month, time.Hour, 50 * time.Minute, -time.Minute},
	} {
		first := LogNeed{At: now.Add(-10 * time.Minute), Until: now.Add(c.left), Kept: c.kept}
		last := LogNeed{At: now, Until: now.Add(c.left), Kept: c.kept}
		if c.before != still {
			first.Lag = lag(c.before)
		}
		if c.lag != still {
			last.Lag = lag(c.lag)
		}
		got := LostAt(first, last)
		if want := now.Add(c.want); c.want == 0 && !got.IsZero() || c.want != 0 && got.Sub(want).Abs() > time.Second {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	one := LogNeed{At: now, Until: now.Add(time.Hour), Kept: month, Lag: lag(time.Hour)}
	if got := LostAt(one, one); !got.IsZero() {
		t.Errorf("a rate by one look: %s", got)
	}
	if got := LostAt(one, LogNeed{At: now}); !got.IsZero() {
		t.Errorf("nothing threatens it: %s", got)
	}
}

// TestPurgesAreTold: the primary's word reaches `status` and `plan` of the replica.
func TestPurgesAreTold(t *testing.T) {
	const needs, due = "the binary logs that it still needs ", "; after that it needs a full rebuild"
	at := state.StampOf(now.Add(3*time.Hour + time.Minute))
	for name, c := range map[string]struct {
		at   state.Stamp
		is   state.ID
		runs state.Thread
		want string
	}{
		"in time":      {at, state.ThreadsStopped, state.ThreadStopped, needs + "expire on the primary at " + at.String() + ", in 3h01m" + due},
		"late":         {state.StampOf(now.Add(-time.Second)), state.ThreadsStopped, state.ThreadStopped, needs + "expire on the primary at " + state.StampOf(now.Add(-time.Second)).String() + due},
		"too late":     {state.StampOf(time.Unix(0, 0)), state.ThreadsStopped, state.ThreadStopped, needs + "have been purged on the primary, so it needs a full rebuild"},
		"known by now": {state.StampOf(time.Unix(0, 0)), state.Purged, state.ThreadStopped, ""},
		"it still receives": {at, state.Behind, state.ThreadRunning, "the binary logs of the transactions that it has not applied yet expire on the primary at " + at.String() +
			", in 3h01m; after that, losing its relay logs means a full rebuild"},
		"nothing": {state.Stamp{}, state.ThreadsStopped, state.ThreadStopped, ""},
	} {
		in := broken()
		in.State = inState(c.is)
		in.Facts.Self.Sources[0].Receiver.Running = c.runs
		change(in.View, "db1", func(n *state.NodeView) {
			if !c.at.IsZero() {
				n.Purges = map[string]state.Stamp{"db2": c.at, "db3": at}
			}
		})
		if got := strings.Join(Decide(in, now).Warnings, "|"); got != c.want {
			t.Errorf("%s: plan warns %q, want %q", name, got, c.want)
		}
		l := &Loop{o: LoopOptions{Policy: fixed(in.Policy)}, state: in.State, obs: in.Facts.Self, purged: PurgedAt(in.View, "db2", in.Policy.Fresh)}
		if got := said(l).Detail; !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: status says %q, want %q", name, got, c.want)
		}
	}
	v := change(cluster(), "db1", func(n *state.NodeView) { n.Purges, n.Age = map[string]state.Stamp{"db2": at}, time.Minute })
	if got := PurgedAt(v, "db2", 5*time.Second); !got.IsZero() {
		t.Errorf("an old word counts: %s", got)
	}
}

// TestSoonestPurges: a report names few nodes, those that are due first.
func TestSoonestPurges(t *testing.T) {
	now := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	all := map[string]time.Time{}
	for i := range 20 {
		all[fmt.Sprintf("db%d", i)] = now.Add(time.Duration(20-i) * time.Hour)
	}
	got := Soonest(all)
	if len(got) != mostPurges || got["db19"].IsZero() || !got["db1"].IsZero() {
		t.Errorf("%v", got)
	}
	if got := Soonest(nil); got != nil {
		t.Errorf("of none: %v", got)
	}
}
