package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/layout"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rows/compare"
	"resilver/healing/rows/repair"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// repairTimeout is how long a row repair may run before cloning takes over. rebuild.deadlines overrides it.
const repairTimeout = 10 * time.Minute

const backlogPollInterval = 100 * time.Millisecond

// repair tries to fix replication by correcting single rows on the live server, and sets r.repaired if that succeeds.
// If the repair fails or times out, it runs the preflight checks for a clone, and returns nil if they pass, so that the
// rebuild continues by cloning.
func (r *Rebuild) repair(ctx context.Context) error {
	if err := r.holdThreadsForRepair(ctx); err != nil {
		return err
	}

	repairer := repair.New(r.repairOptions())
	started := time.Now()
	timeout := cmp.Or(r.opts.Deadlines[state.StepRepair], repairTimeout)

	repairCtx, stopPrimaryWatch := r.cancelOnPrimaryChange(ctx)
	defer stopPrimaryWatch()
	repairCtx, cancel := context.WithTimeoutCause(repairCtx, timeout, fmt.Errorf("%w %s", errTimedOut, timeout))
	defer cancel()

	err := repairer.Run(repairCtx)
	if err == nil {
		err = r.commit() // fails if an operator was told that the rebuild is cancelled
	}
	if err != nil {
		r.restartApplier(context.WithoutCancel(ctx))
		err = r.repairFailureCause(context.Cause(repairCtx), err)
	}

	// A clone may follow, and take hours.
	r.releaseThreads()
	r.returnToSemiSync()

	summary, repairedBytes := repairer.Progress()
	summary.From = r.journal.Primary
	fallBack := err != nil && !errors.Is(err, errCancelled) && ctx.Err() == nil
	if fallBack {
		summary.FallbackReason = fmt.Sprintf("%.1000s", err)
	}
	journalErr := r.updateJournal(func(j *journal.Journal) {
		j.Record.Repaired = &summary
		if err == nil {
			j.Record.Method = model.MethodRepair
			j.Record.Bytes = repairedBytes
		}
	})

	switch {
	case fallBack:
		r.log.Warn("row repair failed; falling back to a rebuild", "reason", err)
		return errors.Join(journalErr, r.preflightAfterRepair(ctx, summary.FallbackReason))
	case err == nil:
		r.repaired = journalErr == nil
		r.log.Info("rows repaired",
			"removed", summary.Removed, "added", summary.Added, "seconds", time.Since(started).Seconds())
	}
	return errors.Join(err, journalErr)
}

// repairOptions returns the options for a row repair, which fixes replication by correcting single rows on the live
// server.
func (r *Rebuild) repairOptions() repair.Options {
	return repair.Options{
		Rebuild:           r.ID(),
		Since:             r.journal.Record.Cause.Since,
		StagingArea:       r.staging,
		Channel:           layout.ChannelOf(r.facts.Self),
		Server:            r.opts.Server,
		Compare:           r.newComparison,
		MaxRows:           r.opts.MaxRows,
		StallTimeout:      r.opts.VerifyStall,
		ApplyUntil:        r.threads.ApplyUntil,
		ResumeReplication: r.resumeAfterRepair,
		Failpoint:         r.opts.Failpoint,
		Logger:            r.log,
		BeforePause:       r.prepareRepairPause,
		MayFix:            r.repairPrecondition(),
	}
}

// prepareRepairPause waits for the replica to catch up, and on MariaDB takes it out of semi-sync. A row repair calls it
// before stopping the replica at the primary's current position to compare rows.
func (r *Rebuild) prepareRepairPause(ctx context.Context) error {
	if err := r.awaitBacklog(ctx); err != nil {
		return err
	}
	return r.leaveSemiSyncForRepair(ctx)
}

