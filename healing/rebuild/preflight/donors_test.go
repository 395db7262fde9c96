package preflight

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

func TestDonorMayCatchUp(t *testing.T) {
	replica := func(executed string, applier state.Thread) model.PeerState {
		source := state.SourceStatus{
			Receiver: state.ThreadStatus{Running: state.ThreadRunning},
			Applier:  state.ThreadStatus{Running: applier},
		}
		return model.PeerState{Observation: state.Observation{
			Reachable: true, Flavor: "mariadb", Executed: executed, Sources: []state.SourceStatus{source},
		}}
	}

	for name, test := range map[string]struct {
		requested   bool
		applier     state.Thread
		wantMissing string
	}{
		"requested by an operator": {true, state.ThreadRunning, ""},
		"automatic":                {false, state.ThreadRunning, "0-1-70"},
		"not applying":             {true, state.ThreadStopped, "0-1-70"},
	} {
		t.Run(name, func(t *testing.T) {
			peers := &statePeers{state: replica("0-1-71", test.applier)}
			c := factCollector{checker: &Checker{Options: Options{Peers: peers}}, ctx: t.Context(), awaitDonors: test.requested}
			c.facts.Primary = &model.PeerState{Observation: state.Observation{Flavor: "mariadb", ServerID: 1, Executed: "0-1-72"}}
			donor := policy.DonorFacts{Node: "db3", State: new(replica("0-1-69", test.applier))}

			c.checkDonorGTIDs(&donor, "0-1-70")

			if donor.Missing != policy.CheckResultOf(test.wantMissing, nil) {
				t.Errorf("the donor lacks %+v, want %q", donor.Missing, test.wantMissing)
			}
		})
	}
}
