package rebuild

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"resilver/healing/retry"
	"resilver/healing/survey"
	"resilver/watchdog"
)

const (
	// lookPace is how often a rebuild looks whether the others are there.
	lookPace = time.Second
	// askPace is how often it asks the primary itself, once a finished copy needs it.
	askPace = 5 * time.Second
)

// outOfReach says why nothing counts that this node hears of the cluster now:
// empty where a majority of the sidecars answers, and the primary is there.
func (r *Rebuild) outOfReach() string {
	if !r.o.Leases.State().Quorum {
		return "no leader of the group answers"
	}
	view := r.o.Cluster.View()
	if len(r.leaders(view)) > 0 {
		return ""
	}
	return fmt.Sprintf("the primary %s does not answer, or is not writable", r.knownPrimary(view))
}

// askThere asks the primary that preflight found, from here: gossip hears of it by way
// of others, also where the way between the two is cut. What fails for want of its answer
// is no news of the copy.
func (r *Rebuild) askThere(ctx context.Context) (watchdog.PeerState, error) {
	state, err := survey.AskState(ctx, r.o.Peers, r.j.Primary)
	if err != nil && ctx.Err() == nil {
		r.cut.Store(new(time.Now()))
	}
	return state, err
}

// askOn goes on asking until end is called: a question may hang in a connection that a
// cut has killed, and fail only when the primary is back.
func (r *Rebuild) askOn(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, askPace) == nil {
			_, _ = r.askThere(ctx)
		}
	})
	return func() { cancel(); watch.Wait() }
}

// lookOut remembers when the cluster was last out of reach, until end is called.
// What fails then says nothing of the copy, nor of its donor.
func (r *Rebuild) lookOut() (end func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.life))
	var watch sync.WaitGroup
	watch.Go(func() {
		for retry.Wait(ctx, lookPace) == nil {
			if r.outOfReach() != "" {
				r.cut.Store(new(time.Now()))
			}
		}
	})
	return func() { cancel(); watch.Wait() }
}

// cutLately says that the cluster was out of reach a moment ago: reports are old
// for a while afterwards, and connections break only then.
func (r *Rebuild) cutLately() bool {
	cut := r.cut.Load()
	return cut != nil && time.Since(*cut) < guardPatience
}

// byTheNetwork says that an error may come of that, or of a lease that was lost.
func (r *Rebuild) byTheNetwork(err error) bool {
	return errors.Is(err, watchdog.ErrLeaseLost) || errors.Is(err, watchdog.ErrNoQuorum) || r.cutLately()
}

// outlast tries again what fails while the cluster is out of reach, for as long as
// that lasts and the disk has room: a cut of the network must not cost a finished copy.
// The clock of the step stands still meanwhile, and whoever needs the lease gets it.
func (r *Rebuild) outlast(ctx context.Context, try func(context.Context) error) error {
	defer r.askOn(ctx)()
	err := try(ctx)
	if err == nil || ctx.Err() != nil || !r.worthWaiting(ctx, err) {
		return r.orSucceeded(err)
	}
	r.clock.pause()
	defer r.clock.resume()
	defer r.waitFor("", "")
	r.log.Warn("the finished copy waits", "reason", err)
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if r.j.Old == "" { // what a rollback goes back to takes no room that would come free
		defer r.whileThereIsRoom(ctx, giveUp)()
	}
	for since := time.Now(); err != nil && r.worthWaiting(ctx, err); err = try(ctx) {
		why, cure := r.waitsFor(err)
		if cure != "" {
			cure += "; "
		}
		r.waitFor(why, cure+"`resilver cancel` gives the copy up")
		if time.Since(since) > guardPatience {
			r.lend(ctx, why)
		}
		if end := r.pause(ctx, lookPace); end != nil {
			return fmt.Errorf("%w: %w", end, err)
		}
	}
	return r.orSucceeded(err)
}

// waitsFor says why the copy waits, and what ends that where it does not pass by itself.
func (r *Rebuild) waitsFor(err error) (why, cure string) {
	var refused *watchdog.Refusal
	switch why := r.outOfReach(); {
	case why != "":
		return why, ""
	case errors.As(err, &refused):
		return refused.Guard + ": " + refused.Reason, watchdog.CureOf(refused.Guard)
	case r.cutLately():
		return fmt.Sprintf("the primary %s does not answer this node", r.j.Primary), ""
	}
	return err.Error(), ""
}

// orSucceeded says so where an error comes of that.
func (r *Rebuild) orSucceeded(err error) error {
	if err == nil || errors.Is(err, errChanged) {
		return err
	}
	if changed := r.primaryChanged(); changed != nil {
		return fmt.Errorf("%w: %w", changed, err)
	}
	return err
}

// worthWaiting says that another try may go well: a cut is not over, or the lease is to
// be had again later.
func (r *Rebuild) worthWaiting(ctx context.Context, err error) bool {
	var refused *watchdog.Refusal
	if errors.Is(err, errChanged) || r.newPrimary() != "" {
		return false
	}
	if errors.As(err, &refused) || r.byTheNetwork(err) || r.outOfReach() != "" {
		return true
	}
	_, silent := r.askThere(ctx)
	return silent != nil
}

// waitFor says what the rebuild waits for, and what ends that; empty: it gets on.
func (r *Rebuild) waitFor(what, cure string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waits, r.cure = what, cure
}
