package rebuild

import (
	"cmp"
	"context"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/place"
	"resilver/healing/private"
	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/watchdog"
	"resilver/watchdog/replica"
	"resilver/watchdog/state"
)

// bootTimeout is what a private server gets until it answers.
const bootTimeout = 5 * time.Minute

// rehearse boots the copy once, sealed, and makes it fit to be the live one.
func (r *Rebuild) rehearse(ctx context.Context) error {
	links, err := place.HideLinks(r.j.Staged)
	if err != nil {
		return err
	}
	out, err := r.rehearsed(ctx, private.RehearseOptions{
		Options: private.Options{Program: r.program(), Paths: r.j.Paths, Area: r.place.Root, Covers: r.covers(), Extensions: r.extensions, BootTimeout: bootTimeout, Logger: r.log},
		Datadir: r.j.Staged.Path, Connect: r.o.Connect, DonorExecuted: r.after,
		Reported: r.staged.Reported, Replicated: r.staged.Replicated,
		AnyEngine: r.overridden("engines"), Whole: r.hasAll, ClosedByManager: r.managerCloses(ctx),
	})
	if err != nil {
		return err
	}
	if err := r.placeScattered(out.Scattered, links); err != nil {
		return err
	}
	if r.j.Record.Trigger != state.TriggerBackup { // which stays in one directory
		if err := r.placeOutside(); err != nil {
			return err
		}
	}
	// The rehearsal wrote files of its own; they are the owner's already.
	if err := datadir.Sync(r.j.Staged.Path); err != nil {
		return err
	}
	r.log.Info("copy rehearsed", "gtids_restored", out.GTIDsSet, "events_disabled", out.Events)
	own := r.keptExtensions(out)
	if err := r.note(func(j *journal.Journal) {
		j.Executed, j.Persisted, j.Record.Extensions = out.Executed, out.Persisted, own
	}); err != nil {
		return err
	}
	if err := cmp.Or(r.reissues(r.j.Archived.GTIDs), r.reissues(r.j.Spared.GTIDs)); err != nil || r.j.Record.Drill() {
		return err
	}
	if err := r.keepPassword(); err != nil {
		return err
	}
	return r.note(func(j *journal.Journal) { j.Rehearsed = state.StampOf(time.Now()) })
}

// rehearsed rehearses, and compares the copy in between, where it is to be. The
// step's clock stands still for that: it ends when nothing goes on any more.
func (r *Rebuild) rehearsed(ctx context.Context, o private.RehearseOptions) (private.Rehearsed, error) {
	if !r.compares() {
		return r.o.Machine.Rehearse(ctx, o)
	}
	id, back, err := r.as()
	if err != nil {
		return private.Rehearsed{}, err
	}
	o.Outward = id
	o.Compare = func(ctx context.Context, db *replica.Server) error {
		r.clock.pause()
		defer r.clock.resume()
		ctx, stop := context.WithCancelCause(ctx)
		defer stop(nil)
		defer r.whileThereIsRoom(ctx, stop)() // it replicates, and keeps relay logs
		return r.compare(ctx, db)
	}
	out, err := r.o.Machine.Rehearse(ctx, o)
	if err != nil {
		return out, err
	}
	return out, back()
}

// donorExecuted asks the donor what it has executed, for a while: one hiccup
// must not cost the copy.
func (r *Rebuild) donorExecuted(ctx context.Context) (set string, err error) {
	err = retry.Until(ctx, watchdog.Patience, time.Second, func() (bool, error) {
		set, err = survey.ExecutedAt(ctx, r.o.Peers, r.j.Record.Donor)
		return err == nil, err
	})
	return set, err
}
