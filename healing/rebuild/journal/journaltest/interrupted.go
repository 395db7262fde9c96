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

// Interrupted is a rebuild that stands where its machine went away.
type Interrupted struct {
	State string
	J     *journal.Journal
}

// New makes a live datadir and a staged copy, told apart by a file which
// in each.
func New(t *testing.T, step state.Step, done bool) Interrupted {
	t.Helper()
	base, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	var refs [2]datadir.Ref
	for i, name := range []string{"old", "new"} {
		dir := filepath.Join(base, []string{"mysql", "mysql.resilver/new"}[i])
		if err := os.MkdirAll(filepath.Join(dir, "mysql"), 0o700); err != nil {
			t.Fatal(err)
		}
		for file, text := range map[string]string{"ibdata1": "", "which": name} {
			if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if refs[i], err = datadir.RefOf(dir); err != nil {
			t.Fatal(err)
		}
	}
	h := Interrupted{State: filepath.Join(base, "state")}
	if err := os.Mkdir(h.State, 0o700); err != nil {
		t.Fatal(err)
	}
	h.J = &journal.Journal{Step: step, Done: done, CopyInfo: journal.CopyInfo{Staged: refs[1], Record: model.Record{ID: "r1"}, OldServer: journal.OldServer{Live: refs[0], DatadirInfo: datadir.Dir{Ref: refs[0]}}}}
	return h
}

// Save writes the journal.
func (h Interrupted) Save(t *testing.T) {
	t.Helper()
	if err := h.J.Save(h.State, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// Load reads the journal back.
func (h Interrupted) Load(t *testing.T) *journal.Journal {
	t.Helper()
	j, err := journal.Load(h.State)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// Live is which data lies at the datadir's path.
func (h Interrupted) Live(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(h.J.Live.Path, "which"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// StagingArea is the staging area beside the datadir.
func (h Interrupted) StagingArea(t *testing.T) datadir.StagingArea {
	t.Helper()
	p, err := datadir.StagingAreaFor(h.J.Live.Path, "")
	h.Must(t, err)
	return p
}

// Must ends the test at the first error.
func (h Interrupted) Must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
