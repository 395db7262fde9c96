package policy_test

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestPurgeForecastForALaggingReplica checks whether, at the rate at which it falls behind, the logs that a replica
// needs are purged before it fetches them.
func TestPurgeForecastForALaggingReplica(t *testing.T) {
	lag := func(d time.Duration) state.Lag { return state.Lag{Behind: d, Known: true} }
	const month, still = 30 * 24 * time.Hour, time.Duration(-1)
	for name, c := range map[string]struct {
		left, kept  time.Duration
		before, lag time.Duration // ten minutes ago, and now
		want        time.Duration // from now; 0: not told
	}{
		"stalled":                      {3 * time.Hour, month, still, still, 3 * time.Hour},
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
		first := model.BinlogNeed{At: Now.Add(-10 * time.Minute), PurgeAt: Now.Add(c.left), Retention: c.kept}
		last := model.BinlogNeed{At: Now, PurgeAt: Now.Add(c.left), Retention: c.kept}
		if c.before != still {
			first.Lag = lag(c.before)
		}
		if c.lag != still {
			last.Lag = lag(c.lag)
		}
		got := model.PurgeDeadline(first, last)
		if want := Now.Add(c.want); c.want == 0 && !got.IsZero() || c.want != 0 && got.Sub(want).Abs() > time.Second {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
	one := model.BinlogNeed{At: Now, PurgeAt: Now.Add(time.Hour), Retention: month, Lag: lag(time.Hour)}
	if got := model.PurgeDeadline(one, one); !got.IsZero() {
		t.Errorf("a rate by one look: %s", got)
	}
	if got := model.PurgeDeadline(one, model.BinlogNeed{At: Now}); !got.IsZero() {
		t.Errorf("nothing threatens it: %s", got)
	}
}
