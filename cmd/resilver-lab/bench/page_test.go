package bench

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// copyResult returns a complete result of the copy part that meets every goal.
func copyResult(engine string) *Result {
	fs := passingCopyFigures(engine)
	for i := range fs {
		if len(fs[i].Values) == 0 {
			fs.add(fs[i].Name, 1.5)
		}
	}
	return &Result{Engine: engine, Server: engine + " 1.2.3", ResilverVersion: "resilver 0.4", Command: "resilver-lab bench --data 2GiB",
		Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), DurationSeconds: 600, DataMB: 2147, SmallMB: 209, PoolMB: 1073, Rounds: 3, Rate: 500, Soak: 10, Idle: 60,
		Machine: Machine{Kernel: "Linux 6", System: "Debian", Processor: "EPYC", Cores: 2, Memory: 25e9, Disk: "/dev/vda, ext4", DiskWriteSpeed: 9e8},
		Figures: fs.withValues(), Verdicts: evaluateGoals(copyGoals(nil), engine, fs)}
}

// TestPageAndTextShowResults checks that the page names the machine and the command, shows the engines side by side,
// and is the same after a JSON round trip. The terminal output must have every figure and goal.
func TestPageAndTextShowResults(t *testing.T) {
	results := []*Result{copyResult(lab.MySQL), copyResult(lab.MariaDB)}
	page, err := RenderPage(results)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"| | mysql 1.2.3 | mariadb 1.2.3 |\n|---|---|---|\n| Time from", "`mbstream` | – | ", "2147 MB of incompressible data", "500 transactions per second",
		"| Resident memory | ", "Measured on 2026-01-02 in 3 rounds (EPYC, 2 cores, 25 GB RAM). To repeat, run `make bench PARTS=copy`.\n"} {
		if strings.Count(string(page), want) != 1 {
			t.Errorf("the page does not say once: %q", want)
		}
	}
	for _, r := range results {
		printed := strings.Join(strings.Fields(r.Text()), " ")
		for _, f := range r.Figures {
			if row := f.Text + " " + formatQuantity(f.Median, f.Unit); !strings.Contains(printed, row) {
				t.Errorf("the text has no row %q", row)
			}
		}
		for _, v := range r.Verdicts {
			if row := v.Goal + " " + v.formatValue() + " " + v.FormatLimit() + " met"; !strings.Contains(printed, row) {
				t.Errorf("the text has no row %q", row)
			}
		}
	}
	text, err := json.Marshal(results)
	if err != nil {
		t.Fatal(err)
	}
	read, err := ParseResults(text)
	if err != nil {
		t.Fatal(err)
	}
	again, err := RenderPage(read)
	if err != nil || string(again) != string(page) {
		t.Errorf("the page from the JSON is another one, %v", err)
	}
}

func TestTextReportsMissedGoals(t *testing.T) {
	r := copyResult(lab.MySQL)
	r.Verdicts[0].Met = false
	r.Verdicts[1].Measured, r.Verdicts[1].Met = false, false

	printed := strings.Join(strings.Fields(r.Text()), " ")
	for i, word := range []string{"NOT met", "not measured"} {
		v := r.Verdicts[i]
		row := v.Goal + " " + v.formatValue() + " " + v.FormatLimit() + " " + word
		if !strings.Contains(printed, row) {
			t.Errorf("the text has no row %q", row)
		}
	}
}

// TestPageHasOneTablePerPart passes the results of two parts in mixed order. The page must have a table for each part,
// and one for idle sidecars.
func TestPageHasOneTablePerPart(t *testing.T) {
	page, err := RenderPage([]*Result{passingRepairResult(lab.MySQL), copyResult(lab.MySQL), passingRepairResult(lab.MariaDB)})
	if err != nil {
		t.Fatal(err)
	}
	for want, n := range map[string]int{"\n| | ": 3, "| | mysql 1.2.3 |\n": 2, "| | mysql 1.2.3 | mariadb 1.2.3 |\n": 1, "row, 100 MB | 0.80 s | 0.80 s |\n": 1, "row, 3000 MB | 1.00 s | 1.00 s |\n": 1} {
		if strings.Count(string(page), want) != n {
			t.Errorf("the page does not say %d times %q:\n%s", n, want, page)
		}
	}
}

func TestSpreadHasTheDecimalsOfTheMedian(t *testing.T) {
	figs := commitFigures(nil)
	latency := figs.find(asynchronous.latency().Name)
	latency.Unit = unitRatio
	for _, value := range []float64{0.96, 0.99, 1.02} {
		figs.add(latency.Name, value)
	}

	got, err := partResults{{Part: PartCommit, Figures: figs}}.TableWithSpread()
	if want := "0.99 × (0.96–1.02)"; err != nil || !strings.Contains(got, want) {
		t.Errorf("the table lacks %q: %v\n%s", want, err, got)
	}
}

// TestManualPageMatchesStoredResults checks that docs/performance.md is up to date with results/.
func TestManualPageMatchesStoredResults(t *testing.T) {
	var all []*Result
	for _, part := range PartNames() {
		text, err := os.ReadFile(filepath.Join("results", part+".json"))
		if err != nil {
			t.Fatal(err)
		}
		some, err := ParseResults(text)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, some...)
	}
	want, err := RenderPage(all)
	if err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile("../../../docs/performance.md")
	if err != nil || string(got) != string(want) {
		t.Errorf("docs/performance.md is another one: make bench PARTS= writes it; %v", err)
	}
}
