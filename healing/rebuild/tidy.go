package rebuild

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/place"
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
	if scratch, err := r.place.Find(datadir.NameScratch); err == nil {
		errs = append(errs, r.place.Discard(scratch))
	}
	switch done, err := r.j.Swap().Done(); {
	case err != nil:
		errs = append(errs, err)
	case r.j.Record.CopyWaits:
	case !done:
		errs = append(errs, r.dropCopy())
	case r.j.Wiping() && r.j.Renames.Placed:
		errs = append(errs, r.removeData())
	case r.j.Bare:
		errs = append(errs, r.j.Swap().DropPlaceholder(r.place))
	default:
		errs = append(errs, r.keepOld())
	}
	return errors.Join(errs...)
}

// dropCopy removes what there is of data that have not gone live.
func (r *Rebuild) dropCopy() (err error) {
	switch {
	case r.j.Rewind != nil && r.j.Rewind.Begun:
		return nil // the archive has what the live datadir lacks from now on
	case r.j.Rewind != nil, slices.Contains([]state.Step{"", state.StepPreflight, state.StepRepair, state.StepQuarantine}, r.j.EndedIn):
		return r.dropArchive() // nothing else of this rebuild can be there; what is may be old data
	case r.j.Old != "": // the old datadir is in quarantine, where it was
	case r.j.Staged.Ino != 0:
		err = r.place.Discard(r.j.Staged)
	case r.j.EndedIn == state.StepStage, r.j.EndedIn == state.StepWipe: // made, and not in the journal yet
		if staged, missing := r.place.Adopt(datadir.NameNew, r.j.Live); missing == nil {
			err = r.place.Discard(staged)
		}
	}
	return errors.Join(err, r.dropArchive(), r.j.Swap().Abandon())
}

// keepOld puts the old data into quarantine.
func (r *Rebuild) keepOld() error {
	if whole := place.ByEntry(r.j.Outside); whole != nil && r.j.Old != "" {
		shelf, err := datadir.RefOf(whole.Shelf(r.ID()))
		if err == nil {
			err = r.moveClosed(map[uint64]uint64{r.j.Live.Ino: shelf.Ino, r.j.Staged.Ino: r.j.Live.Ino})
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.j.Swap().Quarantine(r.place, r.j.Leaves)
}
