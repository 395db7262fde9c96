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

// WipedNote is what the next rebuild of a node without data goes by: what its
// server was. It counts only while that very placeholder is in the datadir's place.
// Where state_dir is lost, too, only the marker is left, and an operator has to make the replica anew.
type WipedNote struct {
	model.Wiped
	Placeholder datadir.Ref `json:"husk"` // at the path of the datadir
	Last        Last        `json:"last"`
}

// WipedPath is where that is written down.
func WipedPath(stateDir string) string { return filepath.Join(stateDir, "wiped.json") }

// ReadWiped reads the note of the placeholder that is live, nil where there are data.
func ReadWiped(stateDir string) (*WipedNote, error) {
	note := new(WipedNote)
	if there, err := statedir.Load(WipedPath(stateDir), note); err != nil || !there {
		return nil, err
	}
	live, err := datadir.RefOf(note.Placeholder.Path)
	if err != nil {
		return nil, fmt.Errorf("inspect the wiped datadir: %w", err)
	}
	if live.Ino != note.Placeholder.Ino { // the device may have another number after a reboot
		return nil, nil
	}
	is, err := swap.IsPlaceholder(service.HomeOf(live.Path, note.Last.Paths))
	if errors.Is(err, fs.ErrNotExist) { // in the middle of a swap
		return nil, nil
	}
	if err != nil || !is {
		return nil, err
	}
	note.Placeholder = live
	return note, nil
}

// ForgetWiped removes the note once the node has data. Where there is no system tablespace at all
// its volume may not be mounted yet; and a note that cannot be read is kept for who looks.
func ForgetWiped(stateDir string) (kept bool, err error) {
	var note WipedNote
	there, err := statedir.Load(WipedPath(stateDir), &note)
	if !there {
		return false, nil
	}
	bare := true
	if err == nil {
		bare, err = swap.IsPlaceholder(service.HomeOf(note.Placeholder.Path, note.Last.Paths))
	}
	if bare || err != nil {
		return true, nil //nolint:nilerr // see above
	}
	return false, statedir.Remove(WipedPath(stateDir))
}

// Wiped is who removed this node's data, nil where there are data, or where
// that cannot be told.
func (m *Instance) Wiped() *model.Wiped {
	note, err := ReadWiped(m.StateDir)
	if err != nil {
		m.Logger.Warn("cannot determine whether this node was wiped", "error", err)
	}
	if err != nil || note == nil {
		return nil
	}
	return &note.Wiped
}

// Last is what was last known of the server, with the password for its source
// where its files tell it; of one that was wiped, with the password that was kept.
func (m *Instance) Last() (Last, error) {
	note, err := ReadWiped(m.StateDir)
	if err != nil {
		return Last{}, err
	}
	if note == nil {
		return m.lastWithPassword()
	}
	last := note.Last
	last.Bare = true
	if b, err := os.ReadFile(PasswordPath(m.StateDir)); err == nil && last.Source != nil {
		source := *last.Source
		source.Password = secret.New(string(b))
		last.Source = &source
	}
	return last, nil
}

func (m *Instance) lastWithPassword() (Last, error) {
	last, err := m.Known.Last()
	if err != nil || last.Source == nil || last.Observation.Flavor != "mariadb" {
		return last, err
	}
	source := withStored(last.Datadir, *last.Source)
	last.Source = &source
	return last, nil
}
