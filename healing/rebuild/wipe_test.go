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

// wipeFixture is a rebuild in step wipe, on real directories.
type wipeFixture struct {
	rebuild  *Rebuild
	stateDir string
	dataFile string // a file of the old data
}

func newWipeFixture(t *testing.T) *wipeFixture {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	must(t, os.Chmod(base, 0o755))

	stateDir := filepath.Join(base, "state")
	must(t, os.Mkdir(stateDir, 0o700))

	live := filepath.Join(base, "mysql")
	must(t, os.MkdirAll(filepath.Join(live, "mysql"), 0o750))
	for _, name := range []string{"ibdata1", "auto.cnf", "t.ibd"} {
		must(t, os.WriteFile(filepath.Join(live, name), []byte(name), 0o640))
	}

	staging, err := datadir.StagingAreaFor(live, "")
	must(t, err)
	must(t, staging.Prepare())

	opts := &Options{
		Options: preflight.Options{
			Instance: mysqld.Instance{StateDir: stateDir, Logger: slog.New(slog.DiscardHandler)},
			Preserve: []string{"auto.cnf"},
		},
		Failpoint: func(string) {},
	}
	r := &Rebuild{opts: opts, processCtx: context.Background(), staging: staging, log: opts.Logger}
	r.journal = journal.Journal{
		Step: state.StepWipe,
		CopyInfo: journal.CopyInfo{
			Record:    model.Record{ID: "r1", By: "ann (uid 7)", Trigger: state.TriggerManual},
			Request:   journal.Request{WipeFirst: true},
			OldServer: journal.OldServer{Live: staging.Live.Ref, DatadirInfo: staging.Live},
		},
		SwapState: journal.SwapState{OfflineSince: state.StampOf(time.Now())},
	}
	return &wipeFixture{rebuild: r, stateDir: stateDir, dataFile: "t.ibd"}
}

// stagePlaceholder stages the placeholder and writes the wipe marker, which are the preconditions for removing the old
// data.
func (c *wipeFixture) stagePlaceholder(t *testing.T) {
	t.Helper()
	placeholder, err := swap.CreatePlaceholder(c.rebuild.staging, nil, c.rebuild.wipeInfo().Condition().Message(), c.rebuild.opts.Preserve)
	must(t, err)
	must(t, c.rebuild.updateJournal(func(j *journal.Journal) { j.Staged = placeholder }))
	last := mysqld.LastSeen{Observation: state.Observation{Executed: "u:1-5", OfflineMode: true, Sources: []state.SourceStatus{{Retrieved: "u:1-6"}}}}
	must(t, c.rebuild.writeWipeMarker(last))
}

// reload replaces the rebuild with the one that a restarted sidecar would load from the journal.
func (c *wipeFixture) reload(t *testing.T) {
	t.Helper()
	j, err := journal.Load(c.stateDir)
	must(t, err)
	staging, err := j.StagingArea()
	must(t, err)
	c.rebuild = &Rebuild{opts: c.rebuild.opts, processCtx: c.rebuild.processCtx, journal: *j, staging: staging, log: c.rebuild.log}
}

