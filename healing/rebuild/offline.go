package rebuild

import (
	"context"
	"slices"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// writeOfflineMarker writes a marker file if this rebuild has failed and left the server offline, and otherwise does
// nothing. The file holds the server's original access settings, so that a later rebuild can restore them.
func (r *Rebuild) writeOfflineMarker(context.Context) error {
	j := &r.journal
	notReverted := slices.Contains([]state.Step{state.StepRewind, state.StepAttach, state.StepVerify}, j.EndedIn)
	neverOffline := j.Flashback != nil && j.Persisted == nil
	if j.Record.Outcome != model.Failed || !notReverted || neverOffline {
		return nil
	}

	persisted, offline, err := r.originalAccess()
	if err != nil {
		return err
	}
	return statedir.Store(mysqld.OfflineMarkerPath(r.opts.StateDir), mysqld.OfflineMarker{
		Rebuild:     j.Record.ID,
		Datadir:     r.datadirAfterSwap(),
		OfflineMode: offline,
		Persisted:   persisted,
	})
}

// moveOfflineMarker updates the marker file that says which datadir an earlier failed rebuild left offline, after that
// data has moved to another directory. newInodes maps old directory inodes to new ones. Each rebuild updates the marker
// at most once, so retries are safe.
func (r *Rebuild) moveOfflineMarker(newInodes map[uint64]uint64) error {
	var marker mysqld.OfflineMarker
	_, err := statedir.Load(mysqld.OfflineMarkerPath(r.opts.StateDir), &marker)
	if err != nil || marker.MovedBy == r.ID() || newInodes[marker.Datadir.Ino] == 0 {
		return err
	}
	marker.Datadir.Ino = newInodes[marker.Datadir.Ino]
	marker.MovedBy = r.ID()
	return statedir.Store(mysqld.OfflineMarkerPath(r.opts.StateDir), marker)
}

// restoreNormalStart removes the setting that forces mysqld to start read-only. It keeps the setting if a failed
// rebuild has left mysqld offline, because that server's data has not been verified. It does nothing if the journal
// records no datadir, because this rebuild ended too early.
func (r *Rebuild) restoreNormalStart(context.Context) error {
	if r.journal.Live.Path == "" || r.opts.LeftOfflineBy(r.journal.Live.Path) != "" {
		return nil
	}
	return r.opts.ReleaseReadOnlyStart(mysqld.ForRebuild)
}

// originalAccess returns the client access settings that the server had before resilver took it offline: the values in
// mysqld-auto.cnf, and whether offline_mode was on. An earlier, failed rebuild may already have left the server
// offline. In that case the settings from before that rebuild are read from its marker file. Settings that an operator
// has turned off since then stay off.
func (r *Rebuild) originalAccess() (mysql.Persisted, bool, error) {
	persisted := r.journal.Persisted
	offline := r.journal.PreviousAccess != nil && r.journal.PreviousAccess.OfflineMode
	marker, err := mysqld.ReadOfflineMarker(r.opts.StateDir, r.journal.Live)
	if err != nil || marker == nil {
		return persisted, offline, err
	}
	if allOn(persisted) {
		persisted = marker.Persisted
	}
	return persisted, offline && marker.OfflineMode, nil
}

// allOn reports whether all the given persisted variables (from mysqld-auto.cnf) are ON. resilver sets them all to ON
// when it takes a server offline.
func allOn(persisted mysql.Persisted) bool {
	for _, value := range persisted {
		if value == nil || *value != "ON" {
			return false
		}
	}
	return true
}
