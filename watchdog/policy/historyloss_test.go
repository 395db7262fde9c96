package policy_test

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// TestLostHistoryWaitsForAnOperator checks that a replica with transactions that the primary has lost is neither
// rebuilt nor a donor until an operator decides.
func TestLostHistoryWaitsForAnOperator(t *testing.T) {
	loss := model.HistoryLoss{Primary: "db1", Description: "db1's binary logs were reset", Since: state.StampOf(Now.Add(-time.Hour))}
	in, said := Broken(), AssessOnce(ReplicaObservation(), *loss.DataCondition("db1"))
	in.State = said.State
	if d := policy.Decide(in, Now); d.WouldAct || d.Remedy != state.RemedyWait || !strings.Contains(said.Hint, "`resilver accept db1`") {
		t.Errorf("undecided: rung %s, would act %t, %q", d.Remedy, d.WouldAct, said.Detail)
	}
	if d := loss.DataCondition(""); !strings.Contains(d.Hint(), "`resilver accept db1`") {
		t.Errorf("while no primary is known: %q", d.Hint())
	}
	accepted := model.Acceptance{Node: "db1", By: "ann", At: state.StampOf(Now)}
	loss.Resolution = accepted.String()
	said = AssessOnce(ReplicaObservation(), *loss.DataCondition("db1"))
	in.State = said.State
	in.Facts.Errant.Problem = "uuid-db1:500-510"
	in.Facts.Donors[1].State.Diagnosis = said.Diagnosis // db3 is in the same state
	Change(in.View, "db3", func(n *state.NodeView) {
		n.Class, n.Reason, n.Since = state.ClassDivergent, state.DiscardedHistory, loss.Since
	})
	if d := policy.Decide(in, Now); !d.WouldAct || d.Donor != "db1" {
		t.Errorf("accepted: would act %t from %q; failing %+v", d.WouldAct, d.Donor, model.Failing(d.Guards))
	}
}

func TestDiscardedHistoryKeepsOtherGuards(t *testing.T) {
	loss := model.HistoryLoss{Primary: "db1", Resolution: "ann decided", Since: state.StampOf(Now.Add(-time.Hour))}
	for _, guard := range []string{"paused", "not-delayed"} {
		in, obs := Broken(), ReplicaObservation()
		if guard == "paused" {
			in.Lease.Pauses = []model.Pause{{Node: "db2", By: "ann"}}
		} else {
			obs.Sources[0].Delay = time.Hour
			in.Facts.Self.Sources[0].Delay = time.Hour
		}
		in.State = AssessOnce(obs, *loss.DataCondition("db1")).State

		d := policy.Decide(in, Now)
		if failing := model.Failing(d.Guards); d.WouldAct || len(failing) == 0 || failing[0].ID != guard {
			t.Errorf("%s: would act %t; failing %+v", guard, d.WouldAct, failing)
		}
	}
}
