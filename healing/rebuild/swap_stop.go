package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// stop closes the live server, looks once more, and only then ends it. Any
// difference to what preflight saw, and any statement that hangs, leads back:
// the closing is undone, and the server was never ended.
func (r *Rebuild) stop(ctx context.Context) error {
	if err := r.enterCritical(ctx); err != nil {
		return err
	}
	if r.facts.Down != nil {
		return r.stopDead(ctx)
	}
	if err := r.saveRuntimeSettings(ctx); err != nil {
		return err
	}
	if err := r.takeOfflineAndRecheck(ctx); err != nil {
		return err
	}
	r.finalState.UniqueDataChecked, r.finalState.UniqueData = true, r.uniqueData()
	if err := r.updateJournal(func(j *journal.Journal) { j.FinalState = &r.finalState }); err != nil {
		return err
	}
	// Every check has passed.
	r.opts.Failpoint("stop.ending")
	return r.stopOldServer(ctx)
}

// enterCritical has all that can be seen before the live server is closed, and the lease in
// phase critical: no node can be rebuilt while one is. Until then an operator can cancel.
func (r *Rebuild) enterCritical(ctx context.Context) error {
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	defer context.AfterFunc(r.ctx, func() { giveUp(context.Cause(r.ctx)) })()
	ctx, lost := r.cancelOnLeaseLoss(ctx)
	defer lost()
	ctx, end := r.cancelOnPrimaryChange(ctx)
	defer end()
	err := r.checkBeforeOffline(ctx, policy.BeforeOffline)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		err = r.lease.EnterCritical(ctx)
	}
	if err == nil {
		err = r.commit()
	}
	if err != nil {
		return cmp.Or(context.Cause(r.ctx), context.Cause(ctx), err) // what broke off by it is no news
	}
	return nil
}

// checkBeforeOffline asks the guards once more, and finds the process anew: mysqld may have been restarted
// during the copy, or have died.
func (r *Rebuild) checkBeforeOffline(ctx context.Context, at policy.GuardStage) error {
	err := r.requireGuards(ctx, at, allFacts)
	dead := r.facts.Down != nil
	if err == nil && !dead && r.replacesWithCopy() { // so that no log is read with the server closed
		err = r.skipKnownDataless(ctx, r.facts, r.opts.Server)
	}
	if err == nil {
		err = r.claimTablespaces(ctx)
	}
	if err == nil {
		err = r.growJournalReserve()
	}
	if err == nil && r.process != nil {
		err, r.process = r.process.Close(), nil
	}
	if err == nil && !dead {
		r.process, err = r.opts.Identify(ctx, r.facts.Self, r.journal.PIDFile, r.journal.Paths)
	}
	return err
}

// takeOfflineAndRecheck closes the live server, and looks once more at all that could
// change until then.
func (r *Rebuild) takeOfflineAndRecheck(ctx context.Context) error {
	// The last look at who is attached: offline_mode drops the replicas.
	if err := r.requireGuards(ctx, policy.BeforeOffline, quickFacts); err != nil {
		return err
	}
	r.opts.Failpoint(string(r.journal.Step) + ".closing")
	if err := r.takeOffline(ctx); err != nil {
		return err
	}
	r.opts.Failpoint(string(r.journal.Step) + ".closed")
	// A tablespace that a wipe has missed would be in the way of the copy.
	if r.journal.Wiping() || slices.ContainsFunc(r.journal.ExternalDirs, func(o swap.ManagedDir) bool { return o.HasTablespaces }) {
		if err := r.claimTablespaces(ctx); err != nil {
			return err
		}
	}
	if err := r.requireNothingLost(ctx); err != nil {
		return err
	}
	return r.writeBlock.Check(ctx)
}

