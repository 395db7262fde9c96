package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// version is the journal's format version. Increase it whenever an older sidecar could misread the
// file. For example, a sidecar that ignores the rename plan would treat a partial swap as not started.
const version = 8

// Path returns the path of the journal, the file that records a running rebuild's progress for crash recovery.
func Path(stateDir string) string { return filepath.Join(stateDir, "journal.json") }

// Save atomically replaces the journal, and syncs the file and its directory.
func (j *Journal) Save(stateDir string, now time.Time) error {
	j.Version = version
	j.Time = state.StampOf(now)

	data, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}

	// Pad to the current size, so that the journal keeps the disk space that it has.
	path := Path(stateDir)
	err = statedir.Save(path, padded(data, sizeOf(path)))
	if statedir.IsDiskFull(err) {
		// The clone may have filled the disk that the journal is on. Use the file that was preallocated for that case.
		return saveInReserve(stateDir, padded(data, 0))
	}
	return err
}

// Load reads the journal. It returns nil if no rebuild is in progress.
func Load(stateDir string) (*Journal, error) { return load(Path(stateDir)) }

// load reads the journal at path, and converts it if an earlier release wrote it. It returns nil if the file does not
// exist.
func load(path string) (*Journal, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the journal: %w", err)
	}

	j := new(Journal)
	err = json.Unmarshal(data, j)
	if err == nil && j.Version < version {
		err = j.upgradeLegacy(data)
	}
	if err != nil {
		return nil, fmt.Errorf("the journal %s is damaged (%w): resilver takes no action while it exists; check the datadirs, then remove it", path, err)
	}

	if j.Version < 1 || j.Version > version {
		return nil, fmt.Errorf("the journal %s has version %d, but this release writes version %d: run the resilver release that wrote it", path, j.Version, version)
	}
	return j, nil
}

// Remove deletes the journal, after which the rebuild cannot be resumed.
func Remove(stateDir string) error {
	if err := os.Remove(Path(stateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the journal: %w", err)
	}
	return statedir.Sync(stateDir)
}