// awaitBacklog waits, after a row repair, until the replica has executed every transaction that the primary has now. It
// fails if the SQL thread stops. It also fails after half of the time that ctx has left, so that the repair does not
// time out and fall back to a clone. Giving up is harmless, because a replica that is merely behind is replicating
// again. The background comparison with the primary (the row scan) checks its rows later.
func (r *Rebuild) awaitBacklog(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel func()
		ctx, cancel = context.WithTimeoutCause(ctx, time.Until(deadline)/2, errors.New("the replica is still catching up"))
		defer cancel()
	}

	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	for {
		obs := r.opts.Server.Observe(ctx)
		if src := obs.Source(); src != nil && src.Applier.Running == state.ThreadStopped {
			return errors.New("the SQL thread has stopped again")
		}

		missing, err := gtidset.Subtract(primary.Observation.Executed, obs.Executed)
		if obs.Reachable && err == nil && missing == "" {
			return nil
		}
		if retry.Wait(ctx, backlogPollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}

// repairFailureCause returns why a row repair ended early. The parameter cause is why the repair's context ended, or
// nil, and err is the repair's own error. If this node has become writable or the primary has changed, the result
// matches errCancelled. The caller then does not fall back to a clone, as it does after a timeout or a repair error.
func (r *Rebuild) repairFailureCause(cause, err error) error {
	switch {
	case cause != nil:
		return cause // err is only a consequence
	case r.writable(r.processCtx):
		return outcomef(errCancelled, "%w: %s was made writable", errClusterChanged, r.opts.Node)
	case r.newPrimary() != "":
		return outcomef(errCancelled, "%w: %w", r.checkPrimaryUnchanged(), err)
	}
	return err
}

// restartApplier cleans up after an interrupted row repair, which may have left super_read_only off and the SQL thread
// (applier) stopped. It restores super_read_only, and starts the replication threads unless the server is writable.
// Failures are only logged.
func (r *Rebuild) restartApplier(ctx context.Context) {
	repair.RestoreSuperReadOnly(ctx, r.opts.Server, r.staging.Live.Path, r.log)
	if r.writable(ctx) {
		return
	}
	if err := r.startThreads(ctx); err != nil {
		r.log.Warn("cannot restart the SQL thread", "error", err)
	}
}

// abandonRepair gives up the row repair, so that the rebuild continues by cloning. The cluster must agree, and refuses
// while another node holds the rebuild lease. If it does not agree, abandonRepair returns an error that cancels the
// rebuild.
func (r *Rebuild) abandonRepair(ctx context.Context) error {
	if err := r.lease.EndRepair(ctx); err != nil {
		return outcomef(errCancelled, "cannot fall back to a clone: %w", err)
	}
	r.repairFirst = false
	return nil
}

// preflightAfterRepair repeats preflight after a failed repair, now including the guards that only cloning needs.
func (r *Rebuild) preflightAfterRepair(ctx context.Context, repairFailure string) error {
	// The repair may have used up the step's deadline.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*policy.GuardRetryTimeout)
	defer cancel()
	ctx, stop := r.cancelOnPrimaryChange(ctx)
	defer stop()

	err := r.abandonRepair(ctx)
	if err == nil {
		err = r.requireGuards(ctx, policy.AtPreflight, allFacts)
	}
	if err == nil {
		err = r.preflightClone(ctx)
	}
	if err != nil {
		return fmt.Errorf("%w; rows were not repaired: %s", err, repairFailure)
	}
	return nil
}

// resumeAfterRepair starts the SQL thread and confirms that replication works.
func (r *Rebuild) resumeAfterRepair(ctx context.Context) error {
	if err := r.startThreads(ctx); err != nil {
		return err
	}
	return r.awaitReplication(ctx)
}

// writable reports whether the local server accepts writes.
func (r *Rebuild) writable(ctx context.Context) bool {
	obs := r.opts.Server.Observe(ctx)
	return obs.Writable()
}

// repairPrecondition returns the check that a row repair must pass before each fix, or nil if it needs none. A check is
// needed if r.alreadyHasRows is set. That means that other replicas have stopped in the same way, and the repair was
// allowed only because this replica already has the rows that the failed transaction would write. The check confirms
// that for each further failed transaction. Any other difference that several replicas share has its cause upstream,
// and must not be repaired here.
func (r *Rebuild) repairPrecondition() func(context.Context) error {
	if !r.alreadyHasRows {
		return nil
	}
	return func(ctx context.Context) error {
		obs := r.opts.Server.Observe(ctx)
		if src := obs.Source(); src == nil || src.Applier.Errno == 0 {
			return nil // the SQL thread has not failed
		}
		hasRows, err := r.opts.Server.AlreadyHasRows(ctx)
		if err == nil && !hasRows {
			err = outcomef(errCancelled, "safety check not-systemic: the next transaction would change rows that other replicas also have")
		}
		return err
	}
}

// newComparison returns a comparison of rows with the primary, and fills in the options that come from the rebuild.
// Each checksum request carries the token of the rebuild lease, which authorises it on the primary.
func (r *Rebuild) newComparison(opts compare.Options) *compare.Comparison {
	opts.Primary = r.journal.Primary
	opts.Exclude = r.opts.Exclude
	opts.MaxLag = r.opts.MaxLag
	opts.Logger = r.log
	opts.QueryPrimary = func(ctx context.Context, req model.ChecksumRequest) (model.Checksums, error) {
		req.ClusterID = r.journal.ClusterID
		req.Token = r.journal.Token
		return r.opts.Checksums(ctx, r.journal.Primary, req)
	}
	if opts.Lags == nil {
		opts.Lags = func() map[string]float64 {
			return r.opts.Cluster.View().Lags(r.opts.Node, r.opts.Policy().MaxReportAge)
		}
	}
	return compare.New(opts)
}
