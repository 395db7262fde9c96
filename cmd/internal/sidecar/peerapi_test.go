package sidecar

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"resilver/watchdog/state"
)

// TestNonMembersLearnOnlyWhetherNodeIsPrimary checks that a node that is being installed learns nothing about the
// server's data.
func TestNonMembersLearnOnlyWhetherNodeIsPrimary(t *testing.T) {
	obs := state.Observation{Reachable: true, Executed: "said", Err: "said", Sources: []state.SourceStatus{{Host: "said", Applier: state.ThreadStatus{Message: "said"}}}}
	for _, sources := range []int{0, 1} {
		obs.Sources = obs.Sources[:sources:1]
		got := stateForNonMembers(obs, &state.PrimaryRecord{Node: "said", Epoch: 7})
		text, err := json.Marshal(got)
		if err != nil || strings.Contains(string(text), "said") || !got.Observation.Writable() || len(got.Observation.Sources) != sources || got.Report.Epoch != 7 {
			t.Errorf("%s, %v", text, err)
		}
	}
}

func TestEveryPeerRequestHasAHandler(t *testing.T) {
	for question, answer := range reflect.ValueOf((&Sidecar{}).handlers()).Fields() {
		if answer.IsNil() {
			t.Errorf("nobody answers %s", question.Name)
		}
	}
}
