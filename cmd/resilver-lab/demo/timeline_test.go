package demo

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func brokenPlan(wouldAct bool) *admin.Plan {
	return &admin.Plan{
		WouldAct: wouldAct,
		Diagnosis: state.Diagnosis{Class: state.ClassDivergent, Reason: "row-missing",
			Detail: "applier error 1032: Worker 1 failed executing transaction 'u:5' at source log binlog.000001, end_log_pos 8664; Can't find record in 'faults'"},
		Guards: []model.Guard{{ID: "broken-long-enough", Verdict: model.Pass}},
	}
}

func nodeInStep(step state.Step) *admin.NodeStatus {
	return &admin.NodeStatus{Name: "db2", Rebuild: &state.Progress{Step: step, Donor: "db3"}}
}

func TestTimelineReportsEachMilestoneOnceAndInOrder(t *testing.T) {
	mine, other := &model.LeaseInfo{Holder: "db2", Donor: "db3", Token: 7}, &model.LeaseInfo{Holder: "db3"}
	tests := []struct {
		name  string
		snaps []snapshot
		want  string
	}{
		{"nothing is known", []snapshot{{}, {}}, ""},
		{"a fault that a rebuild cannot fix", []snapshot{{plan: &admin.Plan{Diagnosis: state.Diagnosis{Class: state.ClassCredential}}}}, ""},
		{"detected once", []snapshot{{plan: brokenPlan(false)}, {plan: brokenPlan(false)}}, "detected"},
		{"a safety check fails while another node has the lease", []snapshot{{plan: brokenPlan(false), lease: other}}, "detected"},
		{"confirmed once the safety checks pass", []snapshot{{plan: brokenPlan(false), lease: other}, {plan: brokenPlan(true)}}, "detected confirmed"},
		{"step by step", []snapshot{
			{plan: brokenPlan(false)}, {plan: brokenPlan(true)}, {lease: mine}, {self: nodeInStep(state.StepPreflight), lease: mine},
			{self: nodeInStep(state.StepStage)}, {self: nodeInStep(state.StepTestStart)}, {self: nodeInStep(state.StepStop)},
			{self: nodeInStep(state.StepStart)}, {record: &model.Record{}},
			{record: &model.Record{Outcome: model.Healed}},
		}, "detected confirmed lease cloning tested swapped replicating"},
		{"a repair has no clone milestones", []snapshot{{plan: brokenPlan(true)}, {self: nodeInStep(state.StepRepair)},
			{record: &model.Record{Outcome: model.Healed, Method: "repair", Repaired: &model.RepairSummary{From: "db1"}}}}, "detected confirmed lease repaired replicating"},
		{"milestones between two snapshots are reported too", []snapshot{{plan: brokenPlan(false)}, {self: nodeInStep(state.StepVerify)}},
			"detected confirmed lease cloning tested swapped"},
		{"a rebuild that failed does not replicate", []snapshot{{self: nodeInStep(state.StepStage)}, {record: &model.Record{Outcome: model.Failed}}},
			"detected confirmed lease cloning"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := newTimeline("db2")
			var got []string
			for i, snap := range tt.snaps {
				for _, l := range s.advance(time.Unix(int64(i), 0), snap) {
					if l.text == "" {
						t.Errorf("%s has no words", l.milestone)
					}
					got = append(got, l.milestone.String())
				}
			}
			if text := strings.Join(got, " "); text != tt.want {
				t.Errorf("told %q, want %q", text, tt.want)
			}
		})
	}
}

func TestTimelineOmitsTheErrorPreamble(t *testing.T) {
	lines := newTimeline("db2").advance(time.Unix(0, 0), snapshot{plan: brokenPlan(false)})
	if want := "db2 is broken (row-missing): Can't find record in 'faults'"; lines[0].text != want {
		t.Errorf("told %q, want %q", lines[0].text, want)
	}
}

func TestProgressBarAppearsOnlyWhileCloning(t *testing.T) {
	left := 2.0
	for _, tt := range []struct {
		progress *state.Progress
		want     string
	}{
		{nil, ""},
		{&state.Progress{Step: state.StepStage, Bytes: 3, BytesTotal: 4}, ""},
		{&state.Progress{Step: state.StepTestStart, Bytes: 3e8, BytesTotal: 4e8}, ""},
		{&state.Progress{Step: state.StepStage, Bytes: 1e8, BytesTotal: 4e8, Rate: 5e7, ETASeconds: &left},
			"[######..................]  25%  100 of about 400 MB  50 MB/s  2 s left"},
		{&state.Progress{Step: state.StepStage, Bytes: 5e8, BytesTotal: 4e8}, "[########################] 100%  500 of about 400 MB"},
	} {
		if got := formatProgressBar(tt.progress); got != tt.want {
			t.Errorf("bar(%+v) = %q, want %q", tt.progress, got, tt.want)
		}
	}
}

// TestTimelineNamesNoMethodBeforeItIsKnown checks the events up to the lease, whichever snapshots were missed. They
// must not mention a clone or a donor, because a repair may follow, nor a diagnosis from after the repair.
func TestTimelineNamesNoMethodBeforeItIsKnown(t *testing.T) {
	lease := &model.LeaseInfo{Holder: "db2", Donor: "db3"}
	for _, plan := range []*admin.Plan{nil, brokenPlan(false), brokenPlan(true), {Diagnosis: state.Diagnosis{Class: state.ClassHealthy}}} {
		for _, l := range newTimeline("db2").advance(time.Unix(0, 0), snapshot{plan: plan, lease: lease}) {
			if strings.Contains(l.text, "clone") || strings.Contains(l.text, "db3") || strings.Contains(l.text, "healthy") {
				t.Errorf("by the plan %+v it told %q", plan, l.text)
			}
		}
	}
}
