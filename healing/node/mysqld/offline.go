package mysqld

import (
	"context"
	"fmt"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/statedir"
)

// OfflineMarker is written down where a rebuild has failed on a new server that
// runs: the copy stays in service, closed by resilver, and the next rebuild
// must not take that for how its owner wants it.
type OfflineMarker struct {
	Rebuild     string          `json:"rebuild"`
	Datadir     datadir.Ref     `json:"datadir"`      // the copy's
	OfflineMode bool            `json:"offline_mode"` // as it was before
	Persisted   mysql.Persisted `json:"persisted"`    // of the closing variables, before
	// MovedBy is the last rebuild that has changed Datadir: a wipe, to its placeholder, or a
	// rollback that has moved the copy's entries to another directory.
	MovedBy string `json:"moved_by,omitempty"`
}

// OfflineMarkerPath is where that is written down.
func OfflineMarkerPath(stateDir string) string { return filepath.Join(stateDir, "closed.json") }

// ReadOfflineMarker reads the note of the server on that datadir, nil for none.
func ReadOfflineMarker(stateDir string, live datadir.Ref) (*OfflineMarker, error) {
	note := new(OfflineMarker)
	there, err := statedir.Load(OfflineMarkerPath(stateDir), note)
	if err != nil {
		return nil, fmt.Errorf("read the saved read-only and offline_mode settings: %w", err)
	}
	if !there || note.Datadir.Path != live.Path || note.Datadir.Ino != live.Ino {
		return nil, nil
	}
	return note, nil
}

// resolveDatadir is the datadir that the server's own @@datadir leads to.
func resolveDatadir(dir string) (datadir.Ref, error) {
	real, err := filepath.EvalSymlinks(filepath.Clean(dir))
	if err != nil {
		return datadir.Ref{}, err
	}
	return datadir.RefOf(real)
}

// RestoreClientAccess lets clients in again where a rebuild that failed has left the server closed to them.
func (m *Instance) RestoreClientAccess(ctx context.Context) error {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil {
		return err
	}
	live, err := resolveDatadir(last.Datadir)
	if err != nil {
		return err
	}
	note, err := ReadOfflineMarker(m.StateDir, live)
	if err != nil || note == nil {
		return err
	}
	if err := m.Server.BringOnline(ctx, note.Persisted, note.OfflineMode); err != nil {
		return err
	}
	if err := m.ReleaseReadOnlyStart(ForRebuild); err != nil {
		return err
	}
	return statedir.Remove(OfflineMarkerPath(m.StateDir))
}

// LeftOfflineBy is the id of the rebuild that failed and left the server on this
// datadir closed to clients; empty for none. A note that cannot be read is one
// all the same.
func (m *Instance) LeftOfflineBy(dir string) string {
	live, err := resolveDatadir(dir)
	if err != nil {
		return ""
	}
	note, err := ReadOfflineMarker(m.StateDir, live)
	switch {
	case err != nil:
		return fmt.Sprintf("(unknown id: %v)", err)
	case note == nil:
		return ""
	}
	return note.Rebuild
}
