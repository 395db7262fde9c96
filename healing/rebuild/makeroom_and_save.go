package rebuild

import (
	"context"
	"errors"
	"io/fs"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/watchdog"
)

// makeRoomAndSave makes the staging area, and saves what only this node has,
// where the policy is to; else the errant guard has refused.
//
// Users know this step as "quarantine", so that name stays. But it runs before the
// copy: the old datadir goes into quarantine after the swap (tidy.go), whole in any case.
func (r *Rebuild) makeRoomAndSave(ctx context.Context) error {
	if err := r.makeRoom(ctx); err != nil {
		return err
	}
	if err := r.archiveErrant(ctx); err != nil {
		return err
	}
	if err := r.keepRows(ctx); err != nil {
		return err
	}
	if err := r.define(ctx); err != nil {
		return endf(errCancelled, "guard local-objects: %w", err)
	}
	return nil
}

// keepRows keeps the rows that only this replica has, as far as comparisons know of them: the
// old datadir does not stay for ever. Rows that cannot be read stay there, and hold up no heal
// but one that wipes first.
func (r *Rebuild) keepRows(ctx context.Context) error {
	if r.o.KeepRows == nil || r.j.Provision {
		return nil
	}
	need := r.facts.Need // which the copy takes besides
	if r.j.Wiping() {
		need = 0
	}
	kept, err := r.o.KeepRows(ctx, r.ID(), r.j.Primary, r.facts.Down == nil, func(bytes int64) error { return r.room(r.place.Root, need+bytes) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err != nil {
		kept = &watchdog.OnlyHere{Unread: err.Error()}
	}
	if kept == nil {
		return nil
	}
	if kept.Unread != "" && r.j.Wiping() {
		return endf(errCancelled, "guard wipe-first: rows that the primary does not have cannot be kept, and would be lost (`resilver scan --status` names their tables; `resilver scan --remove-surplus` removes them): %s", kept.Unread)
	}
	r.log.Warn("rows that the primary does not have", "kept", kept.Rows, "file", kept.File, "unread", kept.Unread)
	return r.note(func(j *journal.Journal) { j.Record.OnlyHere = kept })
}

// makeRoomForBackup refuses what could not be kept in the end.
func (r *Rebuild) makeRoomForBackup(ctx context.Context) error {
	if err := r.keepable(); err != nil {
		return err
	}
	return r.makeRoom(ctx)
}

// makeRoom makes the staging area, here and elsewhere.
func (r *Rebuild) makeRoom(ctx context.Context) error {
	if err := r.place.Prepare(); err != nil {
		return err
	}
	if err := r.scatter(ctx); err != nil {
		return err
	}
	for _, part := range r.j.Outside {
		if err := part.Prepare(r.j.Record.ID); err != nil {
			return err
		}
	}
	return r.clearStaging()
}

// clearStaging makes room where the copy goes. A directory there that no
// journal knows is never removed: where a state directory was lost in the
// middle of a rebuild it is the old data. It is set aside like that.
func (r *Rebuild) clearStaging() error {
	scratch, err := r.place.Find(datadir.NameScratch)
	if err == nil {
		err = r.place.Discard(scratch)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	left, err := r.place.Adopt(datadir.NameNew, r.j.Live)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	r.log.Warn("a directory that no rebuild knows is set aside", "path", left.Path)
	_, err = r.place.Quarantine(datadir.Leaving{ID: "found-" + r.j.Record.ID, Old: left})
	return err
}
