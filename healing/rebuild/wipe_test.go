package rebuild

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/boot"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// wipeCase is a journal in the step wipe, on real directories.
type wipeCase struct {
	r     *Rebuild
	state string
	data  string // a file of the old data
}

func newWipeCase(t *testing.T) *wipeCase {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Chmod(base, 0o755))
	live, stateDir := filepath.Join(base, "mysql"), filepath.Join(base, "state")
	must(t, os.MkdirAll(filepath.Join(live, "mysql"), 0o750))
	must(t, os.Mkdir(stateDir, 0o700))
	for _, name := range []string{"ibdata1", "auto.cnf", "t.ibd"} {
		must(t, os.WriteFile(filepath.Join(live, name), []byte(name), 0o640))
	}
	place, err := datadir.StagingAreaFor(live, "")
	must(t, err)
	must(t, place.Prepare())
	o := &Options{Options: preflight.Options{Instance: mysqld.Instance{StateDir: stateDir, Logger: slog.New(slog.DiscardHandler)}, Preserve: []string{"auto.cnf"}}, Failpoint: func(string) {}}
	r := &Rebuild{opts: o, processCtx: context.Background(), staging: place, log: o.Logger}
	r.journal = journal.Journal{Step: state.StepWipe, CopyInfo: journal.CopyInfo{Record: model.Record{ID: "r1", By: "ann (uid 7)", Trigger: state.TriggerManual}, Request: journal.Request{WipeFirst: true}, OldServer: journal.OldServer{Live: place.Live.Ref, DatadirInfo: place.Live}}, SwapState: journal.SwapState{OfflineSince: state.StampOf(time.Now())}}
	return &wipeCase{r, stateDir, "t.ibd"}
}

// placeholder brings it to where the old data may go.
func (c *wipeCase) placeholder(t *testing.T) {
	t.Helper()
	placeholder, err := swap.Placeholder(c.r.staging, nil, c.r.wipeInfo().Condition().Message(), c.r.opts.Preserve)
	must(t, err)
	must(t, c.r.updateJournal(func(j *journal.Journal) { j.Staged = placeholder }))
	last := mysqld.LastSeen{Observation: state.Observation{Executed: "u:1-5", OfflineMode: true, Sources: []state.SourceStatus{{Retrieved: "u:1-6"}}}}
	must(t, c.r.writeWipeMarker(last))
}

// again is what the next process finds.
func (c *wipeCase) again(t *testing.T) {
	t.Helper()
	j, err := journal.Load(c.state)
	must(t, err)
	place, err := j.StagingArea()
	must(t, err)
	c.r = &Rebuild{opts: c.r.opts, processCtx: c.r.processCtx, journal: *j, staging: place, log: c.r.log}
}

// TestWipeGoesBackOrForward: until the placeholder is live the node has data, and the
// start guard alone keeps its server down; from then on it has none, and no
// server may start, with or without a journal. Whoever finds the data still
// going removes them.
func TestWipeGoesBackOrForward(t *testing.T) {
	c := newWipeCase(t)
	must(t, c.r.updateJournal(func(*journal.Journal) {}))
	wiped := func(want bool) {
		t.Helper()
		c.again(t)
		if next := c.r.journal.RecoveryAction(); (next == journal.AwaitCopy) != want || (c.r.opts.Wiped() != nil) != want {
			t.Fatalf("%q is next, and it was wiped by %+v; want it wiped: %t", next, c.r.opts.Wiped(), want)
		}
		if boot.StartGuard(c.state, "") == nil {
			t.Fatal("mysqld may start in the middle of a wipe")
		}
	}
	wiped(false)
	c.placeholder(t)
	wiped(false)
	placeholder := c.r.journal.Staged
	must(t, c.r.journaledSwap().Apply())
	wiped(true)
	if _, err := os.Stat(filepath.Join(placeholder.Path, c.data)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // once more changes nothing
		must(t, c.r.removeData())
		if wiped(true); exists(placeholder.Path) {
			t.Fatal("the old data are left")
		}
	}
	if !c.r.journal.Wiped || !c.r.staging.Live.Same(placeholder) {
		t.Errorf("bare %t, live %s", c.r.journal.Wiped, c.r.staging.Live.Ref)
	}
	must(t, journal.Remove(c.state))
	must(t, os.WriteFile(filepath.Join(c.state, "last.json"), []byte(`{"datadir": "`+c.r.journal.Live.Path+`"}`), 0o600))
	if err := boot.StartGuard(c.state, ""); err == nil || !strings.Contains(err.Error(), "no data since") {
		t.Errorf("without a journal the start guard says %v", err)
	}
	if err := boot.StartGuard(t.TempDir(), c.r.journal.Live.Path); err == nil {
		t.Error("mysqld may start where the state directory is lost")
	}
}

// TestBootInAWipe: after a reboot the old data, still whole, serve again before
// there is a sidecar, also where the placeholder was in their place; what is noted to be wiped
// waits for it.
func TestBootInAWipe(t *testing.T) {
	for _, placed := range []bool{false, true} {
		c := newWipeCase(t)
		c.placeholder(t)
		must(t, c.r.journaledSwap().Apply())
		must(t, c.r.updateJournal(func(j *journal.Journal) { j.Renames.Completed = placed }))
		must(t, boot.Finish(c.state, c.r.log))
		if err := boot.StartGuard(c.state, ""); (err != nil) != placed || exists(filepath.Join(c.r.journal.Live.Path, c.data)) == placed {
			t.Errorf("placed %t: the start guard says %v", placed, err)
		}
	}
}

