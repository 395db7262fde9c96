package rebuild

import (
	"context"
	"fmt"

	"resilver/healing/datadir"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/watchdog/replica"
)

// stopDead is stop for a server that is dead. There is nothing to close or
// to end; it is held down, locked, and what it holds is read from
// its files. One that answers again, and any difference, leads back.
func (r *Rebuild) stopDead(ctx context.Context) error {
	if err := r.note(func(j *journal.Journal) { j.Dead, j.Closings = true, j.Closings+1 }); err != nil {
		return err
	}
	if err := r.o.Service.Hold(ctx); err != nil {
		return err
	}
	if err := r.o.StartClosed(); err != nil {
		return err
	}
	if err := datadir.Mark(r.j.Live.Path, "rebuild "+r.j.Record.ID); err != nil {
		return err
	}
	r.o.Failpoint("stop.held")
	last, err := r.o.Last()
	if err == nil {
		err = r.o.AwaitDeath(ctx, &last, mysqld.DeathPatience)
	}
	if err != nil {
		return err
	}
	// Once more: it may have answered until it was held.
	if last, err = r.o.Last(); err != nil {
		return err
	}
	if err := r.lock(); err != nil {
		return err
	}
	r.o.Failpoint("stop.closed")
	if err := r.nothingLost(ctx); err != nil {
		return err
	}
	// When it went away is not known; how open it was is.
	was := replica.Openness{ReadOnly: true, OfflineMode: last.Observation.OfflineMode}
	if err := r.note(func(j *journal.Journal) { j.Closed = &was }); err != nil {
		return err
	}
	r.o.Failpoint("stop.ending")
	return nil
}

// releaseDead gives a server that was dead back to its manager, which may
// start it again as before. Whether it comes up is not waited for: it did not
// before.
func (r *Rebuild) releaseDead(ctx context.Context) error {
	started := r.o.Service.Start(ctx)
	status, err := r.o.Service.Status(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("give mysqld back to its manager: %w", err)
	case started != nil && status.Held:
		return started
	case started != nil:
		r.log.Warn("mysqld does not start, as before the rebuild", "error", started)
	}
	return nil
}