// takeOffline shuts the live server to writers and clients; the start guard is on
// before anything else, and the journal knows how open it was.
func (r *Rebuild) takeOffline(ctx context.Context) error {
	if err := datadir.MarkNoStart(r.journal.Live.Path, "rebuild "+r.journal.Record.ID); err != nil {
		return err
	}
	before, err := r.opts.Server.AccessState(ctx)
	if err != nil {
		return err
	}
	if !before.ReadOnly && !r.journal.Provision { // an empty server may be open: it goes by what it holds once it is closed
		return fmt.Errorf("%w: the node has just become writable and may have been promoted", errClusterChanged)
	}
	if err := r.updateJournal(func(j *journal.Journal) {
		j.PreviousAccess, j.OfflineSince, j.OfflineCount = &before, state.StampOf(time.Now()), j.OfflineCount+1
	}); err != nil {
		return err
	}
	if err := r.opts.EnableReadOnlyStart(); err != nil { // the copy, and the old server on the way back
		return err
	}
	r.writeBlock, err = r.opts.Server.CloseToClients(ctx, before)
	return err
}

// stopOldServer kills or shuts down exactly the process that was identified, and locks
// both datadirs until right before start. A clean shutdown that does not come
// to its end is made short: it cannot be taken back.
func (r *Rebuild) stopOldServer(ctx context.Context) error {
	how := service.Kill
	if r.opts.Shutdown && !r.journal.Wiping() {
		how = service.Shutdown
	}
	err := r.opts.Service.Stop(ctx, r.process, how)
	if err != nil && !errors.Is(err, service.ErrOtherProcess) {
		r.log.Warn("mysqld has not stopped; killing it", "error", err)
		kill, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		err = r.opts.Service.Stop(kill, r.process, service.Kill)
	}
	if err != nil {
		return err
	}
	r.writeBlock.Release()
	r.writeBlock = nil
	return r.lockDatadirs()
}

func (r *Rebuild) lockDatadirs() (err error) {
	r.locks, err = r.journal.Swap().Lock()
	return err
}

// stopDead is stop for a server that is dead. There is nothing to close or
// to end; it is held down, locked, and what it holds is read from
// its files. One that answers again, and any difference, leads back.
func (r *Rebuild) stopDead(ctx context.Context) error {
	if err := r.updateJournal(func(j *journal.Journal) { j.Dead, j.OfflineCount = true, j.OfflineCount+1 }); err != nil {
		return err
	}
	if err := r.opts.Service.InhibitStart(ctx); err != nil {
		return err
	}
	if err := r.opts.EnableReadOnlyStart(); err != nil {
		return err
	}
	if err := datadir.MarkNoStart(r.journal.Live.Path, "rebuild "+r.journal.Record.ID); err != nil {
		return err
	}
	r.opts.Failpoint("stop.held")
	last, err := r.opts.LastSeen()
	if err == nil {
		err = r.opts.AwaitExit(ctx, &last, mysqld.ExitTimeout)
	}
	if err != nil {
		return err
	}
	// Once more, for how open it was: it may have answered until it was held.
	if last, err = r.opts.LastSeen(); err != nil {
		return err
	}
	if err := r.lockDatadirs(); err != nil {
		return err
	}
	r.opts.Failpoint("stop.closed")
	if err := r.requireNothingLost(ctx); err != nil {
		return err
	}
	// When it went away is not known; how open it was is.
	was := mysql.AccessState{ReadOnly: true, OfflineMode: last.Observation.OfflineMode}
	if err := r.updateJournal(func(j *journal.Journal) { j.PreviousAccess = &was }); err != nil {
		return err
	}
	r.opts.Failpoint("stop.ending")
	return nil
}

// releaseDeadServer gives a server that was dead back to its manager, which may
// start it again as before. Whether it comes up is not waited for: it did not
// before.
func (r *Rebuild) releaseDeadServer(ctx context.Context) error {
	started := r.opts.Service.Start(ctx)
	status, err := r.opts.Service.Status(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("return control of mysqld to the service manager: %w", err)
	case started != nil && status.StartInhibited:
		return started
	case started != nil:
		r.log.Warn("mysqld still fails to start, as it did before the rebuild", "error", started)
	}
	return nil
}
