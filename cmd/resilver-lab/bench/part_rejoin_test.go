package bench

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// TestRejoinMustBeFasterThanRebuild checks that the goals are missed if a rejoin without a clone is slower than a full
// rebuild.
func TestRejoinMustBeFasterThanRebuild(t *testing.T) {
	for own, met := range map[float64]bool{5: true, 15: false} {
		fs := rejoinFigures(&Options{SmallMB: 20, DataMB: 200})
		fs.add(rejoinClean.atSize(200).Name, 4)
		fs.add(rejoinErrant.atSize(200).Name, own)
		fs.add(rejoinByRebuild.atSize(200).Name, 10)
		r := Result{Part: PartRejoin, Server: "mariadb 1.2.3", SmallMB: 20, DataMB: 200, Figures: fs, Verdicts: evaluateGoals(rejoinGoals(&Options{DataMB: 200}), lab.MariaDB, fs)}
		if r.AllGoalsMet() != met {
			t.Errorf("%v s with transactions of its own, 10 s for a copy: %+v", own, r.Verdicts)
		}
		page, err := RenderPage([]*Result{&r})
		if err != nil || !strings.Contains(string(page), "| Full rebuild (binary logs purged), 200 MB | 10.00 s |\n") || strings.Contains(string(page), ", 20 MB |") {
			t.Errorf("%v\n%s", err, page)
		}
	}
}

// TestSingleRowUpdatesFitTheSmallestTable checks that a table of 1 MB has enough distinct rows for the errant
// transactions.
func TestSingleRowUpdatesFitTheSmallestTable(t *testing.T) {
	if got := (&testbed{sizeMB: 1}).singleRowUpdates(errantTransactionCount); len(got) != errantTransactionCount || got[0] == got[1] {
		t.Errorf("%d changes: %.200v", len(got), got)
	}
}

// TestAppendOptionStartsANewLine uses an option file that does not end with a newline.
func TestAppendOptionStartsANewLine(t *testing.T) {
	file := filepath.Join(t.TempDir(), "my.cnf")
	if err := os.WriteFile(file, []byte("[mysqld]\nport=1"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := appendOption(file, "read_only=ON"); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(file); err != nil || string(text) != "[mysqld]\nport=1\nread_only=ON\n" {
		t.Errorf("%q, %v", text, err)
	}
}
