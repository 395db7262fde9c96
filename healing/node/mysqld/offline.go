package mysqld

import (
	"context"
	"fmt"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/statedir"
)

// OfflineMarker is saved when a rebuild fails while mysqld is already running on the clone. The clone stays live, but
// resilver keeps it read-only and in offline_mode. The marker holds the original settings, so that the next rebuild
// does not mistake resilver's for the operator's.
type OfflineMarker struct {
	Rebuild     string          `json:"rebuild"`      // the id of the failed rebuild
	Datadir     datadir.Ref     `json:"datadir"`      // the clone
	OfflineMode bool            `json:"offline_mode"` // the value before the rebuild
	Persisted   mysql.Persisted `json:"persisted"`    // the persisted read-only and offline settings before the rebuild
	// MovedBy is the id of the last rebuild that has updated Datadir. A wipe points it to the placeholder, and a
	// rollback to the directory to which it has moved the clone's entries.
	MovedBy string `json:"moved_by,omitempty"`
}

// OfflineMarkerPath returns the path of the file that records that a failed rebuild has left the server in
// offline_mode; see [OfflineMarker].
func OfflineMarkerPath(stateDir string) string { return filepath.Join(stateDir, "closed.json") }

// ReadOfflineMarker returns the record that a failed rebuild saves when it leaves the server read-only and in
// offline_mode. It returns nil if there is no record, or if the record is not about liveDatadir.
func ReadOfflineMarker(stateDir string, liveDatadir datadir.Ref) (*OfflineMarker, error) {
	marker := new(OfflineMarker)
	exists, err := statedir.Load(OfflineMarkerPath(stateDir), marker)
	if err != nil {
		return nil, fmt.Errorf("read the saved read-only and offline_mode settings: %w", err)
	}

	if !exists || marker.Datadir.Path != liveDatadir.Path || marker.Datadir.Ino != liveDatadir.Ino {
		return nil, nil
	}
	return marker, nil
}

// resolveDatadir resolves the symbolic links in path, a value of @@datadir. It returns the directory's real path,
// device and inode.
func resolveDatadir(path string) (datadir.Ref, error) {
	resolved, err := filepath.EvalSymlinks(filepath.Clean(path))
	if err != nil {
		return datadir.Ref{}, err
	}
	return datadir.RefOf(resolved)
}

// RestoreClientAccess lets clients use the server again after a failed rebuild has left it in offline_mode. The rebuild
// has saved the server's original settings in a file, the [OfflineMarker]. RestoreClientAccess restores those settings,
// withdraws the rebuild's request to start mysqld read-only, and removes the file. It does nothing if there is no such
// file.
func (m *Instance) RestoreClientAccess(ctx context.Context) error {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil {
		return err
	}
	live, err := resolveDatadir(last.Datadir)
	if err != nil {
		return err
	}
	marker, err := ReadOfflineMarker(m.StateDir, live)
	if err != nil || marker == nil {
		return err
	}

	if err := m.Server.BringOnline(ctx, marker.Persisted, marker.OfflineMode); err != nil {
		return err
	}
	if err := m.ReleaseReadOnlyStart(ForRebuild); err != nil {
		return err
	}
	return statedir.Remove(OfflineMarkerPath(m.StateDir))
}

// LeftOfflineBy returns the id of the failed rebuild that has left the server on this datadir in offline_mode, or "" if
// there is none. If the file that records this exists but is unreadable, the result is a description of the error
// instead of an id.
func (m *Instance) LeftOfflineBy(datadirPath string) string {
	live, err := resolveDatadir(datadirPath)
	if err != nil {
		return ""
	}

	marker, err := ReadOfflineMarker(m.StateDir, live)
	switch {
	case err != nil:
		return fmt.Sprintf("(unknown id: %v)", err)
	case marker == nil:
		return ""
	}
	return marker.Rebuild
}
