package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/place"
	"resilver/healing/service"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// stop closes the live server, looks once more, and only then ends it. Any
// difference to what preflight saw, and any statement that hangs, leads back:
// the closing is undone, and the server was never ended.
func (r *Rebuild) stop(ctx context.Context) error {
	dead, err := r.ready(ctx)
	if err != nil {
		return err
	}
	if err := r.keepPassword(); err != nil {
		return err
	}
	if dead {
		return r.stopDead(ctx)
	}
	if err := r.keepRunTime(ctx); err != nil {
		return err
	}
	if err := r.closeAndLook(ctx); err != nil {
		return err
	}
	r.leaves.Judged, r.leaves.Only = true, r.existsOnlyThere()
	if err := r.note(func(j *journal.Journal) { j.Leaves = &r.leaves }); err != nil {
		return err
	}
	// Every check has passed.
	r.o.Failpoint("stop.ending")
	return r.end(ctx)
}

// closeAndLook closes the live server, and looks once more at all that could
// change until then.
func (r *Rebuild) closeAndLook(ctx context.Context) error {
	if err := r.unchanged(ctx); err != nil {
		return err
	}
	r.o.Failpoint(string(r.j.Step) + ".closing")
	if err := r.close(ctx); err != nil {
		return err
	}
	r.o.Failpoint(string(r.j.Step) + ".closed")
	if err := r.nothingLost(ctx, r.subsetsNow); err != nil {
		return err
	}
	if ids := r.mode().closed; len(ids) > 0 {
		if _, err := r.guards(ctx, func(g watchdog.Guard) bool { return slices.Contains(ids, g.ID) }); err != nil {
			return err
		}
	}
	// A tablespace that a wipe has missed would be in the way of the copy.
	if r.j.Wiping() || slices.ContainsFunc(r.j.Outside, func(o place.Part) bool { return o.Scattered }) {
		if err := r.claim(ctx); err != nil {
			return err
		}
	}
	if err := r.unchanged(ctx); err != nil {
		return err
	}
	return r.closed.Check(ctx)
}

// close shuts the live server to writers and clients; the start guard is on
// before anything else, and the journal knows how open it was.
func (r *Rebuild) close(ctx context.Context) error {
	if err := datadir.Mark(r.j.Live.Path, "rebuild "+r.j.Record.ID); err != nil {
		return err
	}
	before, err := r.o.Server.Openness(ctx)
	if err != nil {
		return err
	}
	if !before.ReadOnly && !r.mode().empty { // an empty server may be open: it goes by what it holds once it is closed
		return fmt.Errorf("%w: it has just become writable: was it promoted?", errChanged)
	}
	if err := r.note(func(j *journal.Journal) { j.Closed, j.Away = &before, state.StampOf(time.Now()) }); err != nil {
		return err
	}
	if err := r.o.StartClosed(); err != nil { // the copy, and the old server on the way back
		return err
	}
	r.closed, err = r.o.Server.CloseToClients(ctx, before)
	return err
}

// end kills or shuts down exactly the process that was identified, and locks
// both datadirs until right before start. A clean shutdown that does not come
// to its end is made short: it cannot be taken back.
func (r *Rebuild) end(ctx context.Context) error {
	how := service.Kill
	if r.o.Shutdown && !r.j.Wiping() {
		how = service.Shutdown
	}
	err := r.o.Service.End(ctx, r.process, how)
	if err != nil && !errors.Is(err, service.ErrOtherProcess) {
		r.log.Warn("mysqld has not ended yet, and is killed", "error", err)
		kill, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err = r.o.Service.End(kill, r.process, service.Kill)
	}
	if err != nil {
		return err
	}
	r.closed.Release()
	r.closed = nil
	return r.lock()
}

func (r *Rebuild) lock() (err error) {
	r.locks, err = r.j.Swap().Lock()
	return err
}
