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

func resultOf(engine string) *Result {
	fs := perfect(engine)
	for i := range fs {
		if len(fs[i].Values) == 0 {
			fs.add(fs[i].Name, 1.5)
		}
	}
	return &Result{Engine: engine, Server: engine + " 1.2.3", Resilver: "resilver 0.4", Command: "resilver-lab bench --data 2GiB",
		Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Took: 600, DataMB: 2147, SmallMB: 209, PoolMB: 1073, Rounds: 3, Rate: 500, Soak: 10, Idle: 60,
		Machine: Machine{Kernel: "Linux 6", System: "Debian", Processor: "EPYC", Cores: 2, Memory: 25e9, Disk: "/dev/vda, ext4", Writes: 9e8},
		Figures: fs.measured(), Verdicts: judge(copyGoals(nil), engine, fs)}
}

// TestDocument: the page names the machine and the command, has every figure
// and goal of both engines, and comes out the same from the JSON of the runs.
func TestDocument(t *testing.T) {
	results := []*Result{resultOf(lab.MySQL), resultOf(lab.MariaDB)}
	page, err := Document(results)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range results {
		for _, want := range []string{"**" + r.Server + "**", "| " + r.Server + " | rounds |", "`" + r.Command + "`", "2026-01-02T03:04:05Z, 10.0 minutes", "resilver 0.4", "Linux 6", "EPYC with 2 cores",
			"25 GB of memory", "/dev/vda, ext4", "900 MB/s", "2147 MB of rows", "500 transactions a second at the primary for 10 s", "209 MB"} {
			if !strings.Contains(string(page), want) {
				t.Errorf("the page does not say %q", want)
			}
		}
		alone, err := Document([]*Result{r})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range r.Figures {
			label := "| " + strings.ReplaceAll(f.Text, "|", `\|`) + " | "
			if row := label + quantity(f.Median, f.Unit) + " |"; !strings.Contains(string(alone), row) || !strings.Contains(string(page), label) {
				t.Errorf("the page has no row %q", row)
			}
		}
		for _, v := range r.Verdicts {
			label := "| " + v.Goal + " | "
			if row := label + quantity(v.Value, v.Unit) + " | " + v.Want() + " | met |"; !strings.Contains(string(alone), row) || !strings.Contains(string(page), label) {
				t.Errorf("the page has no row %q", row)
			}
			if !strings.Contains(r.Text(), v.Goal) {
				t.Errorf("the text does not tell the goal %q", v.Goal)
			}
		}
	}
	text, err := json.Marshal(results)
	if err != nil {
		t.Fatal(err)
	}
	read, err := Read(text)
	if err != nil {
		t.Fatal(err)
	}
	again, err := Document(read)
	if err != nil || string(again) != string(page) {
		t.Errorf("the page from the JSON is another one, %v", err)
	}
}

func TestDocumentTellsWhatWasNotMet(t *testing.T) {
	r := resultOf(lab.MySQL)
	r.Verdicts[0].Met = false
	r.Verdicts[1].Measured, r.Verdicts[1].Met = false, false
	page, err := Document([]*Result{r})
	if err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{"| NOT met |", "| – | " + r.Verdicts[1].Want() + " | not measured |"} {
		if !strings.Contains(string(page), word) {
			t.Errorf("the page does not say %q", word)
		}
	}
}

// TestSideBySide: engines share the rows that both have, each with its own limit, and a row of
// one alone stands where that one has it.
func TestSideBySide(t *testing.T) {
	page, err := Document([]*Result{resultOf(lab.MySQL), resultOf(lab.MariaDB)})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"| Copy | mysql 1.2.3 | rounds | mariadb 1.2.3 | rounds |\n",
		"| 115.0 s | 115.0 | – | |\n| mariadb-backup \\| mbstream, on one machine | – | | 115.0 s | 115.0 |\n",
		"| outage against a graceful restart, idle | 0.30 × | ≤ 0.5 × | met | 0.30 × | ≤ 0.3 × | met |\n",
	} {
		if strings.Count(string(page), want) != 1 {
			t.Errorf("the page does not say once: %q", want)
		}
	}
}

// TestParts: results of both parts, and of several days, make one page, in
// whatever order they come.
func TestParts(t *testing.T) {
	page, err := Document([]*Result{repaired(lab.MySQL), resultOf(lab.MySQL), repaired(lab.MariaDB)})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"## Rebuilds by a copy\n", "| Copy | mysql 1.2.3 | rounds |\n", "## Repair of single rows\n",
		"| A table of 100 MB | mysql 1.2.3 | rounds | mariadb 1.2.3 | rounds |\n", "with 209 MB"} {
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
		some, err := Read(text)
		if err != nil {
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
