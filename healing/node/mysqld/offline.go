package mysqld

import (
	"context"
	"fmt"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/statedir"
)

// ClosedNote is written down where a rebuild has failed on a new server that
// runs: the copy stays in service, closed by resilver, and the next rebuild
// must not take that for how its owner wants it.
type ClosedNote struct {
	Rebuild     string          `json:"rebuild"`
	Datadir     datadir.Ref     `json:"datadir"`      // the copy's
	OfflineMode bool            `json:"offline_mode"` // as it was before
	Persisted   mysql.Persisted `json:"persisted"`    // of the closing variables, before
	// MovedBy is the last rebuild that has changed Datadir: a wipe, to its placeholder, or a
	// rollback that has moved the copy's entries to another directory.
	MovedBy string `json:"moved_by,omitempty"`
}

// ClosedNotePath is where that is written down.
func ClosedNotePath(stateDir string) string { return filepath.Join(stateDir, "closed.json") }

// ReadClosedNote reads the note of the server on that datadir, nil for none.
func ReadClosedNote(stateDir string, live datadir.Ref) (*ClosedNote, error) {
	note := new(ClosedNote)
	there, err := statedir.Load(ClosedNotePath(stateDir), note)
	if err != nil {
		return nil, fmt.Errorf("read the saved read-only and offline_mode settings: %w", err)
	}
	if !there || note.Datadir.Path != live.Path || note.Datadir.Ino != live.Ino {
		return nil, nil
	}
	return note, nil
}

// refOfLive is the datadir that the server's own @@datadir leads to.
func refOfLive(dir string) (datadir.Ref, error) {
	real, err := filepath.EvalSymlinks(filepath.Clean(dir))
	if err != nil {
		return datadir.Ref{}, err
	}
	return datadir.RefOf(real)
}

// Reopen lets clients in again where a rebuild that failed has left the server closed to them.
func (m *Instance) Reopen(ctx context.Context) error {
	last, err := m.Known.Last()
	if err != nil {
		return err
	}
	live, err := refOfLive(last.Datadir)
	if err != nil {
		return err
	}
	note, err := ReadClosedNote(m.StateDir, live)
	if err != nil || note == nil {
		return err
	}
	if err := m.Server.OpenForClients(ctx, note.Persisted, note.OfflineMode); err != nil {
		return err
	}
	if err := m.StartAsConfigured(); err != nil {
		return err
	}
	return statedir.Remove(ClosedNotePath(m.StateDir))
}

// StartClosed has a manager that can (service.Status) start mysqld closed to writers from now
// on, on whichever data, after a reboot too.
func (m *Instance) StartClosed() error {
	return statedir.Save(service.ClosedPath(m.StateDir), []byte(service.ClosedText))
}

// StartsClosed says that StartClosed is in force.
func (m *Instance) StartsClosed() bool { return service.StartsClosed(service.ClosedPath(m.StateDir)) }

// StartAsConfigured ends StartClosed.
func (m *Instance) StartAsConfigured() error { return statedir.Remove(service.ClosedPath(m.StateDir)) }

// LeftClosed is the id of the rebuild that failed and left the server on this
// datadir closed to clients; empty for none. A note that cannot be read is one
// all the same.
func (m *Instance) LeftClosed(dir string) string {
	live, err := refOfLive(dir)
	if err != nil {
		return ""
	}
	note, err := ReadClosedNote(m.StateDir, live)
	switch {
	case err != nil:
		return fmt.Sprintf("(unknown id: %v)", err)
	case note == nil:
		return ""
	}
	return note.Rebuild
}
