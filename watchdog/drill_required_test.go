package watchdog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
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

// TestWantsProof: a healthy replica says what is missing, and what ends that, until a drill
// has passed; the primary, which is never rebuilt, does not. After one that failed it begins
// none by itself for a while.
func TestWantsProof(t *testing.T) {
	var proven model.VerifiedSeries
	leases := &pastAlone{}
	l := &Loop{opts: LoopOptions{Node: "db2", Policy: Fixed(policy.Policy{}), VerifiedSeries: func() model.VerifiedSeries { return proven }, Leases: leases}, obs: state.Observation{Flavor: "mysql", VersionNumber: 80042}}
	if l.NeedsDrill() {
		t.Error("the primary wants a drill")
	}
	l.obs.Sources = []state.SourceStatus{{}}
	if o := said(l); !l.NeedsDrill() || o.Hint != "run "+model.DrillHint+" on "+l.opts.Node || !strings.Contains(o.Plain, "MySQL 8.0") {
		t.Errorf("it says %+v", o)
	}
	for ago, wants := range map[time.Duration]bool{time.Hour: false, 8 * 24 * time.Hour: true} {
		leases.history = []model.Record{{Node: "db2", Trigger: state.TriggerDrill, Outcome: model.Failed, Ended: state.StampOf(time.Now().Add(-ago))}}
		if l.NeedsDrill() != wants {
			t.Errorf("%s after a drill that failed: wants one %t", ago, !wants)
		}
	}
	l.lastReachable, l.state = l.obs, InState(state.RowMissing)
	if o := said(l); !strings.Contains(o.Plain, "must be started manually") || !strings.Contains(o.Hint, "resilver rebuild") {
		t.Errorf("of a broken node it says %+v", o)
	}
	if proven = (model.VerifiedSeries{"MySQL 8.0": "a"}); l.NeedsDrill() || said(l).Hint != "" {
		t.Error("a drill has passed")
	}
}

// pastAlone has a history, and is asked for nothing else.
type pastAlone struct {
	model.Leases
	history []model.Record
}

func (r *pastAlone) State() model.ConsensusState { return model.ConsensusState{History: r.history} }
