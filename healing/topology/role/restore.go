package role

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"resilver/watchdog/state"
)

// This file is a node's part in a restore, which another node's rebuild coordinates. The primary fences itself and
// records that. Package replication then stops the replicas until they are rebuilt, or the restore is aborted.

// nextRestoreTask returns what this node has to do while the record is at [state.StageRestoring].
func (r *Reconciler) nextRestoreTask(record *state.PrimaryRecord, obs *state.Observation) task {
	if record.Node == r.opts.Node && (!record.Restoring().Fenced || obs.Writable()) {
		return taskFenceForRestore
	}
	return taskNone
}

// restoreCondition returns [state.Restoring] while a restore has stopped the cluster, and otherwise nil. It explains why
// the primary is read-only and the replicas are stopped.
func (r *Reconciler) restoreCondition(record *state.PrimaryRecord) *state.Condition {
	if record.Restoring() == nil || r.waitingFor.Load() != nil {
		return nil
	}
	return new(record.RoleChange.Condition())
}

// fenceForRestore stops all writes on this primary, and records that.
func (r *Reconciler) fenceForRestore(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	if obs.Writable() && !record.Restoring().Demoted {
		return r.recordDemotion(ctx, record)
	}
	if err := r.requireReadOnlyStart(ctx); err != nil {
		return err
	}
	if err := r.stopWrites(ctx, record, obs); err != nil {
		if r.opts.LeaseHolder.ActiveLease() != nil {
			r.opts.LeaseHolder.Fence(ctx, "the cluster is being restored from a backup") // kills mysqld if it must
		}
		return fmt.Errorf("fence the primary for the restore: %w", err)
	}
	r.opts.LeaseHolder.NoteReadOnly()
	r.opts.VirtualIP.Release()
	r.opts.TriggerProbe()
	r.opts.Failpoint("restore-fenced")

	change := *record.RoleChange
	change.Restore = new(*change.Restore)
	change.Restore.Fenced = true
	change.Position = r.opts.Server.Observe(ctx).Executed
	if !change.Restore.Demoted {
		change.SemiSync = r.semiSyncOfReadOnly(ctx, record)
	}
	if change.SemiSync != nil && !slices.Contains(change.SemiSyncReplicas, r.opts.Node) {
		change.SemiSyncReplicas = append(slices.Clone(change.SemiSyncReplicas), r.opts.Node)
	}
	return r.proposeStage(ctx, record, change)
}

// semiSyncOfReadOnly returns the semi-sync settings of this primary, which was already read-only or down. If fencing or a
// restart has turned semi-sync off, only the record has them.
func (r *Reconciler) semiSyncOfReadOnly(ctx context.Context, record *state.PrimaryRecord) map[string]string {
	if settings, err := r.opts.Server.InheritedSettings(ctx); err == nil && settings.SemiSync != nil {
		return settings.SemiSync
	}
	return r.semiSyncOf(record)
}

// recordDemotion records the settings that an aborted restore must put back, before fenceForRestore changes any.
func (r *Reconciler) recordDemotion(ctx context.Context, record *state.PrimaryRecord) error {
	settings, err := r.opts.Server.InheritedSettings(ctx)
	if err != nil {
		return err
	}

	change := *record.RoleChange
	change.Restore = new(*change.Restore)
	change.Restore.Demoted = true
	change.Events = settings.Events
	change.SemiSync = settings.SemiSync
	defer r.opts.TriggerProbe()
	return r.proposeStage(ctx, record, change)
}

// stopWrites returns nil once mysqld is read-only or has exited.
func (r *Reconciler) stopWrites(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	switch {
	case obs.Writable():
		r.opts.Failpoint("restore-demoting")
		// A clean-up event could otherwise go on changing the data that is kept from before the restore.
		if err := r.opts.Server.SetEventsEnabled(ctx, record.RoleChange.Events, false); err != nil {
			r.opts.Logger.Warn("cannot disable the scheduled events", "error", err)
		}
		return r.opts.Server.SetReadOnly(ctx, true)
	case obs.Reachable, r.opts.ServiceManager.Exited(ctx):
		return nil
	}
	return errors.New("mysqld runs, but is not responding: " + obs.Err)
}

// awaitsFirstReplica reports whether this restored primary must stay read-only, because no node has been rebuilt from
// it yet; see [state.PrimaryRecord.AwaitsReplica].
func (r *Reconciler) awaitsFirstReplica(record *state.PrimaryRecord) bool {
	if !record.AwaitsReplica() {
		return false
	}
	if record.SemiSync != nil && r.opts.SemiSyncPolicy().Mode.MinWaitFor() == 0 {
		return false // an operator has ended strict mode, which the record shows only once the primary is writable
	}

	cluster := r.opts.Consensus.State()
	if cluster.Restore == nil || cluster.Restore.ID != record.RoleChange.Restore.ID {
		return true // the primary record can arrive before the Raft log
	}
	return !slices.ContainsFunc(cluster.DataNodes(), func(node string) bool {
		return node != r.opts.Node && !cluster.Restore.Replaces(node)
	})
}
