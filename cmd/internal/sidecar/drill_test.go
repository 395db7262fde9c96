package sidecar

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestFailedDrillIsExportedUntilOnePasses also checks that a drill is not counted as a rebuild.
func TestFailedDrillIsExportedUntilOnePasses(t *testing.T) {
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	value := func(name, outcome string) float64 {
		t.Helper()
		families, err := m.registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, one := range f.GetMetric() {
				seen := ""
				for _, l := range one.GetLabel() {
					if l.GetName() == "outcome" {
						seen = l.GetValue()
					}
				}
				if f.GetName() == name && seen == outcome && one.GetCounter() != nil && one.GetCounter().GetValue() > 0 {
					return one.GetCounter().GetValue()
				}
				if f.GetName() == name && one.GetGauge() != nil {
					return one.GetGauge().GetValue()
				}
			}
		}
		return -1
	}
	m.setLastDrill(nil)
	if v := value("resilver_drill_failing", ""); v != -1 {
		t.Errorf("failing is %v before there was a drill", v)
	}
	r := model.Record{Trigger: state.TriggerDrill, Outcome: model.Failed}
	m.recordOutcome(r)
	m.setLastDrill(&r)
	if value("resilver_drill_failing", "") != 1 || value("resilver_drills_total", "failed") != 1 || value("resilver_rebuilds_total", "failed") != -1 {
		t.Error("a failed drill is not shown, or as a rebuild")
	}
	r.Outcome = model.Passed
	m.setLastDrill(&r)
	if value("resilver_drill_failing", "") != 0 {
		t.Error("failing after one has passed")
	}
}
