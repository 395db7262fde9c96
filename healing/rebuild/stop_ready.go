package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/gtids"
	"resilver/healing/journal"
	"resilver/healing/retry"
	"resilver/healing/statedir"
	"resilver/watchdog/state"
)

// ready has all that can be seen before the live server is closed, and the lease in
// phase critical: no node can be rebuilt while one is. Until then an operator can
// cancel. A copy whose primary, or whose lease, is out of reach is not thrown away:
// it waits, for as long as the primary has the logs that it needs.
func (r *Rebuild) ready(ctx context.Context) (dead bool, err error) {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	defer context.AfterFunc(r.ctx, func() { giveUp(context.Cause(r.ctx)) })()
	ctx, end := r.underPrimary(ctx)
	defer end()
	err = r.outlast(ctx, func(ctx context.Context) error {
		// First, so that no lease is taken while the primary is away: others may need it.
		if err := r.logsAreThere(ctx); err != nil {
			return err
		}
		if err := r.regain(ctx); err != nil {
			return err
		}
		if dead, err = r.still(ctx); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, settleAttempt)
		defer cancel()
		if err := r.lease.EnterCritical(ctx); err != nil {
			return fmt.Errorf("enter critical: %w", err)
		}
		return nil
	})
	if err == nil {
		err = r.commit()
	}
	for _, by := range []error{context.Cause(ctx), context.Cause(r.ctx)} {
		if err != nil && errors.Is(by, errCancelled) {
			err = by // what broke off by it is no news
		}
	}
	return dead, err
}

// logsAreThere gives a copy up that has waited for too long. One hiccup of the
// primary must not cost it.
func (r *Rebuild) logsAreThere(ctx context.Context) error {
	return retry.Until(ctx, guardPatience, time.Second, func() (bool, error) {
		primary, err := r.askThere(ctx)
		if err != nil {
			return false, err
		}
		lacks, err := gtids.By(r.o.Peers, r.j.Primary).GTIDSubtract(ctx, primary.Observation.Purged, r.j.Executed)
		if err == nil && lacks != "" {
			err = endf(errCancelled, "%s has purged logs that %s would need: %s", r.j.Primary, r.j.Incoming(), lacks)
		}
		return err == nil || lacks != "", err
	})
}

// commit passes the point after which the rebuild cannot be cancelled any more;
// an operator who was told that it is cancelled is believed.
func (r *Rebuild) commit() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.mode().live() {
		return errNeverLive
	}
	if err := context.Cause(r.ctx); err != nil {
		return err
	}
	r.past, r.j.Waits = true, false
	return r.j.Save(r.o.StateDir, time.Now())
}

// cutWhileClosed says that the old server is open again only because the cluster
// was out of reach in the middle of stop. The copy is as good as before. A full state_dir
// looks like a cut, as it ends raft here, and would have stop tried again and again.
func (r *Rebuild) cutWhileClosed(err error) bool {
	return r.j.At(state.StepStop) && r.j.Back && !r.j.Dead && r.life.Err() == nil &&
		errors.Is(err, errCancelled) && !errors.Is(err, errChanged) && !statedir.Full(err) && r.byTheNetwork(err)
}

// waitAgain has the copy wait as before stop.
func (r *Rebuild) waitAgain(why error) error {
	r.log.Warn("the finished copy is kept", "reason", why)
	err := r.note(func(j *journal.Journal) {
		j.Waits, j.Back, j.Closed, j.Away, j.Leaves = true, false, nil, state.Stamp{}, nil
	})
	r.mu.Lock()
	r.past = false
	r.mu.Unlock()
	if err != nil {
		return endf(errCancelled, "%w: %w", err, why) // the old server serves
	}
	return nil
}
