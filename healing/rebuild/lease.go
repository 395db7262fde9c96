package rebuild

import (
	"context"
	"errors"
	"fmt"

	"resilver/healing/journal"
	"resilver/watchdog"
)

// A lease is needed to copy from a donor, and to take the replica away. In between
// it may be lost, or lent to others, and the same rebuild takes another one.

// underLease ends with the lease, too.
func (r *Rebuild) underLease(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	lease := r.lease.Context()
	stop := context.AfterFunc(lease, func() { cancel(context.Cause(lease)) })
	return ctx, func() { stop(); cancel(nil) }
}

// request is what the lease machine is asked for.
func (r *Rebuild) request() watchdog.Request {
	rec := r.j.Record
	return watchdog.Request{
		ID: rec.ID, Donor: rec.Donor, Method: rec.Method, Trigger: rec.Trigger, By: rec.By, Cause: rec.Cause,
		Budget: r.o.Policy().Limits(), Joins: r.j.Provision, Override: r.j.Override,
	}
}

// lend gives the lease back where another node may need it, while the copy waits; one
// that is still critical in any case: the old server is open again, and the breaker
// must not open over it.
func (r *Rebuild) lend(ctx context.Context, why string) {
	state, needed := r.o.Leases.State(), watchdog.NeedsLease(r.o.Cluster.View())
	if l := state.Lease; needed == "" && l != nil && l.ID == r.ID() && l.Phase == watchdog.PhaseCritical {
		needed = "no server is closed under it any more"
	}
	if needed == "" || r.lease.Context().Err() != nil || !state.Quorum {
		return
	}
	r.log.Info("the lease is given back for a while", "reason", needed)
	if err := r.giveBack(ctx, why); err != nil {
		r.log.Warn("the lease is not given back", "error", err)
	}
}

// giveBack ends the lease, also one that was lost, so that the same rebuild may have
// another one: nothing is charged twice.
func (r *Rebuild) giveBack(ctx context.Context, why string) error {
	rec := r.SoFar()
	rec.Outcome, rec.Untouched = watchdog.Cancelled, true
	rec.Error = "its copy was finished, and waited without the lease: " + why
	ctx, cancel := context.WithTimeout(ctx, settleAttempt) // else it waits here for a quorum
	defer cancel()
	err := r.lease.Release(ctx, rec)
	if errors.Is(err, watchdog.ErrLeaseLost) || errors.Is(err, watchdog.ErrTokenStale) {
		return nil
	}
	return err
}

// regain has a lease in hand again.
func (r *Rebuild) regain(ctx context.Context) error {
	if r.lease.Context().Err() == nil {
		return nil
	}
	if err := r.giveBack(ctx, "the network was cut"); err != nil {
		return fmt.Errorf("end the lease that was lost: %w", err)
	}
	lease, err := r.o.Leases.Acquire(ctx, r.request())
	if err != nil {
		return fmt.Errorf("take the lease up again: %w", err)
	}
	r.hold(lease)
	r.log.Info("the lease is taken up again", "token", lease.Token())
	return r.note(func(*journal.Journal) {})
}
