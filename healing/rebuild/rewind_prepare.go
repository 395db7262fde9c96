package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/archive"
	"resilver/healing/journal"
	"resilver/watchdog"
)

// errCopies means that a copy is made, as less does not help.
var errCopies = errors.New("a copy is needed")

// copies has the rebuild begin anew, as one that copies.
func (r *Rebuild) copies(why error) error {
	r.log.Warn("a copy is made", "reason", why)
	if err := r.dropArchive(); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) {
		j.Rewind, j.NewUUID, j.Archived, j.Spared = nil, "", archive.Manifest{}, journal.Spared{}
	})
}

// archiveBeforeRewind archives what only this node has, before anything of it is taken back, and notes what
// the server had executed before that.
func (r *Rebuild) archiveBeforeRewind(ctx context.Context) error {
	if err := r.place.Prepare(); err != nil {
		return err
	}
	t, own := r.trailOf(r.facts.Self, *r.facts.Primary, r.o.Server), r.facts.Strays.GTIDs
	undo, err := r.undo(ctx, t, own)
	if err != nil {
		return fmt.Errorf("%w: %w", errCopies, err)
	}
	if r.facts.Errant.Text == "" { // without data
		if err := r.leaveBehind(ctx, t, own, r.facts.Strays.What); err != nil {
			return endf(errCancelled, "guard errant: %w", err)
		}
	} else if err := r.archive(ctx, t, own); err != nil {
		return endf(errCancelled, "guard errant: %w", err)
	}
	fork, err := r.o.Server.Before(ctx, r.facts.Self.Executed, own, undo.From)
	if err != nil {
		return fmt.Errorf("%w: %w", errCopies, err)
	}
	return r.note(func(j *journal.Journal) {
		j.Rewind.Own, j.Rewind.Had, j.Executed = own, r.facts.Self.Executed, fork
		j.Record.Method = watchdog.MethodRewind
	})
}

// undo reads what takes transactions back, all that there are of them.
func (r *Rebuild) undo(ctx context.Context, t archive.Trail, own string) (archive.Undo, error) {
	found, err := t.Find(ctx, own, "")
	if err != nil {
		return archive.Undo{}, err
	}
	return found.Undo(ctx)
}
