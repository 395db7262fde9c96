package watchdog

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// A replica that has what the primary lost is neither rebuilt nor a donor, until
// an operator has decided.
func TestLostHistoryWaitsForAnOperator(t *testing.T) {
	loss := Loss{Primary: "db1", What: "db1's binary logs were reset", Since: state.StampOf(now.Add(-time.Hour))}
	in, said := broken(), once(replicaObservation(), *loss.Doubt("db1"))
	in.State = said.State
	if d := Decide(in, now); d.WouldAct || d.Rung != state.RungWait || !strings.Contains(said.Cure, "`resilver accept db1`") {
		t.Errorf("undecided: rung %s, would act %t, %q", d.Rung, d.WouldAct, said.Detail)
	}
	if d := loss.Doubt(""); !strings.Contains(d.Cure(), "`resilver accept db1`") {
		t.Errorf("while no primary is known: %q", d.Cure())
	}
	accepted := Accepted{Node: "db1", By: "ann", At: state.StampOf(now)}
	loss.Settled = accepted.String()
	said = once(replicaObservation(), *loss.Doubt("db1"))
	in.State = said.State
	in.Facts.Errant.Text = "uuid-db1:500-510"
	in.Facts.Donors[1].State.Diagnosis = said.Diagnosis // db3 is in the same state
	change(in.View, "db3", func(n *state.NodeView) {
		n.Class, n.Reason, n.Since = state.ClassDivergent, state.OtherHistory, loss.Since
	})
	if d := Decide(in, now); !d.WouldAct || d.Donor != "db1" {
		t.Errorf("accepted: would act %t from %q; failing %+v", d.WouldAct, d.Donor, Failing(d.Guards))
	}
}
