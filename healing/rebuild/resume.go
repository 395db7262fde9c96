package rebuild

import (
	"fmt"
	"time"

	"resilver/healing/node/replication"
	"resilver/healing/rebuild/journal"
	"resilver/healing/rebuild/preflight"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// LoadInterrupted returns the rebuild that an earlier sidecar process left in the journal, or nil if there is none.
// [Rebuild.Run] then discards an unfinished clone, reverts an unfinished stop step, or continues a rebuild that
// had passed every check and stopped the old server.
func LoadInterrupted(opts *Options, checker *preflight.Checker) (*Rebuild, error) {
	j, err := journal.Load(opts.StateDir)
	if err != nil || j == nil {
		return nil, err
	}
	if j.Record.Node != opts.Node {
		return nil, fmt.Errorf("the journal in %s belongs to node %s, not %s: check whether state_dir came from another host",
			opts.StateDir, j.Record.Node, opts.Node)
	}

	if j.RefreshDeviceNumbers() {
		if err := j.Save(opts.StateDir, time.Now()); err != nil {
			return nil, err
		}
	}
	// The journals of earlier releases lack this field.
	j.Manual = j.Manual || j.Record.Trigger == state.TriggerManual || j.Record.IsRollback()

	action := j.RecoveryAction()
	r := &Rebuild{opts: opts, checker: checker, journal: *j, recovery: action, bytesCopied: j.Record.Bytes}
	// Set this before an operator can reach the rebuild, or Cancel would confirm a cancellation that has no effect.
	r.committed = action != journal.DropCopy && action != journal.AwaitCopy
	return r, nil
}

// resume completes a rebuild that was interrupted or abandoned, by carrying out the action in r.recovery. It returns
// false if the sidecar exits first, so that the next sidecar process has to finish.
func (r *Rebuild) resume() (ended bool) {
	r.log.Info("rebuild resumed", "step", r.journal.Step, "done", r.journal.Done, "next", r.recovery)

	if r.recovery == journal.Finalize && r.journal.Record.CopyPending {
		// The clone is kept as it is for a later swap, so its directory need not be available now.
		r.staging, _ = r.journal.StagingArea()
		return r.settle()
	}

	if !r.awaitStagingArea() {
		return false
	}
	if r.recovery == journal.Finalize {
		return r.settle()
	}

	// holdThreads fails only while an operation that cannot be pre-empted controls the replication threads. Such
	// operations finish quickly, so retrying is safe.
	changesServer := r.committed || r.journal.At(state.StepWipe)
	if changesServer && !r.runUntilDone(r.holdThreads) {
		return false
	}
	return r.finish(r.recoverJob())
}

// awaitStagingArea sets r.staging to the staging area (the directory that holds the clone) of the journal's datadir. It
// does nothing if the journal has not recorded a datadir yet. It retries after every error, because the replica may
// stay down until the rebuild is resumed. It returns false only if the sidecar exits first.
func (r *Rebuild) awaitStagingArea() bool {
	for r.journal.Live.Path != "" {
		staging, err := r.journal.StagingArea()
		if err == nil {
			r.staging = staging
			return true
		}
		r.log.Error("rebuild cannot be resumed yet", "error", err)
		if retry.Wait(r.processCtx, recoveryRetryInterval) != nil {
			return false
		}
	}
	return true
}

// recoverJob completes or reverts the job that a crash interrupted, and returns the error that the rebuild ends with.
// It finishes a swap before it contacts the cluster, because the replica is down.
func (r *Rebuild) recoverJob() error {
	interrupted := fmt.Errorf("%s: %w", r.journal.Step, errSidecarDied)
	swapDone := r.journal.At(state.StepSwap) && r.journal.Done

	switch {
	case r.journal.At(state.StepWipe) && !r.journal.Done:
		return r.recoverWipe(interrupted)
	case r.journal.Record.Store != nil:
		return r.recoverUpload()
	case r.recovery == journal.DropCopy:
		if r.journal.At(state.StepRepair) {
			r.threads = r.opts.Replication.Adopt(replication.Repair, replication.Both)
			r.restartApplier(r.processCtx)
		}
		return interrupted
	case r.recovery == journal.Revert:
		return r.revert(errSidecarDied)
	case r.recovery == journal.FinishSwap && !swapDone:
		if err := r.lockDatadirs(); err != nil {
			// A mysqld was started in spite of `resilver start-guard`, and is running on the old or the new datadir.
			return r.revert(fmt.Errorf("%w: %w", errSidecarDied, err))
		}
	}
	return r.runSwapJob(r.remainingSteps())
}

// remainingSteps returns the steps of the swap or flashback that the journal does not show as done.
func (r *Rebuild) remainingSteps() job {
	_, steps := r.jobs()
	steps = steps.from(r.journal.Step)
	if r.journal.Done {
		return steps[1:]
	}
	return steps
}
