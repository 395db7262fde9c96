package role

import (
	"testing"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

func TestFailoverShowsTheCandidatesBacklog(t *testing.T) {
	plan := &failoverPlan{
		record:    &state.PrimaryRecord{Node: "db1"},
		candidate: "db2",
		ranking: promotion.Ranking{
			{Node: promotion.Node{Name: "db2"}, Executed: modeltest.Set("0-1-100"), Expected: modeltest.Set("0-1-300")},
			{Node: promotion.Node{Name: "db3"}, Executed: modeltest.Set("0-1-200"), Expected: modeltest.Set("0-1-350"), Complete: true},
		},
	}
	progress := plan.condition()
	if progress.N != 250 {
		t.Errorf("%+v", progress)
	}

	replica := state.State{}.With(state.Condition{ID: state.ReceiverStopped})
	if health := replica.With(progress).Health(); health != state.HealthCatchingUp {
		t.Errorf("a replica that applies its backlog is %s", health)
	}
	for _, s := range []state.State{replica, replica.With(progress, state.Condition{ID: state.RowMissing})} {
		if s.Health() != state.HealthBroken {
			t.Errorf("%+v is %s", s.Conditions, s.Health())
		}
	}
}
