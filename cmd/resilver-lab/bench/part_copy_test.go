package bench

import (
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// passingCopyFigures returns figures of the copy part that just meet every goal of an engine.
func passingCopyFigures(engine string) figures {
	fs := copyFigures(&Options{Engine: engine})
	values := map[string]float64{
		clonePlainTCP.Name: 100, cloneTLS.Name: 130, cloneBackupPipeline.Name: 115, cloneResilver.Name: 115,
		downtimeRestart.Name: 10, downtimeRebuild.Name: 3, downtimeManualRebuild.Name: 15, downtimeRestartLoaded.Name: 10, downtimeRebuildLoaded.Name: 3, downtimeRestartSmall.Name: 10, downtimeRebuildSmall.Name: 3,
		commitDuringClone.Name: 150, idleRSS.Name: 25, idleAnon.Name: 15, idleCPU.Name: 0.5, idleStatements.Name: 6,
	}
	for name, value := range values {
		if fs.find(name) != nil {
			fs.add(name, value)
		}
	}
	return fs
}

func TestGoalsMetAtTheirLimit(t *testing.T) {
	for _, engine := range lab.Engines() {
		r := Result{Verdicts: evaluateGoals(copyGoals(nil), engine, passingCopyFigures(engine))}
		for _, v := range r.Verdicts {
			if !v.Met || !v.Measured || v.StatusText() != "met" {
				t.Errorf("%s: %s: %v, want it met: %s", engine, v.Goal, v.Value, v.FormatLimit())
			}
		}
		if !r.AllGoalsMet() {
			t.Errorf("%s: the run is not met", engine)
		}
	}
}

// TestEachGoalCanFail checks that every goal is missed if a figure is beyond its limit, or was not measured.
func TestEachGoalCanFail(t *testing.T) {
	worse := map[string]float64{cloneResilver.Name: 1000, downtimeRebuild.Name: 1000, downtimeRebuildLoaded.Name: 1000, downtimeRebuildSmall.Name: 1000, downtimeManualRebuild.Name: 1,
		commitDuringClone.Name: 151, idleRSS.Name: 26, idleAnon.Name: 16, idleCPU.Name: 0.6, idleStatements.Name: 6.1}
	for _, engine := range lab.Engines() {
		failed := map[string]bool{}
		for name, value := range worse {
			fs := passingCopyFigures(engine)
			f := fs.find(name)
			f.Values = nil
			for _, v := range evaluateGoals(copyGoals(nil), engine, fs) {
				if !v.Measured && (v.Met || v.StatusText() != "not measured") {
					t.Errorf("%s: %s: met, though %s was not measured", engine, v.Goal, name)
				}
			}
			fs.add(name, value)
			r := Result{Verdicts: evaluateGoals(copyGoals(nil), engine, fs)}
			if r.AllGoalsMet() {
				t.Errorf("%s: a run with %s %v is met", engine, name, value)
			}
			for _, v := range r.Verdicts {
				failed[v.Goal] = failed[v.Goal] || !v.Met
			}
		}
		for goal, seen := range failed {
			if !seen {
				t.Errorf("%s: nothing fails the goal %q", engine, goal)
			}
		}
	}
}

func TestResultWithoutVerdictsDoesNotMeetGoals(t *testing.T) {
	if (&Result{}).AllGoalsMet() {
		t.Error("a run that judged nothing is met")
	}
}

func TestEnginesHaveTheirOwnGoals(t *testing.T) {
	for engine, words := range map[string][2]string{lab.MySQL: {"CLONE", "mbstream"}, lab.MariaDB: {"mbstream", "CLONE"}} {
		var all strings.Builder
		for _, v := range evaluateGoals(copyGoals(nil), engine, copyFigures(&Options{Engine: engine})) {
			all.WriteString(v.Goal + "\n")
		}
		if !strings.Contains(all.String(), words[0]) || strings.Contains(all.String(), words[1]) {
			t.Errorf("%s has the goals\n%s", engine, all.String())
		}
	}
}

func TestFormatQuantityAndLimit(t *testing.T) {
	for _, c := range []struct {
		value float64
		unit  string
		want  string
	}{
		{1.234, unitSeconds, "1.23 s"}, {123.4, unitSeconds, "123.4 s"}, {61.4, unitMilliseconds, "61 ms"}, {24.66, unitMegabytes, "24.7 MB"},
		{240.66, unitMegabytes, "241 MB"}, {0.456, unitPercent, "0.46 %"}, {5, unitNone, "5.0"}, {1.2, unitRatio, "1.20 ×"},
	} {
		if got := formatQuantity(c.value, c.unit); got != c.want {
			t.Errorf("%v %q is written %q, want %q", c.value, c.unit, got, c.want)
		}
	}
	v := Verdict{Limit: 25, Unit: unitMegabytes}
	if got := v.FormatLimit(); got != "≤ 25 MB" {
		t.Errorf("the goal is written %q", got)
	}
	v = Verdict{Limit: 6, Unit: unitNone, AtLeast: true}
	if got := v.FormatLimit(); got != "≥ 6" {
		t.Errorf("the goal is written %q", got)
	}
}
