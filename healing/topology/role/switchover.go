package role

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// The old primary's sidecar makes a switch, and nobody else proposes the next primary. So it knows
// by itself until when it may open its server again without asking anybody.

const (
	// switchLimit bounds a whole one.
	switchLimit = 100 * time.Second
	// Writes go on until the next primary is no further behind than closeBy, for catchUpLimit at most.
	closeBy      = 200 * time.Millisecond
	catchUpLimit = 15 * time.Second
	// linger is how long MariaDB's read lock is kept where clients get past read_only: load
	// balancers send them here until they have noticed.
	linger = time.Second
	// eventsRest is between the disabling of events and the closing of their server. Those that were
	// about to run end, and the next primary does not run one in the same second again.
	eventsRest = time.Second
)

// Switch implements watchdog.Party.
func (k *Keeper) Switch(ctx context.Context, o model.SwitchOrder) (out model.Switched, err error) {
	err = k.inTurn(ctx, func(ctx context.Context) error {
		defer func() { k.acted = time.Now() }()
		if err := k.confirm(ctx); err != nil {
			return err
		}
		r := k.record()
		if r == nil || r.Node != k.o.Node || r.Epoch != o.Epoch {
			return model.ErrChanged
		}
		if restarted, handled, err := k.switchRestarted(ctx, r, o); handled {
			out = restarted
			return err
		}
		f, planned, err := k.plan(ctx, r, o)
		if out = planned; err != nil || o.Plan || len(model.Failing(out.Guards)) > 0 {
			return err
		}
		if err := k.catchUp(ctx, f.next); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		// From here on it does not end with the one who asked.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), switchLimit)
		defer cancel()
		return k.make(ctx, r, f, o.By, &out)
	})
	return out, err
}

// catchUp waits until little is left for the time without writes.
func (k *Keeper) catchUp(ctx context.Context, next string) error {
	for began := time.Now(); ; {
		position, err := k.o.Server.Position(ctx)
		if err != nil {
			return err
		}
		asked := time.Now()
		if err := k.o.Peers.Party(next).Await(ctx, position, catchUpLimit); err != nil {
			return err
		}
		took := time.Since(asked)
		switch {
		case took <= closeBy, time.Since(began) >= catchUpLimit/3 && took <= awaitLimit/2:
			return nil
		case time.Since(began) >= catchUpLimit:
			return fmt.Errorf("%s is still %s behind: try again under a lower write load", next, state.Took(took))
		}
	}
}

// make is a switch whose guards have passed.
func (k *Keeper) make(ctx context.Context, r *state.PrimaryRecord, f *facts, by string, out *model.Switched) error {
	s := f.switchOf(r, by)
	if err := k.advance(ctx, r, r.Node, r.Server, s); err != nil {
		return fmt.Errorf("%s was not demoted: %w", r.Node, err)
	}
	if r = k.record(); r.Stage() != state.StageClosing {
		return model.ErrChanged
	}
	k.o.Logger.Info("starting a switchover", "to", s.To, "by", by)
	k.o.Failpoint("switch-begun")
	// No other server is to be opened while this one could come up open.
	if err := errors.Join(k.o.Manager.StartClosed(), k.endEvents(ctx, s.Events)); err != nil {
		return k.back(ctx, r, err)
	}
	end := k.hold()
	defer end()
	rests := time.Now()
	closed, err := k.o.Server.Resign(ctx)
	if err != nil {
		return k.back(ctx, r, fmt.Errorf("set %s read-only: %w", r.Node, err))
	}
	release := sync.OnceFunc(func() { closed.Release(ctx) })
	defer release()
	k.o.Failpoint("switch-closed")
	if s.Position, err = k.handOver(ctx, closed, s.To); err != nil {
		release()
		return k.back(ctx, r, err)
	}
	k.o.Failpoint("switch-caught-up")
	s.Stage = state.StageOpening
	if err := k.advance(ctx, r, s.To, f.standings[s.To].is.Observation.ServerUUID, s); errors.Is(err, model.ErrChanged) {
		release()
		return k.back(ctx, r, errors.New("an operator has chosen a primary in the meantime"))
	} else if err != nil {
		return fmt.Errorf("%s is read-only until a quorum confirms it or %s as the primary; resilver then makes that node writable, see `resilver status`: %w", s.From, s.To, err)
	}
	k.o.Failpoint("switch-recorded")
	return k.forward(ctx, f, rests, release, out)
}

// endEvents leaves events to the next primary. A scheduler that starts one at that moment writes its
// status back (seen on MariaDB 10.11), and read_only would not hold it there.
func (k *Keeper) endEvents(ctx context.Context, events []state.Event) error {
	for tries := 1; ; tries++ {
		if len(events) > 0 {
			if err := errors.Join(k.o.Server.RunEvents(ctx, events, false), retry.Wait(ctx, eventsRest)); err != nil {
				return err
			}
		}
		now, err := k.o.Server.Duties(ctx)
		if err != nil || len(now.Events) == 0 {
			return err
		}
		if e := now.Events[0]; tries == 3 {
			return fmt.Errorf("event %s.%s was enabled meanwhile: try again", e.Schema, e.Name)
		}
	}
}

