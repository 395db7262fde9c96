package bench

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestReadProcessUsage(t *testing.T) {
	u, err := readProcessUsage(os.Getpid())
	if err != nil || u.residentBytes <= u.anonymousBytes || u.anonymousBytes <= 0 || u.cpuSeconds < 0 {
		t.Errorf("this process uses %+v, %v", u, err)
	}
	if _, err := readProcessUsage(-1); err == nil {
		t.Error("a process that does not exist has a usage")
	}
}

func TestDescribeDisk(t *testing.T) {
	for dir, want := range map[string]string{"/proc/self": "proc, proc", "/no/such/directory": ""} {
		if got := describeDisk(dir); got != want {
			t.Errorf("%s lies on %q, want %q", dir, got, want)
		}
	}
}

func TestCommitsOverlappingAnInterval(t *testing.T) {
	at := func(s float64) time.Time { return time.Unix(1000, 0).Add(time.Duration(s * float64(time.Second))) }
	commits := ledger.Commits{
		{Sent: at(0), Acknowledged: at(5)},
		{Sent: at(6), Acknowledged: at(7)},
		{Sent: at(9.9), Acknowledged: at(12.9)},
		{Sent: at(20), Acknowledged: at(29)},
	}
	if got := commitsOverlapping(slices.Clone(commits), at(5.5), at(10)); len(got) != 2 || got[0] != commits[1] || got[1] != commits[2] {
		t.Errorf("%v, want the two in the middle: the first ended before, the last began after", got)
	}
	if got := commitsOverlapping(slices.Clone(commits), at(15), at(16)); len(got) != 0 {
		t.Errorf("%v, want none", got)
	}
}

func TestStepSecondsSumsTheGivenSteps(t *testing.T) {
	r := &model.Record{Steps: []model.StepTime{{Name: state.StepPreflight, Seconds: 1}, {Name: state.StepStage, Seconds: 4}, {Name: state.StepStop, Seconds: 0.5}}}
	if got := lab.StepSeconds(r, state.StepStage); got != 4 {
		t.Errorf("stage took %v, want 4", got)
	}
	if got := lab.StepSeconds(r, state.Steps()...); got != 5.5 {
		t.Errorf("all steps took %v, want 5.5", got)
	}
}

func TestReadBackupPosition(t *testing.T) {
	dir := t.TempDir()
	if got, err := readBackupPosition(dir); err == nil {
		t.Errorf("a copy without a position has %q", got)
	}
	file := filepath.Join(dir, "xtrabackup_binlog_info")
	for text, want := range map[string]string{"binlog.000001\t2253\t0-1-10\n": "0-1-10", "binlog.000001\t2253\n": "", "": ""} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readBackupPosition(dir); got != want || (err == nil) != (want != "") {
			t.Errorf("the position in %q is %q, %v, want %q", text, got, err, want)
		}
	}
}
