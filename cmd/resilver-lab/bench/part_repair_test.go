package bench

import (
	"slices"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// repaired is a result of repair that meets each goal at its limit.
func repaired(engine string) *Result {
	o := Options{DataMB: 3000, SmallMB: 100}
	fs := repairFigures(&o)
	for _, f := range fs {
		fs.add(f.Name, 0.8)
	}
	fs.find(rowRepaired.of(3000).Name).Values = nil
	fs.add(rowRepaired.of(3000).Name, 1)
	return &Result{Part: OfRepair, Engine: engine, Server: engine + " 1.2.3", Command: "resilver-lab bench --only repair", Rounds: 1, DataMB: o.DataMB, SmallMB: o.SmallMB,
		Figures: fs.measured(), Verdicts: judge(repairGoals(&o), engine, fs)}
}

// TestRepairGoals: each is met at its limit, and missed beyond it.
func TestRepairGoals(t *testing.T) {
	r := repaired(lab.MySQL)
	if !r.Met() {
		t.Errorf("%+v", r.Verdicts)
	}
	for goal, values := range [][2]float64{{0.9, 1.01}, {0.5, 0.7}} {
		fs := figures(repaired(lab.MySQL).Figures)
		for i, mb := range []int{100, 3000} {
			fs.find(rowRepaired.of(mb).Name).Values = nil
			fs.add(rowRepaired.of(mb).Name, values[i])
		}
		for i, v := range judge(repairGoals(&Options{SmallMB: 100, DataMB: 3000}), lab.MySQL, fs) {
			if v.Met == (i == goal) {
				t.Errorf("with %v s, %q is %s", values, v.Goal, v.Word())
			}
		}
	}
}

// TestScattered: each row is named once, the last one too.
func TestScattered(t *testing.T) {
	if got, want := scattered(5, 15, 2), []string{" WHERE id IN (5,10)", " WHERE id IN (15)"}; !slices.Equal(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
