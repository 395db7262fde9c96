package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/datadir"
	"resilver/healing/retry"
	"resilver/healing/service"
)

// start boots the new copy. A server that dies is started again by its
// manager; one that dies three times, or does not answer in time, is exchanged
// for the old one again. A manager that is away itself is waited for: the way
// back needs it no less.
func (r *Rebuild) start(ctx context.Context) error {
	if err := errors.Join(datadir.Unmark(r.j.Live.Path), r.locks.ReleaseIn(r.j.Swap().Home())); err != nil {
		return err
	}
	began := time.Now()
	for told := false; ; told = true {
		err := r.o.Service.Start(ctx)
		if err == nil {
			return r.inItsWords(r.answers(ctx), began)
		}
		if !errors.Is(err, service.ErrUnreachable) {
			return err
		}
		if !told {
			r.log.Warn("the new server is not started yet", "error", err)
		}
		if retry.Wait(ctx, bootPause) != nil {
			return err
		}
	}
}

// inItsWords adds to the reason why a new server did not come up what it logged
// itself; where it was still at it, what gives it longer.
func (r *Rebuild) inItsWords(err error, began time.Time) error {
	if err == nil || r.life.Err() != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.life, 5*time.Second)
	defer cancel()
	late := errors.Is(err, errOverdue)
	if said := r.o.LastWords(ctx, r.j.Live.Path, r.j.Paths["log_error"], began, !late); said != "" {
		return fmt.Errorf("%w; it logged: %s", err, said)
	}
	if late {
		return fmt.Errorf("%w; it logged no error: where it only takes long, `rebuild.deadlines: {start: …}` gives it more time", err)
	}
	return err
}

// quickDeaths of a new server are enough to give it up.
const quickDeaths = 3

// answers waits until the new server answers, closed to writers.
func (r *Rebuild) answers(ctx context.Context) error {
	died := 0
	for {
		obs := r.o.Server.Observe(ctx)
		if obs.Reachable {
			return r.ours(obs)
		}
		status, err := r.o.Service.Status(ctx)
		if err == nil && status.GaveUp {
			// A manager that does not try again by itself is asked to.
			if died++; died < quickDeaths {
				err = r.o.Service.Start(ctx)
			}
		}
		if deaths := max(died, status.Deaths); deaths >= quickDeaths {
			return fmt.Errorf("%s died %d times: %s", r.j.Incoming(), deaths, status.LastExit)
		}
		if err != nil {
			r.log.Debug("manager of mysqld", "error", err)
		}
		if retry.Wait(ctx, 10*time.Millisecond) != nil { // the replica is away
			return fmt.Errorf("%s does not answer: %s: %w", r.j.Incoming(), obs.Err, context.Cause(ctx))
		}
	}
}
