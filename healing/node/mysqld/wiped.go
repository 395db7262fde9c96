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

// WipeMarker holds, for the next rebuild, the state that a node's server had before a wipe deleted its data. A wipe
// leaves a placeholder, a datadir without data on which mysqld cannot start. The marker is valid only while that
// placeholder is the live datadir. If state_dir is lost as well, only the no-start marker in the placeholder remains,
// and an operator has to set the replica up from scratch.
type WipeMarker struct {
	model.Wiped
	Placeholder datadir.Ref `json:"husk"` // has the path of the datadir
	LastSeen    LastSeen    `json:"last"`
}

// WipeMarkerPath returns the path of the file that records a wipe, the deliberate deletion of this node's data; see
// [WipeMarker].
func WipeMarkerPath(stateDir string) string { return filepath.Join(stateDir, "wiped.json") }

// ReadWipeMarker returns the record of a wipe, the deliberate deletion of this node's data. A wipe leaves an empty
// placeholder in place of the datadir. ReadWipeMarker returns nil if there is no record, or if the placeholder has been
// replaced since.
func ReadWipeMarker(stateDir string) (*WipeMarker, error) {
	marker := new(WipeMarker)
	if exists, err := statedir.Load(WipeMarkerPath(stateDir), marker); err != nil || !exists {
		return nil, err
	}

	live, err := datadir.RefOf(marker.Placeholder.Path)
	if err != nil {
		return nil, fmt.Errorf("inspect the wiped datadir: %w", err)
	}
	if live.Ino != marker.Placeholder.Ino { // the device number is not compared, because a reboot may change it
		return nil, nil
	}

	isPlaceholder, err := swap.IsPlaceholder(service.DataHomeDir(live.Path, marker.LastSeen.Paths))
	if errors.Is(err, fs.ErrNotExist) { // the datadir is being replaced with a clone
		return nil, nil
	}
	if err != nil || !isPlaceholder {
		return nil, err
	}

	marker.Placeholder = live
	return marker, nil
}

// RemoveWipeMarkerIfStale removes the record that this node's data was wiped, if the node has data again. It reports
// whether a record remains. In case of doubt, the record is kept.
func RemoveWipeMarkerIfStale(stateDir string) (kept bool, err error) {
	var marker WipeMarker
	exists, err := statedir.Load(WipeMarkerPath(stateDir), &marker)
	if !exists {
		return false, nil
	}
	if err != nil {
		return true, nil //nolint:nilerr // an unreadable marker is kept for the operator to examine
	}

	isPlaceholder, err := swap.IsPlaceholder(service.DataHomeDir(marker.Placeholder.Path, marker.LastSeen.Paths))
	if isPlaceholder || err != nil {
		return true, nil //nolint:nilerr // if the system tablespace is missing, its volume may not be mounted yet
	}
	return false, statedir.Remove(WipeMarkerPath(stateDir))
}

// Wiped returns the record of the wipe, a deliberate deletion, that has left this node without data. It returns nil if
// the node has data, or if that cannot be determined.
func (m *Instance) Wiped() *model.Wiped {
	marker, err := ReadWipeMarker(m.StateDir)
	if err != nil {
		m.Logger.Warn("cannot determine whether this node was wiped", "error", err)
		return nil
	}
	if marker == nil {
		return nil
	}
	return &marker.Wiped
}

// LastSeen returns the server's last known state, with the replication password if that is available on disk. If
// resilver has deleted the node's data (a wipe), it returns the state and the password that were saved before the
// deletion.
func (m *Instance) LastSeen() (LastSeen, error) {
	marker, err := ReadWipeMarker(m.StateDir)
	if err != nil {
		return LastSeen{}, err
	}
	if marker == nil {
		return m.lastSeenWithPassword()
	}

	last := marker.LastSeen
	last.Wiped = true
	password, err := os.ReadFile(PasswordPath(m.StateDir))
	if err == nil && last.Source != nil {
		source := *last.Source
		source.Password = secret.New(string(password))
		last.Source = &source
	}
	return last, nil
}

// lastSeenWithPassword returns mysqld's last known state. For a MariaDB replica, it adds the replication password from
// master.info.
func (m *Instance) lastSeenWithPassword() (LastSeen, error) {
	last, err := m.LastSeenReader.LastSeen()
	if err != nil || last.Source == nil || last.Observation.Flavor != "mariadb" {
		return last, err
	}

	source := withMasterInfoPassword(last.Datadir, *last.Source)
	last.Source = &source
	return last, nil
}
