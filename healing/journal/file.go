package journal

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/statedir"
	"resilver/watchdog/state"
)

// The versions of the file: one grows when an older sidecar could misread it.
// A sidecar that knows of no directories outside the datadir would exchange
// the datadir alone, and so put new data beside old logs.
const (
	versionFlat    = 1
	versionOutside = 2 // with Outside
	versionWider   = 3 // with the datadir itself, or single tablespaces, among them; a drill; a new server_uuid
	versionBack    = 4 // a rollback: an older one would throw the old datadir away like a copy
	versionWiped   = 5 // a wipe, or a node without data: an older one would take the placeholder for old data, and start a server on it
	versionRejoin  = 7 // a node that is to follow the primary: an older one would not finish what its server has begun to take back
	versionRepair  = 6 // a repair of rows: an older one would not know that the live data are in doubt, nor that there is no copy to remove
)

// Path is where the journal lies.
func Path(stateDir string) string { return filepath.Join(stateDir, "journal.json") }

// Save replaces the journal and syncs it and its directory.
func (j *Journal) Save(stateDir string, now time.Time) error {
	j.Version = versionFlat
	if len(j.Outside) > 0 {
		j.Version = versionOutside
	}
	if j.Record.Drill() || j.NewUUID != "" || datadir.ByEntry(j.Outside) != nil || slices.ContainsFunc(j.Outside, func(o datadir.Outside) bool { return o.Scattered }) {
		j.Version = versionWider
	}
	if j.Record.Rollback() {
		j.Version = versionBack
	}
	if j.WipeFirst || j.Bare {
		j.Version = versionWiped
	}
	if j.At(state.StepRepair) || j.EndedIn == state.StepRepair {
		j.Version = versionRepair
	}
	if j.Rejoin {
		j.Version = versionRejoin
	}
	j.Time = state.StampOf(now)
	b, err := json.MarshalIndent(j, "", "  ")
	if err != nil {
		return fmt.Errorf("write the journal: %w", err)
	}
	b = padded(b, journalRoom)
	err = statedir.Save(Path(stateDir), b)
	if statedir.Full(err) {
		// The copy may have filled the disk that the journal is on.
		err = saveInReserve(stateDir, b)
	}
	return err
}

// Load returns nil where no rebuild is under way.
func Load(stateDir string) (*Journal, error) {
	b, err := os.ReadFile(Path(stateDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the journal: %w", err)
	}
	j := new(Journal)
	if err := json.Unmarshal(b, j); err != nil {
		return nil, fmt.Errorf("the journal %s is damaged (%w): nothing is done until it is removed: look at the datadirs first", Path(stateDir), err)
	}
	if j.Version < versionFlat || j.Version > versionRejoin {
		return nil, fmt.Errorf("the journal %s has version %d, this resilver writes up to %d: run the resilver that wrote it", Path(stateDir), j.Version, versionRejoin)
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