// handOver returns all that the closed primary has, once the next one has it, too.
func (k *Keeper) handOver(ctx context.Context, closed model.Resigned, next string) (string, error) {
	position, err := closed.Position(ctx)
	if err != nil {
		return "", err
	}
	within, cancel := context.WithTimeout(ctx, awaitLimit+askLimit)
	defer cancel()
	if err := k.o.Peers.Party(next).Await(within, position, awaitLimit); err != nil {
		return "", err
	}
	now, err := closed.Position(ctx)
	if err == nil && now != position {
		err = fmt.Errorf("%s committed %s while it was read-only", k.o.Node, now)
	}
	return position, err
}

// back opens the old primary again, for which nobody is asked: no other can be recorded. What is left
// undone here the record has this node do later.
func (k *Keeper) back(ctx context.Context, r *state.PrimaryRecord, why error) error {
	if now := k.record(); now.Node != r.Node { // by an operator's word, or a failover
		return fmt.Errorf("the switchover was aborted, and the primary is now %s: %w", now.Node, why)
	}
	is := "is writable again"
	k.opens()
	if now := k.o.Server.Observe(ctx); now.Reachable && !state.SameStart(now.StartedAt, k.writable.StartedAt) {
		is = "was restarted, and is made writable once it has been checked"
	} else if err := k.openServer(ctx, r.Switch.SemiSync); err != nil {
		is = fmt.Sprintf("will be made writable as soon as possible (%v)", err)
	} else if err := k.o.Server.RunEvents(ctx, r.Switch.Events, true); err != nil {
		k.o.Logger.Warn("cannot re-enable the scheduled events yet", "error", err)
	}
	k.holds.Store(false)
	k.o.Look()
	k.o.Failpoint("switch-reopened")
	if err := k.giveUp(ctx, r, why.Error()); err == nil {
		_, _ = k.move(ctx, true) // or at the next look
	}
	return fmt.Errorf("the switchover was aborted, and %s %s: %w", r.Node, is, why)
}

// forward has all nodes do their parts, side by side.
func (k *Keeper) forward(ctx context.Context, f *facts, rests time.Time, release func(), out *model.Switched) error {
	asked, nodes := time.Now(), f.answering()
	moved := each(nodes, func(node string) (time.Duration, error) {
		if node != k.o.Node {
			return k.o.Peers.Party(node).Move(ctx)
		}
		if len(f.own().Duties.Privileged) > 0 {
			_ = retry.Wait(ctx, linger-time.Since(rests))
		}
		release()
		r := k.record()
		if r.Stage() == "" || r.Node == k.o.Node { // an operator has named another
			return 0, model.ErrChanged
		}
		return 0, k.follow(ctx, r, f.own().Observation.StartedAt, model.Repointing{})
	})
	for _, node := range f.nodes {
		if err := moved[node].err; err != nil && node != f.next {
			out.Left = append(out.Left, fmt.Sprintf("%s is not repointed yet: %v", node, err))
		} else if !slices.Contains(nodes, node) {
			out.Left = append(out.Left, node+" will be repointed when it returns")
		}
	}
	next := moved[f.next]
	if next.err != nil {
		return fmt.Errorf("%s is recorded as the primary, and its sidecar keeps trying to make it writable, see `resilver status`: %w", f.next, next.err)
	}
	if next.is == 0 { // it had not waited to be asked
		next.is = time.Since(asked)
	}
	out.RestedSeconds = new((asked.Sub(rests) + next.is).Seconds())
	k.o.Logger.Info("switchover complete", "to", f.next, "rested", *out.RestedSeconds)
	return nil
}

// Standing implements watchdog.Party.
func (k *Keeper) Standing(ctx context.Context, next string) (s model.Standing, err error) {
	if s.PeerState = k.o.Self(ctx); !s.Observation.Reachable {
		return s, errors.New("mysqld is not responding: " + s.Observation.Err)
	}
	if s.Duties, err = k.o.Server.Duties(ctx); err != nil {
		return s, err
	}
	s.Candidacy, s.Follows = k.candidacy(ctx), k.wouldFollow(&s.Observation)
	if s.Follows && next != k.o.Node {
		if err := k.o.Follower.Prepare(ctx, next); err != nil {
			s.Stays = state.Short(err.Error())
		}
	}
	return s, nil
}

// Await implements watchdog.Party. It is the last question to the next primary before that is recorded,
// so it also fails for a lock that was taken since the plan was made.
func (k *Keeper) Await(ctx context.Context, position string, within time.Duration) error {
	err := k.o.Server.Await(ctx, position, min(within, catchUpLimit))
	if lock := k.candidacy(ctx).Lock; lock.Kind != "" {
		return errors.New(lock.Describe(k.o.Node))
	}
	return err
}
