package journaltest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Interrupted is the on-disk state of a rebuild whose host crashed.
type Interrupted struct {
	StateDir string
	Journal  *journal.Journal
}

// New creates the files of an interrupted rebuild: a live datadir, and a clone that is to replace it. Each has a marker
// file named "which", which contains "old" in the datadir and "new" in the clone. The rebuild's journal says that it
// was interrupted in the given step, or just after that step if done is true. The journal is not saved yet.
func New(t *testing.T, step state.Step, done bool) Interrupted {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	live := createDatadir(t, filepath.Join(base, "mysql"), "old")
	staged := createDatadir(t, filepath.Join(base, "mysql.resilver", "new"), "new")

	r := Interrupted{StateDir: filepath.Join(base, "state")}
	r.Must(t, os.Mkdir(r.StateDir, 0o700))
	r.Journal = &journal.Journal{
		Step: step,
		Done: done,
		CopyInfo: journal.CopyInfo{
			Staged:    staged,
			Record:    model.Record{ID: "r1"},
			OldServer: journal.OldServer{Live: live, DatadirInfo: datadir.Dir{Ref: live}},
		},
	}
	return r
}

// createDatadir creates a minimal datadir at dir. It writes label, such as "old" or "new", to the marker file "which".
func createDatadir(t *testing.T, dir, label string) datadir.Ref {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(dir, "mysql"), 0o700); err != nil {
		t.Fatal(err)
	}
	for file, text := range map[string]string{"ibdata1": "", "which": label} {
		if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	ref, err := datadir.RefOf(dir)
	if err != nil {
		t.Fatal(err)
	}
	return ref
}

// Save writes r.Journal, the record of the rebuild's progress, to r.StateDir. It fails the test on an error.
func (r Interrupted) Save(t *testing.T) {
	t.Helper()
	if err := r.Journal.Save(r.StateDir, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// Load returns the rebuild's journal as it is saved in r.StateDir. It fails the test on an error.
func (r Interrupted) Load(t *testing.T) *journal.Journal {
	t.Helper()
	j, err := journal.Load(r.StateDir)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// LiveData tells which data is at the datadir's path, by reading the marker file "which". It returns "old" for the
// original data, and "new" if the rebuild has replaced that with its clone.
func (r Interrupted) LiveData(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(r.Journal.Live.Path, "which"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// StagingArea returns the directory beside the datadir in which a rebuild stages its clone.
func (r Interrupted) StagingArea(t *testing.T) datadir.StagingArea {
	t.Helper()
	area, err := datadir.StagingAreaFor(r.Journal.Live.Path, "")
	r.Must(t, err)
	return area
}

// Must fails the test if any of errs is not nil.
func (r Interrupted) Must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
