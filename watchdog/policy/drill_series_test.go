package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestOnlyADrillProves: on a series that is new here no copy heals a node by itself before
// a drill has passed on it, or a rebuild that an operator asked for; rows are repaired all
// the same.
func TestOnlyADrillProves(t *testing.T) {
	server := func(number int, version string) policy.Input {
		in := Broken()
		all := []*state.Observation{&in.Facts.Self}
		for _, donor := range in.Facts.Donors {
			all = append(all, &donor.State.Observation)
		}
		for _, o := range all {
			o.Flavor, o.Version, o.VersionNumber = "mysql", version, number
		}
		return in
	}
	old := server(80042, "8.0.42")
	by := func(but func(*policy.Input)) policy.Input {
		in, facts := old, *old.Facts
		in.Facts = &facts
		but(&in)
		return in
	}
	for name, c := range map[string]struct {
		in   policy.Input
		acts bool
		says string // guard versions
	}{
		"never drilled":           {old, false, "rebuilds are untested on MySQL 8.0"},
		"an operator's":           {by(func(in *policy.Input) { in.Manual = true }), true, "rebuilds are untested on MySQL 8.0"},
		"drilled":                 {by(func(in *policy.Input) { in.Facts.VerifiedSeries = model.VerifiedSeries{"MySQL 8.0": "x"} }), true, ""},
		"drilled on another":      {by(func(in *policy.Input) { in.Facts.VerifiedSeries = model.VerifiedSeries{"MySQL 8.4": "x"} }), false, "rebuilds are untested"},
		"let in by older release": {server(80406, "8.4.6"), true, "rebuilds are untested on MySQL 8.4"},
		"what the tests run on":   {server(90704, "9.7.4"), true, ""},
	} {
		d := policy.Decide(c.in, Now)
		i := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == "versions" })
		if g := d.Guards[i]; d.WouldAct != c.acts || (c.says == "") == strings.Contains(g.Value, "untested") || !strings.Contains(g.Value, c.says) ||
			(g.Verdict == model.Pass) != c.acts || !c.acts && !strings.Contains(g.Hint, "resilver rebuild") {
			t.Errorf("%s: acts %t, %+v", name, d.WouldAct, g)
		}
	}
}
