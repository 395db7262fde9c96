package role

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file decides whether this replica is fit to hold the only other copy of a commit.

// applierGrace is how long a replica keeps acknowledging while its applier is stopped or blocked.
const applierGrace = 30 * time.Second

// whyNotAcknowledger returns why a replica should not acknowledge semi-sync commits, or "" if it may. Either it is
// unable to, or a failover could not get the acknowledged commits from it. The text completes a sentence that starts
// with the node's name.
func whyNotAcknowledger(self *model.PeerState) string {
	obs := &self.Observation
	src := obs.Source()
	switch {
	case !obs.SemiSync.HasPlugins():
		return "lacks a semi-sync plugin"
	case !obs.LogBin || !obs.LogUpdates:
		return "does not write replicated transactions to its binary log"
	case src == nil:
		return "does not replicate from a single source"
	case src.Filters != "":
		return "has replication filters"
	case src.Delay > 0:
		return "is a delayed replica"
	case self.Report.ReportedState().Has(state.ErrantTransactions):
		return "has errant transactions"
	}
	return ""
}

// whyNotApplying returns why this replica does not apply all that it receives, or "" if it does. The text completes a
// sentence that starts with the node's name. isAcknowledger is true if the replica is already recorded as acknowledging
// semi-sync commits. Only then is a stopped or blocked SQL thread tolerated, for applierGrace. Other replicas get no
// grace period, because it begins again whenever the sidecar restarts. A stuck replica could then start to acknowledge
// commits.
func (r *Reconciler) whyNotApplying(ctx context.Context, self *model.PeerState, isAcknowledger bool) string {
	obs := &self.Observation
	since := r.applierStuckSince(ctx, obs)
	switch {
	case diskIsFull(self.Report.ReportedState()):
		return hasFullDisk
	case self.Report.ReportedState().Has(state.TransactionsSkipped):
		return "has skipped transactions"
	case since.IsZero(), isAcknowledger && time.Since(since) < applierGrace:
		return ""
	case obs.Source().Applier.Running != state.ThreadRunning:
		return "has a stopped SQL thread"
	}
	return "has a SQL thread that is waiting for a lock"
}

// applierBlocked reports whether the SQL thread is running, but has waited for a lock without applying anything for at
// least stallTimeout.
func (r *Reconciler) applierBlocked(ctx context.Context, obs *state.Observation) bool {
	since := r.applierStuckSince(ctx, obs)
	return !since.IsZero() && time.Since(since) >= stallTimeout && obs.Source().Applier.Running == state.ThreadRunning
}

// applierWatch is the result of the last check of the applier.
type applierWatch struct {
	mu         sync.Mutex
	executed   string
	stuckSince time.Time
}

// applierStuckSince returns the time at which the SQL thread became stuck, or the zero time if it is not stuck. Stuck
// means that it is stopped, or waits for a lock without applying anything. The time is that of the first call that saw
// it so.
func (r *Reconciler) applierStuckSince(ctx context.Context, obs *state.Observation) time.Time {
	w := &r.applier
	w.mu.Lock()
	defer w.mu.Unlock()

	advanced := w.executed != "" && w.executed != obs.Executed
	w.executed = obs.Executed

	src := obs.Source()
	stuck := src != nil && src.Applier.Running != state.ThreadRunning
	if !stuck && !advanced && obs.HasUnapplied() {
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()

		var err error
		if stuck, err = r.opts.Server.ApplierWaitsForLock(ctx); err != nil {
			return w.stuckSince
		}
	}

	switch {
	case !stuck:
		w.stuckSince = time.Time{}
	case advanced || w.stuckSince.IsZero():
		w.stuckSince = time.Now()
	}
	return w.stuckSince
}

const hasFullDisk = "has a full disk"

func diskIsFull(s state.State) bool { return s.Has(state.DiskFull) || s.Has(state.NoInodes) }

// probesWaitForDisk reports whether mysqld is running, but its probes time out because the disk is full. On MariaDB,
// SHOW SLAVE STATUS blocks while the I/O thread waits for disk space.
func (r *Reconciler) probesWaitForDisk() bool {
	own := r.ownState()
	return diskIsFull(own) && own.Has(state.ProbeTimedOut)
}

// statusWithoutProbe answers the primary's request for this replica's semi-sync status while a full disk keeps mysqld
// from being probed. The answer says that this replica should not acknowledge commits. If resilver manages semi-sync
// and the primary record does not require this replica to acknowledge, the function also disables semi-sync for the
// replica's later connections. It first updates the local copy of that record if its version is older than epoch.
func (r *Reconciler) statusWithoutProbe(ctx context.Context, epoch uint64) (model.SemiSyncStatus, error) {
	status := model.SemiSyncStatus{IneligibleReason: hasFullDisk, Healing: r.rebuildingOrRepairing(), Discarding: r.opts.Standing.leftSemiSync()}
	err := r.withActionLock(ctx, func(ctx context.Context) error {
		if record := r.record(); record == nil || record.Epoch < epoch {
			if err := r.confirmRecord(ctx); err != nil {
				return err
			}
		}

		return r.opts.Replication.BetweenPasses(ctx, func() {
			if record := r.record(); record.ManagedSemiSync() != nil && !record.SemiSync.MustAcknowledge(r.opts.Node) {
				status.Epoch = record.Epoch
				status.OffWhenDisconnected = r.opts.Replication.DisableSemiSyncUnobserved(ctx) == nil
			}
		})
	})
	return status, err
}