// TestWipeTakesEffectWhenThePlaceholderIsLive checks both sides of that moment. Before it, the node has data, and only
// the start guard keeps mysqld down. After it, mysqld may not start, with or without a journal, and any process that
// finds the old data removes it.
func TestWipeTakesEffectWhenThePlaceholderIsLive(t *testing.T) {
	c := newWipeFixture(t)
	must(t, c.rebuild.updateJournal(func(*journal.Journal) {}))
	wiped := func(want bool) {
		t.Helper()
		c.reload(t)
		if next := c.rebuild.journal.RecoveryAction(); (next == journal.AwaitCopy) != want || (c.rebuild.opts.Wiped() != nil) != want {
			t.Fatalf("%q is next, and it was wiped by %+v; want it wiped: %t", next, c.rebuild.opts.Wiped(), want)
		}
		if boot.StartGuard(c.stateDir, "") == nil {
			t.Fatal("mysqld may start in the middle of a wipe")
		}
	}
	wiped(false)
	c.stagePlaceholder(t)
	wiped(false)
	placeholder := c.rebuild.journal.Staged
	must(t, c.rebuild.journaledSwap().Apply())
	wiped(true)
	if _, err := os.Stat(filepath.Join(placeholder.Path, c.dataFile)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second call changes nothing
		must(t, c.rebuild.removeData())
		if wiped(true); exists(placeholder.Path) {
			t.Fatal("the old data are left")
		}
	}
	if !c.rebuild.journal.Wiped || !c.rebuild.staging.Live.Same(placeholder) {
		t.Errorf("wiped %t, live %s", c.rebuild.journal.Wiped, c.rebuild.staging.Live.Ref)
	}
	must(t, journal.Remove(c.stateDir))
	must(t, os.WriteFile(filepath.Join(c.stateDir, "last.json"), []byte(`{"datadir": "`+c.rebuild.journal.Live.Path+`"}`), 0o600))
	if err := boot.StartGuard(c.stateDir, ""); err == nil || !strings.Contains(err.Error(), "no data since") {
		t.Errorf("without a journal the start guard says %v", err)
	}
	if err := boot.StartGuard(t.TempDir(), c.rebuild.journal.Live.Path); err == nil {
		t.Error("mysqld may start where the state directory is lost")
	}
}

// TestRebootRevertsAnUnrecordedWipe checks that a reboot restores the intact old data before the sidecar runs, even if
// the placeholder was already live. If the journal records the exchange as complete, mysqld stays down for the sidecar
// to continue.
func TestRebootRevertsAnUnrecordedWipe(t *testing.T) {
	for _, completed := range []bool{false, true} {
		c := newWipeFixture(t)
		c.stagePlaceholder(t)
		must(t, c.rebuild.journaledSwap().Apply())
		must(t, c.rebuild.updateJournal(func(j *journal.Journal) { j.Renames.Completed = completed }))
		must(t, boot.Finish(c.stateDir, c.rebuild.log))
		if err := boot.StartGuard(c.stateDir, ""); (err != nil) != completed || exists(filepath.Join(c.rebuild.journal.Live.Path, c.dataFile)) == completed {
			t.Errorf("placed %t: the start guard says %v", completed, err)
		}
	}
}

// TestWipeRemovesNothingIfTheJournalCannotBeWritten covers a journal that cannot record that the placeholder is live.
// The next process then reverts the wipe, and must find the data.
func TestWipeRemovesNothingIfTheJournalCannotBeWritten(t *testing.T) {
	c := newWipeFixture(t)
	c.stagePlaceholder(t)
	must(t, c.rebuild.journaledSwap().Apply())
	c.rebuild.opts.StateDir = filepath.Join(c.stateDir, "gone")
	if err := c.rebuild.removeData(); err == nil || !exists(filepath.Join(c.rebuild.journal.Staged.Path, c.dataFile)) {
		t.Errorf("removed: %v", err)
	}
}

// TestSavedExtraRowsSurviveAWipe checks that the saved rows stay even if the clone fails. They are all that is left of
// the replica's own data.
func TestSavedExtraRowsSurviveAWipe(t *testing.T) {
	c := newWipeFixture(t)
	rows, err := c.rebuild.staging.CreateExtraRows("r1")
	must(t, err)
	must(t, rows.Close())
	c.stagePlaceholder(t)
	must(t, c.rebuild.journaledSwap().Apply())
	must(t, c.rebuild.removeData())
	c.rebuild.journal.EndedIn = state.StepStage
	if must(t, c.rebuild.cleanUp(t.Context())); !exists(rows.Name()) {
		t.Error("the rows were removed with the failed clone")
	}
}

