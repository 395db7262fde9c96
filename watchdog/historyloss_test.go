package watchdog

import (
	"strings"
	"testing"
	"time"
)

// A replica that has what the primary lost is neither rebuilt nor a donor, until
// an operator has decided.
func TestLostHistoryWaitsForAnOperator(t *testing.T) {
	loss := Loss{Primary: "db1", What: "db1's binary logs were reset", Since: StampOf(now.Add(-time.Hour))}
	in, said := broken(), once(replicaObservation(), *loss.Doubt("db1"))
	in.State = said.State
	if d := Decide(in, now); d.WouldAct || d.Rung != RungWait || !strings.Contains(said.WayOut, "`resilver accept db1`") {
		t.Errorf("undecided: rung %s, would act %t, %q", d.Rung, d.WouldAct, said.Detail)
	}
	if d := loss.Doubt(""); !strings.Contains(d.WayOut, "`resilver accept db1`") {
		t.Errorf("while no primary is known: %q", d.WayOut)
	}
	accepted := Accepted{Node: "db1", By: "ann", At: StampOf(now)}
	loss.Settled = accepted.String()
	said = once(replicaObservation(), *loss.Doubt("db1"))
	in.State = said.State
	in.Facts.Errant.Text = "uuid-db1:500-510"
	in.Facts.Donors[1].State.Diagnosis = said.Diagnosis // db3 is in the same state
	change(in.View, "db3", func(n *NodeView) { n.Class, n.Reason, n.Since = ClassDivergent, ReasonOtherHistory, loss.Since })
	if d := Decide(in, now); !d.WouldAct || d.Donor != "db1" {
		t.Errorf("accepted: would act %t from %q; failing %+v", d.WouldAct, d.Donor, Failing(d.Guards))
	}
}

// TestWhatIsOfferedOfADoubt: class and reason tell the gravest; the doubt is there behind it.
func TestWhatIsOfferedOfADoubt(t *testing.T) {
	lost := (&Loss{Primary: "db1", What: "lost"}).Doubt("db1")
	missing := &Doubt{ID: ReasonObjectsMissing, Detail: "table a.b is missing"}
	own := Strays{GTIDs: "u2:1", What: []string{"a.b (1 row)"}}.Doubt("db1", Stamp{})
	runs, diverged, leads := seen(), seen(onApplier(1062, "")), seen(func(o *Observation) { o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false })
	for _, c := range []struct {
		name, self string
		obs        Observation
		by         *Doubt
		want       string
		kept       bool
	}{
		{"a broken replica waits too", "db2", diverged, lost, "unknown (history-lost)", true},
		{"the primary serves", "db1", leads, lost, "healthy (history-lost)", true},
		{"one that is down is down", "db2", seen(down), lost, "unreachable (server-down)", true},
		{"a table is missing", "db2", runs, missing, "healthy (objects-missing)", true},
		{"a primary that lacks a table is the measure itself", "db1", leads, missing, "healthy", false},
		{"it has transactions of its own", "db2", runs, own, "healthy (errant)", true},
		{"a table is missing, and more is wrong", "db2", diverged, missing, "divergent (duplicate-key)", true},
	} {
		v := cluster()
		v.Self = c.self
		s, _ := Assess(Memory{}, Looks{Own: c.obs, View: v, Doubts: []Doubt{*c.by}}, now)
		if got := s.Cause().Words(); got != c.want || s.Has(c.by.ID) != c.kept {
			t.Errorf("%s: %s, want %s: %+v", c.name, got, c.want, s.Conditions)
		}
	}
	if d := (Strays{GTIDs: "u2:1", What: []string{"FLUSH"}, Harmless: true}).Doubt("db1", Stamp{}); d != nil {
		t.Errorf("transactions without data: %+v", d)
	}
}
