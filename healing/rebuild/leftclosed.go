package rebuild

import (
	"context"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/mysqld"
	"resilver/healing/place"
	"resilver/healing/statedir"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// keepClosed writes the note where there is something to note.
func (r *Rebuild) keepClosed(context.Context) error {
	if r.j.Record.Outcome != watchdog.Failed || !slices.Contains([]state.Step{state.StepRewind, state.StepAttach, state.StepVerify}, r.j.EndedIn) ||
		r.j.Rewind != nil && r.j.Persisted == nil { // it was never closed
		return nil
	}
	persisted, offline, err := r.openAs()
	if err != nil {
		return err
	}
	return statedir.Store(mysqld.ClosedNotePath(r.o.StateDir), mysqld.ClosedNote{
		Rebuild: r.j.Record.ID, Datadir: r.swapped(), OfflineMode: offline, Persisted: persisted,
	})
}

// swapped is the directory that is the datadir after the swap.
func (r *Rebuild) swapped() datadir.Ref {
	if place.ByEntry(r.j.Outside) != nil || r.j.Rewind != nil {
		return r.j.Live
	}
	return r.j.Staged.At(r.j.Live.Path)
}

// moveClosed has the note of an earlier rebuild that failed follow the data that it is about,
// once: from one directory to another, by their inodes.
func (r *Rebuild) moveClosed(to map[uint64]uint64) error {
	var note mysqld.ClosedNote
	_, err := statedir.Load(mysqld.ClosedNotePath(r.o.StateDir), &note)
	if err != nil || note.MovedBy == r.ID() || to[note.Datadir.Ino] == 0 {
		return err
	}
	note.Datadir.Ino, note.MovedBy = to[note.Datadir.Ino], r.ID()
	return statedir.Store(mysqld.ClosedNotePath(r.o.StateDir), note)
}

// startAsConfigured gives the next start back to the option files, unless a rebuild has left
// a copy in service that was never verified. One that never found the datadir has closed nothing.
func (r *Rebuild) startAsConfigured(context.Context) error {
	if r.j.Live.Path == "" || r.o.LeftClosed(r.j.Live.Path) != "" {
		return nil
	}
	return r.o.StartAsConfigured()
}

// managerCloses says that mysqld's manager starts it closed to writers, whatever its option
// files say. One that does not answer is not counted on.
func (r *Rebuild) managerCloses(ctx context.Context) bool {
	status, err := r.o.Service.Status(ctx)
	return err == nil && status.Closes
}

// openAs is how the new server is to be opened: what mysqld-auto.cnf said, and
// whether offline_mode was on, as the server was before resilver closed it,
// now or in an earlier rebuild that failed. What an operator has opened since
// then is open.
func (r *Rebuild) openAs() (replica.Persisted, bool, error) {
	persisted, offline := r.j.Persisted, r.j.Closed != nil && r.j.Closed.OfflineMode
	note, err := mysqld.ReadClosedNote(r.o.StateDir, r.j.Live)
	if err != nil || note == nil {
		return persisted, offline, err
	}
	if allOn(persisted) {
		persisted = note.Persisted
	}
	return persisted, offline && note.OfflineMode, nil
}

// allOn says that mysqld-auto.cnf is still as closing leaves it.
func allOn(p replica.Persisted) bool {
	for _, v := range p {
		if v == nil || *v != "ON" {
			return false
		}
	}
	return true
}
