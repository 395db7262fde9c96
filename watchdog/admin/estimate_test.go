package admin

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestOutageEstimateIncludesCloneOnlyWithWipeFirst checks that the estimated downtime includes the clone only for a
// wipe-first rebuild.
func TestOutageEstimateIncludesCloneOnlyWithWipeFirst(t *testing.T) {
	stage := model.StepTime{Name: state.StepStage, Seconds: 100}
	normal := model.Record{Outcome: model.Healed, Bytes: 1000, OutageSeconds: new(2.0), Steps: []model.StepTime{stage}}
	wiped := model.Record{Outcome: model.Healed, Bytes: 1000, OutageSeconds: new(110.0), Steps: []model.StepTime{{Name: state.StepWipe}, stage}}
	for name, c := range map[string]struct {
		history   []model.Record
		wipeFirst bool
		want      float64
	}{
		"normal rebuild after a wipe-first one":     {[]model.Record{wiped, normal}, false, 2},
		"wipe-first rebuild after a normal one":     {[]model.Record{normal}, true, 202},
		"wipe-first rebuild after a wipe-first one": {[]model.Record{wiped}, true, 200},
	} {
		if got := EstimateRebuild(c.history, 2000, c.wipeFirst); got.OutageSeconds == nil || *got.OutageSeconds != c.want {
			t.Errorf("%s: want an outage of %v s: %+v", name, c.want, got)
		}
	}
	if got := EstimateRebuild([]model.Record{wiped}, 2000, false); got.OutageSeconds != nil {
		t.Errorf("an outage of %v s is told by a wipe alone", *got.OutageSeconds)
	}
}

// TestCloneTimeIsEstimatedFromRecordedRate also checks that a record without bytes or without a clone duration gives no
// estimate.
func TestCloneTimeIsEstimatedFromRecordedRate(t *testing.T) {
	staged := func(seconds float64) []model.StepTime {
		return []model.StepTime{{Name: state.StepPreflight, Seconds: 1}, {Name: state.StepStage, Seconds: seconds}}
	}
	if s := estimateCloneSeconds(model.Record{Bytes: 100, Steps: staged(10)}, 50); s == nil || *s != 5 {
		t.Errorf("50 bytes at 10 a second: %v", s)
	}
	for _, r := range []model.Record{{Bytes: 100}, {Steps: staged(10)}, {Bytes: 100, Steps: staged(0)}} {
		if s := estimateCloneSeconds(r, 50); s != nil {
			t.Errorf("%+v tells %v", r, *s)
		}
	}
}
