package sidecar

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestOutageEstimateIncludesCloneOnlyWithWipeFirst: only a rebuild that wipes first is away while it copies.
func TestOutageEstimateIncludesCloneOnlyWithWipeFirst(t *testing.T) {
	stage := model.StepTime{Name: state.StepStage, Seconds: 100}
	beside := model.Record{Outcome: model.Healed, Bytes: 1000, OutageSeconds: new(2.0), Steps: []model.StepTime{stage}}
	wiped := model.Record{Outcome: model.Healed, Bytes: 1000, OutageSeconds: new(110.0), Steps: []model.StepTime{{Name: state.StepWipe}, stage}}
	for name, c := range map[string]struct {
		history []model.Record
		wipes   bool
		want    float64
	}{
		"beside, after a wipe":     {[]model.Record{wiped, beside}, false, 2},
		"a wipe, after one beside": {[]model.Record{beside}, true, 202},
		"a wipe, after a wipe":     {[]model.Record{wiped}, true, 200},
	} {
		if got := estimateRebuild(c.history, 2000, c.wipes); got.OutageSeconds == nil || *got.OutageSeconds != c.want {
			t.Errorf("%s: want an outage of %v s: %+v", name, c.want, got)
		}
	}
	if got := estimateRebuild([]model.Record{wiped}, 2000, false); got.OutageSeconds != nil {
		t.Errorf("an outage of %v s is told by a wipe alone", *got.OutageSeconds)
	}
}
