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
	// roleChangeTimeout bounds a whole one.
	roleChangeTimeout = 100 * time.Second
	// Writes go on until the next primary is no further behind than catchUpTarget, for catchUpTimeout at most.
	catchUpTarget  = 200 * time.Millisecond
	catchUpTimeout = 15 * time.Second
	// readLockHold is how long MariaDB's read lock is kept where clients get past read_only: load
	// balancers send them here until they have noticed.
	readLockHold = time.Second
	// eventDrainTime is between the disabling of events and the closing of their server. Those that were
	// about to run end, and the next primary does not run one in the same second again.
	eventDrainTime = time.Second
)

// Switchover implements watchdog.Party.
func (k *Reconciler) Switchover(ctx context.Context, o model.SwitchoverRequest) (out model.SwitchoverResult, err error) {
	err = k.withActionLock(ctx, func(ctx context.Context) error {
		defer func() { k.lastActionAt = time.Now() }()
		if err := k.confirmRecord(ctx); err != nil {
			return err
		}
		r := k.record()
		if r == nil || r.Node != k.opts.Node || r.Epoch != o.Epoch {
			return model.ErrStateChanged
		}
		if restarted, handled, err := k.switchRestarted(ctx, r, o); handled {
			out = restarted
			return err
		}
		f, planned, err := k.planSwitchover(ctx, r, o)
		if out = planned; err != nil || o.DryRun || len(model.Failing(out.Guards)) > 0 {
			return err
		}
		if err := k.catchUp(ctx, f.candidate); err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		// From here on it does not end with the one who asked.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), roleChangeTimeout)
		defer cancel()
		return k.runSwitchover(ctx, r, f, o.By, &out)
	})
	return out, err
}

// catchUp waits until little is left for the time without writes.
func (k *Reconciler) catchUp(ctx context.Context, next string) error {
	for began := time.Now(); ; {
		position, err := k.opts.Server.Position(ctx)
		if err != nil {
			return err
		}
		asked := time.Now()
		if err := k.opts.Peers.Peer(next).WaitForPosition(ctx, position, catchUpTimeout); err != nil {
			return err
		}
		took := time.Since(asked)
		switch {
		case took <= catchUpTarget, time.Since(began) >= catchUpTimeout/3 && took <= finalApplyTimeout/2:
			return nil
		case time.Since(began) >= catchUpTimeout:
			return fmt.Errorf("%s is still %s behind: try again under a lower write load", next, state.FormatDuration(took))
		}
	}
}

// runSwitchover is a switch whose guards have passed.
func (k *Reconciler) runSwitchover(ctx context.Context, r *state.PrimaryRecord, f *switchoverFacts, by string, out *model.SwitchoverResult) error {
	s := f.roleChange(r, by)
	if err := k.proposeStage(ctx, r, r.Node, r.Server, s); err != nil {
		return fmt.Errorf("%s was not demoted: %w", r.Node, err)
	}
	if r = k.record(); r.Stage() != state.StageDemoting {
		return model.ErrStateChanged
	}
	k.opts.Logger.Info("starting a switchover", "to", s.To, "by", by)
	k.opts.Failpoint("switch-begun")
	// No other server is to be opened while this one could come up open.
	if err := errors.Join(k.opts.ServiceManager.EnableReadOnlyStart(), k.disableEvents(ctx, s.Events)); err != nil {
		return k.rollBackSwitchover(ctx, r, err)
	}
	end := k.markBusy()
	defer end()
	rests := time.Now()
	closed, err := k.opts.Server.Demote(ctx)
	if err != nil {
		return k.rollBackSwitchover(ctx, r, fmt.Errorf("set %s read-only: %w", r.Node, err))
	}
	release := sync.OnceFunc(func() { closed.Release(ctx) })
	defer release()
	k.opts.Failpoint("switch-closed")
	if s.Position, err = k.awaitFinalPosition(ctx, closed, s.To); err != nil {
		release()
		return k.rollBackSwitchover(ctx, r, err)
	}
	k.opts.Failpoint("switch-caught-up")
	s.Stage = state.StagePromoting
	if err := k.proposeStage(ctx, r, s.To, f.statuses[s.To].value.Observation.ServerUUID, s); errors.Is(err, model.ErrStateChanged) {
		release()
		return k.rollBackSwitchover(ctx, r, errors.New("an operator has chosen a primary in the meantime"))
	} else if err != nil {
		return fmt.Errorf("%s is read-only until a quorum confirms it or %s as the primary; resilver then makes that node writable, see `resilver status`: %w", s.From, s.To, err)
	}
	k.opts.Failpoint("switch-recorded")
	return k.finishSwitchover(ctx, f, rests, release, out)
}

// disableEvents leaves events to the next primary. A scheduler that starts one at that moment writes its
// status back (seen on MariaDB 10.11), and read_only would not hold it there.
func (k *Reconciler) disableEvents(ctx context.Context, events []state.Event) error {
	for tries := 1; ; tries++ {
		if len(events) > 0 {
			if err := errors.Join(k.opts.Server.SetEventsEnabled(ctx, events, false), retry.Wait(ctx, eventDrainTime)); err != nil {
				return err
			}
		}
		now, err := k.opts.Server.PrimarySettings(ctx)
		if err != nil || len(now.Events) == 0 {
			return err
		}
		if e := now.Events[0]; tries == 3 {
			return fmt.Errorf("event %s.%s was enabled meanwhile: try again", e.Schema, e.Name)
		}
	}
}

