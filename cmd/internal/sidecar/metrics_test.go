package sidecar

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// TestGuardFailingFollowsTheLastDecision checks that a failing guard returns to 0 once a later decision omits it, or no
// rebuild is due.
func TestGuardFailingFollowsTheLastDecision(t *testing.T) {
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	shown := func(want ...string) {
		t.Helper()
		failing := map[string]bool{}
		for _, id := range want {
			failing[id] = true
		}
		seen := gatherFailingGuards(t, m.registry)
		if len(seen) != len(policy.GuardIDs()) {
			t.Errorf("%d guards are shown, there are %d", len(seen), len(policy.GuardIDs()))
		}
		for id, value := range seen {
			if value != boolToFloat(failing[id]) {
				t.Errorf("%s is %v, want %v", id, value, boolToFloat(failing[id]))
			}
		}
	}
	decided := func(remedy state.Remedy, guards ...model.Guard) {
		m.recordObservation(state.State{}, model.Decision{Remedy: remedy, Guards: guards})
	}
	errant := model.Guard{ID: "errant", Verdict: model.Fail}
	lease := model.Guard{ID: "lease", Verdict: model.Unknown}
	shown()
	decided(state.RemedyRebuild, lease, errant)
	shown("errant", "lease")
	decided(state.RemedyRebuild, lease) // a quick evaluation that omits the errant guard
	shown("lease")
	decided(state.RemedyNone, lease)
	shown()
}

// gatherFailingGuards returns the values of resilver_guard_failing by guard.
func gatherFailingGuards(t *testing.T, r *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]float64{}
	for _, f := range families {
		if f.GetName() != "resilver_guard_failing" {
			continue
		}
		for _, one := range f.GetMetric() {
			for _, l := range one.GetLabel() {
				if l.GetName() == "guard" {
					out[l.GetValue()] = one.GetGauge().GetValue()
				}
			}
		}
	}
	return out
}

// TestIsolationMetricIsAbsentWhileConnected checks that the metric is removed, because 0 would be a valid timestamp.
func TestIsolationMetricIsAbsentWhileConnected(t *testing.T) {
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	shown := func() bool {
		families, err := m.registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "resilver_cut_off_timestamp_seconds" {
				return f.GetMetric()[0].GetGauge().GetValue() == 1e9
			}
		}
		return false
	}
	m.setIsolation(&model.Isolation{Since: state.StampOf(time.Unix(1e9, 0))})
	if !shown() {
		t.Error("it is not shown")
	}
	if m.setIsolation(nil); shown() {
		t.Error("it stays")
	}
}

// TestMetricsContainNoServerMessages matters because anyone can read the metrics, and a server's error message may
// contain row data.
func TestMetricsContainNoServerMessages(t *testing.T) {
	const said = "Duplicate entry 'bob' for key"
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	m.recordObservation(state.State{}.With(state.Condition{ID: state.RowMissing, Quoted: said}),
		model.Decision{Remedy: state.RemedyRebuild, Guards: []model.Guard{{ID: "errant", Verdict: model.Fail, Value: said, Reason: said}}})
	for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill} {
		failed := model.Record{Trigger: trigger, Outcome: model.Failed, Error: said, DonorFault: said}
		m.recordOutcome(failed)
		m.setLastDrill(&failed)
	}
	families, err := m.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if strings.Contains(f.String(), "bob") {
			t.Error(f)
		}
	}
}

// TestEveryCurrentConditionIsExported checks that the metrics show all conditions, not only the most severe, and drop
// those that have cleared.
func TestEveryCurrentConditionIsExported(t *testing.T) {
	m := newMetrics(prometheus.NewRegistry(), "test", "test")
	for _, is := range [][]state.Condition{{{ID: state.RowMissing}, {ID: state.RowsDiffer}}, {{ID: state.RowsDiffer}}, nil} {
		m.recordObservation(state.State{}.With(is...), model.Decision{})
		shown := make(chan prometheus.Metric, 3)
		if m.conditions.Collect(shown); len(shown) != len(is) {
			t.Errorf("%d are shown of %+v", len(shown), is)
		}
	}
}
