package watchdog

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// TestNewerServers: a server of a later series than any known is healed like the
// newest known, and its plan and the log say so, the log once.
func TestNewerServers(t *testing.T) {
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
		in := broken()
		all := []*state.Observation{&in.Facts.Self}
		for _, donor := range in.Facts.Donors {
			all = append(all, &donor.State.Observation)
		}
		for _, o := range all {
			o.Flavor, o.Version, o.VersionNumber = c.flavor, c.version, c.number
		}
		d := Decide(in, now)
		if !d.WouldAct {
			t.Errorf("%s: refused: %+v", c.version, Failing(d.Guards))
		}
		for _, g := range d.Guards {
			if g.ID == "versions" && (!strings.HasPrefix(g.Value, in.Facts.Methods[0]) || strings.Contains(g.Value, "newer") != (c.like != "") || !strings.HasSuffix(g.Value, c.like)) {
				t.Errorf("%s: guard versions says %q", c.version, g.Value)
			}
		}
		var log bytes.Buffer
		l := &Loop{o: LoopOptions{Logger: slog.New(slog.NewTextHandler(&log, nil))}}
		for range 3 {
			l.obs = in.Facts.Self
			l.remember()
		}
		if got := strings.Count(log.String(), "level=WARN"); (got == 1) != (c.like != "") || got > 1 {
			t.Errorf("%s: %d warnings: %s", c.version, got, log.String())
		}
	}
}

// TestOnlyADrillProves: on a series that is new here no copy heals a node by itself before
// a drill has passed on it, or a rebuild that an operator asked for; rows are repaired all
// the same.
func TestOnlyADrillProves(t *testing.T) {
	server := func(number int, version string) Input {
		in := broken()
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
	by := func(but func(*Input)) Input {
		in, facts := old, *old.Facts
		in.Facts = &facts
		but(&in)
		return in
	}
	for name, c := range map[string]struct {
		in   Input
		acts bool
		says string // guard versions
	}{
		"never drilled":           {old, false, "rebuilds are untested on MySQL 8.0"},
		"an operator's":           {by(func(in *Input) { in.Manual = true }), true, "rebuilds are untested on MySQL 8.0"},
		"drilled":                 {by(func(in *Input) { in.Facts.Proven = Proven{"MySQL 8.0": "x"} }), true, ""},
		"drilled on another":      {by(func(in *Input) { in.Facts.Proven = Proven{"MySQL 8.4": "x"} }), false, "rebuilds are untested"},
		"let in by older release": {server(80406, "8.4.6"), true, "rebuilds are untested on MySQL 8.4"},
		"what the tests run on":   {server(90704, "9.7.4"), true, ""},
	} {
		d := Decide(c.in, now)
		i := slices.IndexFunc(d.Guards, func(g Guard) bool { return g.ID == "versions" })
		if g := d.Guards[i]; d.WouldAct != c.acts || (c.says == "") == strings.Contains(g.Value, "untested") || !strings.Contains(g.Value, c.says) ||
			(g.Verdict == Pass) != c.acts || !c.acts && !strings.Contains(g.Cure, "resilver rebuild") {
			t.Errorf("%s: acts %t, %+v", name, d.WouldAct, g)
		}
	}
}

// TestWantsProof: a healthy replica says what is missing, and what ends that, until a drill
// has passed; the primary, which is never rebuilt, does not. After one that failed it begins
// none by itself for a while.
func TestWantsProof(t *testing.T) {
	var proven Proven
	leases := &pastAlone{}
	l := &Loop{o: LoopOptions{Node: "db2", Policy: fixed(Policy{}), Proven: func() Proven { return proven }, Leases: leases}, obs: state.Observation{Flavor: "mysql", VersionNumber: 80042}}
	if l.WantsProof() {
		t.Error("the primary wants a drill")
	}
	l.obs.Sources = []state.SourceStatus{{}}
	if o := said(l); !l.WantsProof() || o.Cure != "run "+ProvesHow+" on "+l.o.Node || !strings.Contains(o.Plain, "MySQL 8.0") {
		t.Errorf("it says %+v", o)
	}
	for ago, wants := range map[time.Duration]bool{time.Hour: false, 8 * 24 * time.Hour: true} {
		leases.history = []Record{{Node: "db2", Trigger: state.TriggerDrill, Outcome: Failed, Ended: state.StampOf(time.Now().Add(-ago))}}
		if l.WantsProof() != wants {
			t.Errorf("%s after a drill that failed: wants one %t", ago, !wants)
		}
	}
	l.lastSeen, l.state = l.obs, inState(state.RowMissing)
	if o := said(l); !strings.Contains(o.Plain, "must be started manually") || !strings.Contains(o.Cure, "resilver rebuild") {
		t.Errorf("of a broken node it says %+v", o)
	}
	if proven = (Proven{"MySQL 8.0": "a"}); l.WantsProof() || said(l).Cure != "" {
		t.Error("a drill has passed")
	}
}

// pastAlone has a history, and is asked for nothing else.
type pastAlone struct {
	Leases
	history []Record
}

func (r *pastAlone) State() LeaseState { return LeaseState{History: r.history} }