// awaitFinalPosition returns all that the closed primary has, once the next one has it, too.
func (k *Reconciler) awaitFinalPosition(ctx context.Context, closed model.DemotedPrimary, next string) (string, error) {
	position, err := closed.Position(ctx)
	if err != nil {
		return "", err
	}
	within, cancel := context.WithTimeout(ctx, finalApplyTimeout+quickQueryTimeout)
	defer cancel()
	if err := k.opts.Peers.Peer(next).WaitForPosition(within, position, finalApplyTimeout); err != nil {
		return "", err
	}
	now, err := closed.Position(ctx)
	if err == nil && now != position {
		err = fmt.Errorf("%s committed %s while it was read-only", k.opts.Node, now)
	}
	return position, err
}

// rollBackSwitchover opens the old primary again, for which nobody is asked: no other can be recorded. What is left
// undone here the record has this node do later.
func (k *Reconciler) rollBackSwitchover(ctx context.Context, r *state.PrimaryRecord, why error) error {
	if now := k.record(); now.Node != r.Node { // by an operator's word, or a failover
		return fmt.Errorf("the switchover was aborted, and the primary is now %s: %w", now.Node, why)
	}
	is := "is writable again"
	k.markPromoting()
	if now := k.opts.Server.Observe(ctx); now.Reachable && !state.SameStart(now.StartedAt, k.lastWritableObs.StartedAt) {
		is = "was restarted, and is made writable once it has been checked"
	} else if err := k.setServerWritable(ctx, r.RoleChange.SemiSync); err != nil {
		is = fmt.Sprintf("will be made writable as soon as possible (%v)", err)
	} else if err := k.opts.Server.SetEventsEnabled(ctx, r.RoleChange.Events, true); err != nil {
		k.opts.Logger.Warn("cannot re-enable the scheduled events yet", "error", err)
	}
	k.busy.Store(false)
	k.opts.TriggerProbe()
	k.opts.Failpoint("switch-reopened")
	if err := k.abortRoleChange(ctx, r, why.Error()); err == nil {
		_, _ = k.reconcile(ctx, true) // or at the next look
	}
	return fmt.Errorf("the switchover was aborted, and %s %s: %w", r.Node, is, why)
}

// finishSwitchover has all nodes do their parts, side by side.
func (k *Reconciler) finishSwitchover(ctx context.Context, f *switchoverFacts, rests time.Time, release func(), out *model.SwitchoverResult) error {
	asked, nodes := time.Now(), f.reachableNodes()
	moved := askAll(nodes, func(node string) (time.Duration, error) {
		if node != k.opts.Node {
			return k.opts.Peers.Peer(node).Reconcile(ctx)
		}
		if len(f.primaryStatus().PrimarySettings.Privileged) > 0 {
			_ = retry.Wait(ctx, readLockHold-time.Since(rests))
		}
		release()
		r := k.record()
		if r.Stage() == "" || r.Node == k.opts.Node { // an operator has named another
			return 0, model.ErrStateChanged
		}
		return 0, k.repoint(ctx, r, f.primaryStatus().Observation.StartedAt, model.RepointOptions{})
	})
	for _, node := range f.nodes {
		if err := moved[node].err; err != nil && node != f.candidate {
			out.Pending = append(out.Pending, fmt.Sprintf("%s is not repointed yet: %v", node, err))
		} else if !slices.Contains(nodes, node) {
			out.Pending = append(out.Pending, node+" will be repointed when it returns")
		}
	}
	next := moved[f.candidate]
	if next.err != nil {
		return fmt.Errorf("%s is recorded as the primary, and its sidecar keeps trying to make it writable, see `resilver status`: %w", f.candidate, next.err)
	}
	if next.value == 0 { // it had not waited to be asked
		next.value = time.Since(asked)
	}
	out.WriteDowntimeSeconds = new((asked.Sub(rests) + next.value).Seconds())
	k.opts.Logger.Info("switchover complete", "to", f.candidate, "rested", *out.WriteDowntimeSeconds)
	return nil
}

// SwitchoverStatus implements watchdog.Party.
func (k *Reconciler) SwitchoverStatus(ctx context.Context, next string) (s model.SwitchoverStatus, err error) {
	if s.PeerState = k.opts.Self(ctx); !s.Observation.Reachable {
		return s, errors.New("mysqld is not responding: " + s.Observation.Err)
	}
	if s.PrimarySettings, err = k.opts.Server.PrimarySettings(ctx); err != nil {
		return s, err
	}
	s.Candidacy, s.WillRepoint = k.candidacy(ctx), k.wouldRepoint(&s.Observation)
	if s.WillRepoint && next != k.opts.Node {
		if err := k.opts.Repointer.PrepareRepoint(ctx, next); err != nil {
			s.RepointBlocker = state.OneLine(err.Error())
		}
	}
	return s, nil
}

// WaitForPosition implements watchdog.Party. It is the last question to the next primary before that is recorded,
// so it also fails for a lock that was taken since the plan was made.
func (k *Reconciler) WaitForPosition(ctx context.Context, position string, within time.Duration) error {
	err := k.opts.Server.WaitForPosition(ctx, position, min(within, catchUpTimeout))
	if lock := k.candidacy(ctx).Lock; lock.Kind != "" {
		return errors.New(lock.Describe(k.opts.Node))
	}
	return err
}
