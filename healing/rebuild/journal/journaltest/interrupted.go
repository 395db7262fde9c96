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

// Half is a rebuild that stands where its machine went away.
type Half struct {
	State string
	J     *journal.Journal
}

// New makes a live datadir and a staged copy, told apart by a file which
// in each.
func New(t *testing.T, step state.Step, done bool) Half {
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
	h := Half{State: filepath.Join(base, "state")}
	if err := os.Mkdir(h.State, 0o700); err != nil {
		t.Fatal(err)
	}
	h.J = &journal.Journal{Step: step, Done: done, Label: journal.Label{Staged: refs[1], Record: model.Record{ID: "r1"}, Replaced: journal.Replaced{Live: refs[0], Was: datadir.Dir{Ref: refs[0]}}}}
	return h
}

// Save writes the journal.
func (h Half) Save(t *testing.T) {
	t.Helper()
	if err := h.J.Save(h.State, time.Now()); err != nil {
		t.Fatal(err)
	}
}

// Load reads the journal back.
func (h Half) Load(t *testing.T) *journal.Journal {
	t.Helper()
	j, err := journal.Load(h.State)
	if err != nil {
		t.Fatal(err)
	}
	return j
}

// Live is which data lies at the datadir's path.
func (h Half) Live(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(h.J.Live.Path, "which"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Place is the staging area beside the datadir.
func (h Half) Place(t *testing.T) datadir.Place {
	t.Helper()
	p, err := datadir.PlaceFor(h.J.Live.Path, "")
	h.Do(t, err)
	return p
}

// Do ends the test at the first error.
func (h Half) Do(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
