package chaos

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/cmd/resilver-lab/lab"
)

// TestCellsCoverEveryPointAndVictimOnce also checks that the supervisor replaces mysqld at exactly those failpoints at
// which mysqld is stopped.
func TestCellsCoverEveryPointAndVictimOnce(t *testing.T) {
	for _, engine := range lab.Engines() {
		all := EngineCells(engine)
		if len(all) != len(Failpoints())*len(Columns()) {
			t.Errorf("%s: %d cells of %d points", engine, len(all), len(Failpoints()))
		}
		seen := map[Cell]bool{}
		for _, c := range all {
			if seen[c] {
				t.Errorf("%s twice", c)
			}
			seen[c] = true
			if down := isMysqldStoppedAt(c.Point); c.Victim == Mysqld && down || c.Victim == Supervisor && !down {
				t.Errorf("%s: is mysqld down there? %t", c, down)
			}
		}
	}
	if !RebuildResumesAfterCrashAt("rehearse.end") || !RebuildResumesAfterCrashAt("settle.end") || RebuildResumesAfterCrashAt("rehearse.begin") || RebuildResumesAfterCrashAt("preflight.begin") {
		t.Error("a rebuild must resume from rehearse.end on, and not before")
	}
}

// TestDiagonalCoversEveryPointAndBalancesVictims checks that each failpoint occurs once, on one of the engines. On each
// engine, all victims must occur about equally often, and a supervisor at least once.
func TestDiagonalCoversEveryPointAndBalancesVictims(t *testing.T) {
	at := map[string]int{}
	for _, engine := range lab.Engines() {
		turns := map[Victim]int{}
		diagonal := SampleEachFailpoint(engine)
		for _, c := range diagonal {
			if !slices.Contains(EngineCells(engine), c) {
				t.Errorf("%s is no cell", c)
			}
			at[c.Point]++
			turns[c.Victim]++
		}
		if turns[Supervisor] == 0 {
			t.Errorf("%s: no supervisor is killed: %v", engine, turns)
		}
		turns[Mysqld] += turns[Supervisor]
		for _, victim := range Columns() {
			if n, share := turns[victim], len(diagonal)/len(Columns()); n < share || n > share+1 {
				t.Errorf("%s: %s has %d turns of %d: %v", engine, victim, n, len(diagonal), turns)
			}
		}
	}
	for _, point := range Failpoints() {
		if at[point] != 1 {
			t.Errorf("%s: %d times", point, at[point])
		}
	}
}

// TestSeedDeterminesOrderAndRestartDelays also checks that a subset of the cells keeps its relative order and its
// delays.
func TestSeedDeterminesOrderAndRestartDelays(t *testing.T) {
	all := EngineCells(lab.MySQL)
	first, pauses := Shuffled(all, 7)
	again, _ := Shuffled(all, 7)
	other, _ := Shuffled(all, 8)
	if !slices.Equal(first, again) || slices.Equal(first, other) || slices.Equal(first, all) {
		t.Error("the order does not follow the seed")
	}
	half, same := Shuffled(all[:len(all)/2], 7)
	var rest []Cell
	for _, c := range first {
		if slices.Contains(half, c) {
			rest = append(rest, c)
			if pauses[c] != same[c] || pauses[c] >= maxRestartDelay {
				t.Errorf("%s pauses %s, and %s among fewer", c, pauses[c], same[c])
			}
		}
	}
	if !slices.Equal(rest, half) {
		t.Error("the order is another one among fewer cells")
	}
}

// TestResultsFileLetsAKilledRunResume checks that cells with a result for the current revision come last. An incomplete
// last line must be ignored, and must not damage the next result.
func TestResultsFileLetsAKilledRunResume(t *testing.T) {
	file := filepath.Join(t.TempDir(), "chaos.jsonl")
	all := EngineCells(lab.MySQL)
	if rs, err := LoadResults(file); err != nil || len(rs) != 0 {
		t.Fatalf("of no file: %v, %v", rs, err)
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(AppendResult(file, &Result{Cell: all[0], Revision: "a", Passed: true}))
	must(AppendResult(file, &Result{Cell: all[1], Revision: "b", Reason: "it\nfailed"}))
	partial, err := os.OpenFile(file, os.O_WRONLY|os.O_APPEND, 0)
	must(err)
	_, err = partial.WriteString(`{"engine":"mysql","po`)
	must(err)
	must(partial.Close())
	rs, err := LoadResults(file)
	if err != nil || len(rs) != 2 || rs[1].Reason != "it\nfailed" {
		t.Fatalf("%+v, %v", rs, err)
	}
	if order, fresh := UntestedFirst(all, rs, "a"); fresh != len(all)-1 || !slices.Equal(order, append(slices.Clone(all[1:]), all[0])) {
		t.Errorf("%d are fresh of %d, first %s, last %s", fresh, len(all), order[0], order[len(order)-1])
	}
	must(AppendResult(file, &Result{Cell: all[2], Revision: "a"}))
	if rs, err = LoadResults(file); err != nil || len(rs) != 3 || rs[2].Cell != all[2] {
		t.Fatalf("after a partial line: %+v, %v", rs, err)
	}
	must(os.WriteFile(file, []byte("{}\nno JSON\n"), 0o600))
	if _, err := LoadResults(file); err == nil || !strings.Contains(err.Error(), "chaos.jsonl:2") {
		t.Errorf("of a damaged file: %v", err)
	}
}
