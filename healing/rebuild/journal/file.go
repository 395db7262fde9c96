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

// version is that of the file. It grows when an older sidecar could misread it: one that knows
// no list of renames would take half a swap for none.
const version = 8

// Path is where the journal lies.
func Path(stateDir string) string { return filepath.Join(stateDir, "journal.json") }

// Save replaces the journal and syncs it and its directory.
func (j *Journal) Save(stateDir string, now time.Time) error {
	j.Version, j.Time = version, state.StampOf(now)
	b, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	err = statedir.Save(Path(stateDir), padded(b, sizeOf(Path(stateDir)))) // it keeps the room that it has
	if statedir.IsDiskFull(err) {
		// The copy may have filled the disk that the journal is on.
		err = saveInReserve(stateDir, padded(b, 0))
	}
	return err
}

// Load returns nil where no rebuild is under way.
func Load(stateDir string) (*Journal, error) { return load(Path(stateDir)) }

func load(path string) (*Journal, error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the journal: %w", err)
	}
	j := new(Journal)
	if err = json.Unmarshal(b, j); err == nil && j.Version < version {
		err = j.upgradeLegacy(b)
	}
	if err != nil {
		return nil, fmt.Errorf("the journal %s is damaged (%w): resilver takes no action while it exists; check the datadirs, then remove it", path, err)
	}
	if j.Version < 1 || j.Version > version {
		return nil, fmt.Errorf("the journal %s has version %d, but this release writes version %d: run the resilver release that wrote it", path, j.Version, version)
	}
	return j, nil
}

// Remove ends a rebuild for good.
func Remove(stateDir string) error {
	if err := os.Remove(Path(stateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the journal: %w", err)
	}
	return statedir.Sync(stateDir)
}
