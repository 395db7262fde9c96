package mysqld

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"resilver/config/secret"
	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/watchdog/model"
	"resilver/watchdog/sys/statedir"
)

// WipeMarker is what the next rebuild of a node without data goes by: what its
// server was. It counts only while that very placeholder is in the datadir's place.
// Where state_dir is lost, too, only the marker is left, and an operator has to make the replica anew.
type WipeMarker struct {
	model.Wiped
	Placeholder datadir.Ref `json:"husk"` // at the path of the datadir
	LastSeen    LastSeen    `json:"last"`
}

// WipeMarkerPath is where that is written down.
func WipeMarkerPath(stateDir string) string { return filepath.Join(stateDir, "wiped.json") }

// ReadWipeMarker reads the note of the placeholder that is live, nil where there are data.
func ReadWipeMarker(stateDir string) (*WipeMarker, error) {
	note := new(WipeMarker)
	if there, err := statedir.Load(WipeMarkerPath(stateDir), note); err != nil || !there {
		return nil, err
	}
	live, err := datadir.RefOf(note.Placeholder.Path)
	if err != nil {
		return nil, fmt.Errorf("inspect the wiped datadir: %w", err)
	}
	if live.Ino != note.Placeholder.Ino { // the device may have another number after a reboot
		return nil, nil
	}
	is, err := swap.IsPlaceholder(service.DataHomeDir(live.Path, note.LastSeen.Paths))
	if errors.Is(err, fs.ErrNotExist) { // in the middle of a swap
		return nil, nil
	}
	if err != nil || !is {
		return nil, err
	}
	note.Placeholder = live
	return note, nil
}

// RemoveWipeMarkerIfStale removes the note once the node has data. Where there is no system tablespace at all
// its volume may not be mounted yet; and a note that cannot be read is kept for who looks.
func RemoveWipeMarkerIfStale(stateDir string) (kept bool, err error) {
	var note WipeMarker
	there, err := statedir.Load(WipeMarkerPath(stateDir), &note)
	if !there {
		return false, nil
	}
	bare := true
	if err == nil {
		bare, err = swap.IsPlaceholder(service.DataHomeDir(note.Placeholder.Path, note.LastSeen.Paths))
	}
	if bare || err != nil {
		return true, nil //nolint:nilerr // see above
	}
	return false, statedir.Remove(WipeMarkerPath(stateDir))
}

// Wiped is who removed this node's data, nil where there are data, or where
// that cannot be told.
func (m *Instance) Wiped() *model.Wiped {
	note, err := ReadWipeMarker(m.StateDir)
	if err != nil {
		m.Logger.Warn("cannot determine whether this node was wiped", "error", err)
	}
	if err != nil || note == nil {
		return nil
	}
	return &note.Wiped
}

// LastSeen is what was last known of the server, with the password for its source
// where its files tell it; of one that was wiped, with the password that was kept.
func (m *Instance) LastSeen() (LastSeen, error) {
	note, err := ReadWipeMarker(m.StateDir)
	if err != nil {
		return LastSeen{}, err
	}
	if note == nil {
		return m.lastSeenWithPassword()
	}
	last := note.LastSeen
	last.Wiped = true
	if b, err := os.ReadFile(PasswordPath(m.StateDir)); err == nil && last.Source != nil {
		source := *last.Source
		source.Password = secret.New(string(b))
		last.Source = &source
	}
	return last, nil
}

func (m *Instance) lastSeenWithPassword() (LastSeen, error) {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil || last.Source == nil || last.Observation.Flavor != "mariadb" {
		return last, err
	}
	source := withMasterInfoPassword(last.Datadir, *last.Source)
	last.Source = &source
	return last, nil
}
