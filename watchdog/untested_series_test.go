package watchdog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestUnknownNewerSeriesIsHealedLikeTheNewest also expects a note in the plan, and one line in the log.
func TestUnknownNewerSeriesIsHealedLikeTheNewest(t *testing.T) {
	for _, c := range []struct {
		flavor, version string
		number          int
		like            string
	}{
		{"mysql", "9.7.4-2", 90704, ""},
		{"mysql", "26.7.0", 260700, "treated as 9.7"},
		{"mariadb", "11.8.9-MariaDB", 110809, ""},
		{"mariadb", "13.0.1-MariaDB", 130001, "treated as 12.3"},
	} {
		in := Broken()
		all := []*state.Observation{&in.Facts.Self}
		for _, donor := range in.Facts.Donors {
			all = append(all, &donor.State.Observation)
		}
		for _, o := range all {
			o.Flavor, o.Version, o.VersionNumber = c.flavor, c.version, c.number
		}
		d := policy.Decide(in, Now)
		if !d.WouldAct {
			t.Errorf("%s: refused: %+v", c.version, model.Failing(d.Guards))
		}
		for _, g := range d.Guards {
			if g.ID == "versions" && (!strings.HasPrefix(g.Value, in.Facts.Methods[0]) || strings.Contains(g.Value, "newer") != (c.like != "") || !strings.HasSuffix(g.Value, c.like)) {
				t.Errorf("%s: guard versions says %q", c.version, g.Value)
			}
		}
		var log bytes.Buffer
		l := &Loop{opts: LoopOptions{Logger: slog.New(slog.NewTextHandler(&log, nil))}}
		for range 3 {
			l.obs = in.Facts.Self
			l.recordReachableLocked()
		}
		if got := strings.Count(log.String(), "level=WARN"); (got == 1) != (c.like != "") || got > 1 {
			t.Errorf("%s: %d warnings: %s", c.version, got, log.String())
		}
	}
}