// TestNothingIsRemovedOnAWordInMemory: where the journal cannot be told that the placeholder is in
// place, the next process goes back, and must find the data.
func TestNothingIsRemovedOnAWordInMemory(t *testing.T) {
	c := newWipeCase(t)
	c.placeholder(t)
	must(t, c.r.journaledSwap().Apply())
	c.r.opts.StateDir = filepath.Join(c.state, "gone")
	if err := c.r.removeData(); err == nil || !exists(filepath.Join(c.r.journal.Staged.Path, c.data)) {
		t.Errorf("removed: %v", err)
	}
}

// TestRowsOutliveAWipe: the rows that only this replica had are all that is left of it, whatever
// becomes of the copy.
func TestRowsOutliveAWipe(t *testing.T) {
	c := newWipeCase(t)
	rows, err := c.r.staging.CreateExtraRows("r1")
	must(t, err)
	must(t, rows.Close())
	c.placeholder(t)
	must(t, c.r.journaledSwap().Apply())
	must(t, c.r.removeData())
	c.r.journal.EndedIn = state.StepStage
	if must(t, c.r.cleanUp(t.Context())); !exists(rows.Name()) {
		t.Error("they are gone with a copy that has failed")
	}
}

// TestWhatOutlivesAWipe: the note has what the server was, and neither what it
// had executed nor how resilver had closed it; it counts for nothing once
// another directory is live, and the password stays as long as it counts.
func TestWhatOutlivesAWipe(t *testing.T) {
	c := newWipeCase(t)
	c.placeholder(t)
	must(t, os.WriteFile(mysqld.PasswordPath(c.state), []byte("hunter2"), 0o600))
	if c.r.opts.Wiped() != nil {
		t.Fatal("it is wiped before the exchange")
	}
	must(t, c.r.journaledSwap().Apply())
	w := c.r.opts.Wiped()
	if w == nil || w.By != "ann (uid 7)" || w.Rebuild != "r1" || w.Since.IsZero() {
		t.Fatalf("wiped: %+v", w)
	}
	last, err := c.r.opts.LastSeen()
	must(t, err)
	if o := last.Observation; !last.Wiped || o.Executed != "" || o.OfflineMode || o.Sources[0].Retrieved != "" || last.Inode != c.r.journal.Staged.Ino {
		t.Errorf("last: %+v", last)
	}
	must(t, c.r.removeData())
	must(t, c.r.retireJournal(t.Context()))
	if !exists(mysqld.PasswordPath(c.state)) || !exists(mysqld.WipeMarkerPath(c.state)) {
		t.Error("what the next rebuild needs is gone")
	}
	b, err := os.ReadFile(mysqld.WipeMarkerPath(c.state))
	must(t, err)
	if strings.Contains(string(b), "hunter2") {
		t.Error("the password stands in the note")
	}
	// A copy comes in its place.
	must(t, os.Rename(c.r.journal.Live.Path, c.r.journal.Live.Path+".away"))
	must(t, os.Mkdir(c.r.journal.Live.Path, 0o750))
	if c.r.opts.Wiped() != nil {
		t.Error("another directory is taken for the placeholder")
	}
	if must(t, c.r.retireJournal(t.Context())); !exists(mysqld.WipeMarkerPath(c.state)) {
		t.Error("an empty directory, as where a volume is not mounted, is taken for data")
	}
	must(t, os.WriteFile(filepath.Join(c.r.journal.Live.Path, "ibdata1"), nil, 0o640))
	must(t, c.r.retireJournal(t.Context()))
	if exists(mysqld.PasswordPath(c.state)) || exists(mysqld.WipeMarkerPath(c.state)) {
		t.Error("what was kept for the next rebuild is left")
	}
}

// TestOnlyAPlaceholderIsDropped: what the copy has replaced is removed only if it is a
// placeholder by its contents, whatever the journal says of it.
func TestOnlyAPlaceholderIsDropped(t *testing.T) {
	c := newWipeCase(t)
	must(t, c.r.updateJournal(func(j *journal.Journal) { j.Wiped, j.Staged.Path = true, c.r.staging.Path(datadir.NameNew) }))
	old := c.r.staging.Path(datadir.NameNew)
	must(t, os.Rename(c.r.journal.Live.Path, old))
	must(t, os.Mkdir(c.r.journal.Live.Path, 0o750))
	must(t, c.r.journal.Swap().DropPlaceholder(c.r.staging))
	if _, err := os.Stat(filepath.Join(c.r.staging.Path("old/r1"), c.data)); err != nil {
		t.Errorf("data were thrown away as a placeholder: %v", err)
	}
}

// TestWipeIsAStepOfItsOwn: it stands before stage, and only until it is done.
func TestWipeIsAStepOfItsOwn(t *testing.T) {
	names := func(r *Rebuild) (out []state.Step) {
		first, _ := r.jobs()
		for _, s := range first {
			out = append(out, s.name)
		}
		return out
	}
	r := &Rebuild{}
	plain := names(r)
	r.journal.WipeFirst = true
	if got := names(r); slices.Index(got, state.StepWipe)+1 != slices.Index(got, state.StepStage) || len(got) != len(plain)+1 {
		t.Errorf("steps %v", got)
	}
	r.journal.Wiped = true
	if got := names(r); !slices.Equal(got, plain) {
		t.Errorf("steps %v", got)
	}
	for _, trigger := range []string{state.TriggerAuto, state.TriggerDrill, state.TriggerBackup, state.TriggerRollback} {
		if _, err := New(&Options{}, nil, watchdog.RebuildPlan{Trigger: trigger, RebuildRequest: policy.RebuildRequest{WipeFirst: true}}); err == nil {
			t.Errorf("%s may wipe", trigger)
		}
	}
	b, err := json.Marshal(journal.Journal{})
	must(t, err)
	for _, field := range []string{"wipe_first", "bare"} {
		if strings.Contains(string(b), field) {
			t.Errorf("%s is in a journal that knows nothing of it", field)
		}
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
