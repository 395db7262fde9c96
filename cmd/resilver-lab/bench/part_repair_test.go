package bench

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
	return &Result{Part: OfRepair, Engine: engine, Server: engine + " 1.2.3", Command: "resilver-lab bench --only repair", Rounds: 1,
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

// TestParts: results of both parts, and of several days, make one page, in
// whatever order they come.
func TestParts(t *testing.T) {
	page, err := Document([]*Result{repaired(lab.MySQL), resultOf(lab.MySQL), repaired(lab.MariaDB)})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"## mysql 1.2.3\n", "## Repair of single rows\n", "### mysql 1.2.3, repair\n", "### mariadb 1.2.3, repair\n", "with 209 MB"} {
		if strings.Count(string(page), want) != 1 {
			t.Errorf("the page does not say once: %q", want)
		}
	}
	page, err = Document([]*Result{repaired(lab.MySQL)})
	if err != nil || strings.Contains(string(page), "**The old way**") || !strings.Contains(string(page), "| 1.25 × | ≤ 1.25 × | met |") {
		t.Errorf("a page of repair alone: %v\n%s", err, page)
	}
}

// TestPageIsOfResults: the page in docs is the one that the kept results make.
func TestPageIsOfResults(t *testing.T) {
	var all []*Result
	for _, part := range Parts() {
		text, err := os.ReadFile(filepath.Join("results", part+".json"))
		if err != nil {
			t.Fatal(err)
		}
		var some []*Result
		if err := json.Unmarshal(text, &some); err != nil {
			t.Fatal(err)
		}
		all = append(all, some...)
	}
	want, err := Document(all)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile("../../../docs/performance.md")
	if err != nil || string(got) != string(want) {
		t.Errorf("docs/performance.md is another one: make bench PARTS= writes it; %v", err)
	}
}
