package bench

import (
	"slices"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// passingRepairResult returns a result of the repair part that just meets every goal.
func passingRepairResult(engine string) *Result {
	o := Options{DataMB: 3000, SmallMB: 100}
	fs := repairFigures(&o)
	for _, f := range fs {
		fs.add(f.Name, 0.8)
	}
	fs.find(repairOneRow.atSize(3000).Name).Values = nil
	fs.add(repairOneRow.atSize(3000).Name, 1)
	return &Result{Part: PartRepair, Engine: engine, Server: engine + " 1.2.3", Command: "resilver-lab bench --only repair", Rounds: 1, DataMB: o.DataMB, SmallMB: o.SmallMB,
		Figures: fs.withValues(), Verdicts: evaluateGoals(repairGoals(&o), engine, fs)}
}

func TestRepairGoalsAreMetOnlyUpToTheirLimits(t *testing.T) {
	r := passingRepairResult(lab.MySQL)
	if !r.AllGoalsMet() {
		t.Errorf("%+v", r.Verdicts)
	}
	for goal, values := range [][2]float64{{0.9, 1.01}, {0.5, 0.7}} {
		fs := figures(passingRepairResult(lab.MySQL).Figures)
		for i, mb := range []int{100, 3000} {
			fs.find(repairOneRow.atSize(mb).Name).Values = nil
			fs.add(repairOneRow.atSize(mb).Name, values[i])
		}
		for i, v := range evaluateGoals(repairGoals(&Options{SmallMB: 100, DataMB: 3000}), lab.MySQL, fs) {
			if v.Met == (i == goal) {
				t.Errorf("with %v s, %q is %s", values, v.Goal, v.StatusText())
			}
		}
	}
}

func TestWhereEveryNthIDIncludesTheLastRow(t *testing.T) {
	if got, want := whereEveryNthID(5, 15, 2), []string{" WHERE id IN (5,10)", " WHERE id IN (15)"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
