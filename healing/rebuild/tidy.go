package rebuild

import (
	"context"
	"errors"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/private"
	"resilver/watchdog/state"
)

// quiet lets go of the live server and ends private ones that are left.
func (r *Rebuild) quiet() error {
	errs := []error{r.locks.Release()}
	if r.process != nil {
		errs = append(errs, r.process.Close())
		r.process = nil
	}
	if r.place.Root == "" {
		return errors.Join(errs...)
	}
	n, err := private.EndOrphans(r.place.Root)
	if n > 0 || err != nil {
		r.log.Warn("private servers of an earlier process ended", "count", n, "error", err)
	}
	return errors.Join(append(errs, err)...)
}

// tidy removes what is of no use any more and sets the old datadir aside. The
// journal stays until it has succeeded, because only it says what is what.
func (r *Rebuild) tidy(context.Context) error {
	errs := []error{r.quiet()}
	if r.place.Root == "" {
		return errors.Join(errs...)
	}
	if errs[0] == nil {
		errs = append(errs, private.Sweep(r.place.Root))
	}
	r.dropUnkept()
	errs = append(errs, r.tidyWipe())
	if scratch, err := r.place.Find(datadir.NameScratch); err == nil {
		errs = append(errs, r.place.Discard(scratch))
	}
	swap, err := r.j.Swap().State()
	switch {
	case err != nil:
		errs = append(errs, err)
	case swap == datadir.Done && r.j.Bare:
		errs = append(errs, r.dropPlaceholder())
	case swap == datadir.Done:
		errs = append(errs, r.keepOld())
	case r.j.Old != "":
		// The old datadir is in quarantine, where it was.
	case r.j.Staged.Ino != 0:
		errs = append(errs, r.place.Discard(r.j.Staged), r.dropArchive())
	case r.j.EndedIn == state.StepStage:
		// Made by a method, and not in the journal yet.
		if staged, err := r.place.Adopt(datadir.NameNew, r.j.Live); err == nil {
			errs = append(errs, r.place.Discard(staged))
		}
		errs = append(errs, r.dropArchive())
	case r.j.Rewind != nil && r.j.Rewind.Begun:
		// The archive has what the live datadir lacks from now on.
	default:
		errs = append(errs, r.dropArchive())
	}
	// Before stage nothing of this rebuild can be there; what is may be old data.
	if err == nil && r.j.Rewind == nil && !slices.Contains([]state.Step{"", state.StepPreflight, state.StepRepair, state.StepQuarantine}, r.j.EndedIn) {
		errs = append(errs, r.clearOutside())
	}
	return errors.Join(errs...)
}

// keepOld puts the old datadir into quarantine. One that was moved entry by
// entry lies there already, and what is left of the copy's directory goes.
func (r *Rebuild) keepOld() error {
	old, left := r.j.Live, []datadir.Ref(nil)
	shelves, err := r.shelves()
	if err != nil {
		return err
	}
	if datadir.ByEntry(r.j.Outside) != nil {
		old, shelves, left = shelves[0], shelves[1:], []datadir.Ref{r.j.Staged}
	}
	leaving := datadir.Leaving{ID: r.j.Record.ID, Old: old, Shelves: shelves, Served: r.j.Leaves, For: r.j.Old}
	if _, err := r.place.Quarantine(leaving); err != nil {
		return err
	}
	return r.place.Discard(left...)
}
