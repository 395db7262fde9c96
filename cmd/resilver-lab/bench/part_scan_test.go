package bench

import (
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
)

// scanResult returns a result of the scan part that just meets every goal, unless given overrides the values of some
// figures.
func scanResult(engine string, given map[string]float64) *Result {
	fs := scanFigures(&Options{Engine: engine})
	for i := range fs {
		value := 10.0
		switch fs[i].Name {
		case resilverScan.commitLatency.Name:
			value = 30
		case perconaScan.commitLatency.Name:
			value = 50
		}
		if v, there := given[fs[i].Name]; there {
			value = v
		}
		fs.add(fs[i].Name, value)
	}
	return &Result{Part: PartScan, Engine: engine, Server: engine + " 1.2.3", Command: "resilver-lab bench --only scan", Rounds: 1,
		Figures: fs, Verdicts: evaluateGoals(scanGoals(nil), engine, fs)}
}

func TestScanGoalsAreMetOnlyUpToTheirLimits(t *testing.T) {
	if r := scanResult(lab.MariaDB, nil); !r.AllGoalsMet() || len(r.Verdicts) != len(scanGoals(nil)) {
		t.Errorf("%+v", r.Verdicts)
	}
	for goal, name := range []string{resilverScan.duration.Name, resilverScan.commitLatency.Name, resilverScan.durationLoaded.Name} {
		for i, v := range scanResult(lab.MariaDB, map[string]float64{name: 31}).Verdicts {
			if v.Met == (i == goal) {
				t.Errorf("with %s at 31, %q is %s", name, v.Goal, v.StatusText())
			}
		}
	}
}

// TestAddedLatencyRatioIgnoresNoise checks that the ratio does not divide noise by noise if neither tool slows commits,
// and that it counts as unmeasured if a figure is missing.
func TestAddedLatencyRatioIgnoresNoise(t *testing.T) {
	for _, c := range []struct{ without, ours, theirs, want float64 }{
		{10, 30, 50, 0.5}, {10, 9, 50, 0}, {10, 11, 10.1, 0.5}, {10, 14, 8, 2},
	} {
		fs := scanFigures(&Options{Engine: lab.MariaDB})
		fs.add(noScan.commitLatency.Name, c.without)
		fs.add(resilverScan.commitLatency.Name, c.ours)
		if _, measured := addedLatencyRatio(fs); measured {
			t.Error("judged without the other's commits")
		}
		fs.add(perconaScan.commitLatency.Name, c.theirs)
		if got, measured := addedLatencyRatio(fs); got != c.want || !measured {
			t.Errorf("%+v: %v, %t", c, got, measured)
		}
	}
}

func TestPageShowsChecksumToolOnlyForMariaDB(t *testing.T) {
	page, err := RenderPage([]*Result{scanResult(lab.MySQL, nil), scanResult(lab.MariaDB, nil)})
	if err != nil || !strings.Contains(string(page), "idle: `pt-table-checksum` | – | 10.00 s |\n") {
		t.Errorf("%v\n%s", err, page)
	}
}

// TestChecksumToolIsRequiredOnlyForMariaDB also checks that the error explains how to install the tool.
func TestChecksumToolIsRequiredOnlyForMariaDB(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if err := checkChecksumToolInstalled(lab.MariaDB); err == nil || !strings.Contains(err.Error(), "apt-get install percona-toolkit") {
		t.Errorf("without the program: %v", err)
	}
	if err := checkChecksumToolInstalled(lab.MySQL); err != nil {
		t.Errorf("MySQL is measured without it: %v", err)
	}
}

func TestP99Latency(t *testing.T) {
	for n, want := range map[int]time.Duration{1: 1, 99: 99, 100: 99, 101: 100, 1000: 990} {
		var commits ledger.Commits
		for i := n; i > 0; i-- {
			commits = append(commits, ledger.Commit{Sent: time.Unix(0, 0), Acknowledged: time.Unix(0, int64(i))})
		}
		if got := p99Latency(commits); got != want {
			t.Errorf("the slowest hundredth of %d begins at %d, want %d", n, got, want)
		}
	}
}

func TestUpdatesTouchManyExistingRows(t *testing.T) {
	s := &testbed{bench: &bench{Options: Options{DataMB: 1}}}
	seen := map[string]bool{}
	for turn := range 2 * lab.RowsPerMB {
		if text := s.insertOrUpdateStatement(turn); turn%2 == 1 {
			seen[text] = true
		}
	}
	if seen[updateBulkRows+" WHERE id = 0"] || seen[updateBulkRows+" WHERE id = 901"] || len(seen) < 400 {
		t.Errorf("%d rows of %d are changed", len(seen), lab.RowsPerMB)
	}
}