// TestWipeMarkerAndPasswordLastUntilNewDataIsLive checks that the marker describes the old server, without its GTID
// sets and without the offline_mode that resilver set. The marker stops applying once another directory is live. The
// password is kept as long as the marker.
func TestWipeMarkerAndPasswordLastUntilNewDataIsLive(t *testing.T) {
	c := newWipeFixture(t)
	c.stagePlaceholder(t)
	must(t, os.WriteFile(mysqld.PasswordPath(c.stateDir), []byte("hunter2"), 0o600))
	if c.rebuild.opts.Wiped() != nil {
		t.Fatal("it is wiped before the exchange")
	}
	must(t, c.rebuild.journaledSwap().Apply())
	w := c.rebuild.opts.Wiped()
	if w == nil || w.By != "ann (uid 7)" || w.Rebuild != "r1" || w.Since.IsZero() {
		t.Fatalf("wiped: %+v", w)
	}
	last, err := c.rebuild.opts.LastSeen()
	must(t, err)
	if o := last.Observation; !last.Wiped || o.Executed != "" || o.OfflineMode || o.Sources[0].Retrieved != "" || last.Inode != c.rebuild.journal.Staged.Ino {
		t.Errorf("last: %+v", last)
	}
	must(t, c.rebuild.removeData())
	must(t, c.rebuild.retireJournal(t.Context()))
	if !exists(mysqld.PasswordPath(c.stateDir)) || !exists(mysqld.WipeMarkerPath(c.stateDir)) {
		t.Error("what the next rebuild needs is gone")
	}
	b, err := os.ReadFile(mysqld.WipeMarkerPath(c.stateDir))
	must(t, err)
	if strings.Contains(string(b), "hunter2") {
		t.Error("the marker contains the password")
	}
	// A clone replaces the placeholder.
	must(t, os.Rename(c.rebuild.journal.Live.Path, c.rebuild.journal.Live.Path+".away"))
	must(t, os.Mkdir(c.rebuild.journal.Live.Path, 0o750))
	if c.rebuild.opts.Wiped() != nil {
		t.Error("another directory is taken for the placeholder")
	}
	if must(t, c.rebuild.retireJournal(t.Context())); !exists(mysqld.WipeMarkerPath(c.stateDir)) {
		t.Error("an empty directory, as where a volume is not mounted, is taken for data")
	}
	must(t, os.WriteFile(filepath.Join(c.rebuild.journal.Live.Path, "ibdata1"), nil, 0o640))
	must(t, c.rebuild.retireJournal(t.Context()))
	if exists(mysqld.PasswordPath(c.stateDir)) || exists(mysqld.WipeMarkerPath(c.stateDir)) {
		t.Error("what was kept for the next rebuild is left")
	}
}

// TestOnlyAPlaceholderIsDropped checks that the directory that the clone replaced is removed only if its contents are
// those of a placeholder, regardless of the journal.
func TestOnlyAPlaceholderIsDropped(t *testing.T) {
	c := newWipeFixture(t)
	must(t, c.rebuild.updateJournal(func(j *journal.Journal) { j.Wiped, j.Staged.Path = true, c.rebuild.staging.Path(datadir.NameNew) }))
	old := c.rebuild.staging.Path(datadir.NameNew)
	must(t, os.Rename(c.rebuild.journal.Live.Path, old))
	must(t, os.Mkdir(c.rebuild.journal.Live.Path, 0o750))
	must(t, c.rebuild.journal.Swap().DropPlaceholder(c.rebuild.staging))
	if _, err := os.Stat(filepath.Join(c.rebuild.staging.Path("old/r1"), c.dataFile)); err != nil {
		t.Errorf("data were thrown away as a placeholder: %v", err)
	}
}

func TestWipeStepPrecedesStageUntilItIsDone(t *testing.T) {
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
		if _, err := New(&Options{}, nil, watchdog.RebuildPlan{RebuildRequest: policy.RebuildRequest{Kind: state.KindOf(trigger, false), Manual: trigger != state.TriggerAuto, WipeFirst: true}}); err == nil {
			t.Errorf("%s may wipe", trigger)
		}
	}
	b, err := json.Marshal(journal.Journal{})
	must(t, err)
	for _, field := range []string{"wipe_first", "bare"} {
		if strings.Contains(string(b), field) {
			t.Errorf("%s is in the journal of a rebuild without a wipe", field)
		}
	}
}
