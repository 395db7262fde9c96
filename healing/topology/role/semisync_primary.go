package role

import (
	"context"
	"reflect"

	"resilver/healing/topology/promotion"
	"resilver/healing/topology/semisync"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file connects package semisync to the record and to role changes.

// newSemiSyncController builds the controller that manages semi-sync while this node is the primary. The controller
// reads and changes the primary record through this Reconciler.
func (r *Reconciler) newSemiSyncController() *semisync.Controller {
	return semisync.New(semisync.Options{
		Node:    r.opts.Node,
		Server:  r.opts.Server,
		Policy:  r.semiSyncPolicy,
		View:    r.opts.View,
		Peer:    r.peer,
		Members: func() []string { return r.opts.Consensus.State().DataNodes() },
		Fenced:  r.opts.LeaseHolder.Fencing,
		Fence:   r.opts.LeaseHolder.Fence,
		Record:  r.record,
		Propose: func(ctx context.Context, record *state.PrimaryRecord, next *state.ManagedSemiSync) error {
			return r.withActionLock(ctx, func(ctx context.Context) error { return r.proposeSemiSync(ctx, record, next) })
		},
		WhileCurrent: r.whileCurrent,
		OnBarrier:    r.opts.LeaseHolder.NoteReplicasCaughtUp,
		Logger:       r.opts.Logger,
	})
}

// SemiSyncObstacle returns why the semi-sync mode in the configuration key policy.semi_sync has not taken effect, or
// nil. Only the primary's sidecar knows the reason.
func (r *Reconciler) SemiSyncObstacle() *model.SemiSyncObstacle { return r.semiSync.Obstacle() }

// SemiSyncOfAll asks all data nodes for their semi-sync status, and returns it by node. The request should set
// ListObstacles, so that each status lists what keeps resilver from managing semi-sync. If a node does not answer, its
// status lists that failure as an obstacle; see [semisync.Controller.Survey].
func (r *Reconciler) SemiSyncOfAll(ctx context.Context, req model.SemiSyncRequest) map[string]model.SemiSyncStatus {
	return r.semiSync.Survey(ctx, req)
}

// proposeSemiSync replaces the semi-sync part of the primary record with the parameter managed. A nil value means that
// resilver stops managing semi-sync. In that case the function first calls startAsConfigured, which removes the
// temporary option that makes mysqld start read-only if nothing needs it. The caller holds actionLock.
func (r *Reconciler) proposeSemiSync(ctx context.Context, record *state.PrimaryRecord, managed *state.ManagedSemiSync) error {
	if managed == nil {
		r.startAsConfigured()
	}

	next := *record
	next.SemiSync = managed
	return r.propose(ctx, record, next)
}

// whileCurrent runs the function do under actionLock, if a quorum confirms that the given primary record is still the
// latest. It returns [model.ErrStateChanged] if there is a newer one.
func (r *Reconciler) whileCurrent(ctx context.Context, record *state.PrimaryRecord, do func(context.Context) error) error {
	return r.withActionLock(ctx, func(ctx context.Context) error {
		if err := r.confirmRecord(ctx); err != nil {
			return err
		}
		if r.record().Epoch != record.Epoch {
			return model.ErrStateChanged
		}
		return do(ctx)
	})
}

// withManagedSettings returns the primary record with the operator's own semi-sync settings replaced, if resilver
// manages semi-sync. The record stores such settings in two places, to pass them to the next primary. Those in
// record.Lease are replaced with resilver's settings, and those in record.RoleChange are cleared.
func withManagedSettings(record state.PrimaryRecord) state.PrimaryRecord {
	if record.SemiSync == nil {
		return record
	}

	if record.Lease != nil {
		record.Lease = new(*record.Lease)
		record.Lease.SemiSync = state.ManagedSourceSettings(record.SemiSync.WaitFor)
	}
	if record.RoleChange != nil {
		record.RoleChange = new(*record.RoleChange)
		record.RoleChange.SemiSync = nil
		record.RoleChange.SemiSyncReplicas = nil
	}
	return record
}

// semiSyncAfterFailover returns the semi-sync part of the primary record for the candidate that becomes the new
// primary. That part says which replicas acknowledge commits, and how many of them a commit waits for.
func (p *failoverPlan) semiSyncAfterFailover(candidate *promotion.Candidate) *state.ManagedSemiSync {
	current := p.record.SemiSync
	if current != nil {
		// The failed primary could not record that removed nodes no longer acknowledge.
		current = current.Clone()
		for i, entry := range current.Acknowledgers {
			current.Acknowledgers[i].Leaving = entry.Leaving || p.wasRemoved(entry.Node)
		}
	}

	return semisync.AfterPromotion(current, semisync.Promotion{
		Candidate: candidate.Name,
		Flavor:    candidate.Observation.Flavor,
		Nodes:     len(p.dataNodes),
		Replicas:  candidate.SemiSyncReplicas,
	})
}

// semiSyncAfterSwitchover returns the semi-sync part of the primary record for the new primary. That part says which
// replicas acknowledge commits, and how many of them a commit waits for.
func (f *switchoverFacts) semiSyncAfterSwitchover(record *state.PrimaryRecord) *state.ManagedSemiSync {
	primary := f.primaryStatus().Observation
	return semisync.AfterPromotion(record.SemiSync, semisync.Promotion{
		Candidate: f.candidate,
		Flavor:    primary.Flavor,
		Nodes:     len(f.nodes),
		Replicas:  f.nodesToRepoint(),
		Demoted:   &state.Acknowledger{Node: f.self, Run: primary.Run()},
	})
}

// awaitSemiSyncReplicas waits up to replicaConnectTimeout until enough semi-sync replicas have connected to this new
// primary. If too few connect and resilver manages semi-sync, it lowers the recorded number of acknowledgements that a
// commit waits for, so that writes can start. It returns the record to continue with.
func (r *Reconciler) awaitSemiSyncReplicas(ctx context.Context, record *state.PrimaryRecord) *state.PrimaryRecord {
	managed := record.SemiSync
	wanted := 0
	switch {
	case managed != nil:
		wanted = min(managed.WaitFor, len(managed.Active()))
	case record.RoleChange.SemiSync != nil:
		wanted = record.RoleChange.RequiredAcks()
	}
	if wanted == 0 {
		return record
	}

	var obs state.Observation
	_ = retry.Until(ctx, replicaConnectTimeout, serverPollInterval, func() (bool, error) {
		obs = r.opts.Server.Observe(ctx)
		return !obs.Reachable || obs.SemiSync.Clients >= wanted, nil
	})
	if managed == nil || !obs.Reachable {
		return record
	}

	lowered := semisync.Lowered(managed, obs.SemiSync.Clients)
	if lowered.WaitFor == managed.WaitFor || r.proposeSemiSync(ctx, record, lowered) != nil {
		return record // commits wait until the semi-sync controller lowers the count
	}
	r.opts.Logger.Warn("too few semi-sync replicas have connected to the new primary", "wait_for", lowered.WaitFor)

	if current := r.record(); current.Node == record.Node && reflect.DeepEqual(current.RoleChange, record.RoleChange) {
		return current
	}
	return record
}

// configureSemiSyncSource applies the semi-sync settings from the primary record to a primary that is about to become
// writable. It also returns those settings. The caller passes them to [Server.SetWritable], which applies them again in
// case mysqld has restarted in between.
func (r *Reconciler) configureSemiSyncSource(ctx context.Context, record *state.PrimaryRecord) (map[string]string, error) {
	if record.Node != r.opts.Node {
		return nil, model.ErrStateChanged
	}

	// A restart turns semi-sync off, so mysqld must start read-only even without a primary lease. HoldForRole arranges
	// that.
	if record.SemiSync.InUse() {
		if err := r.opts.ServiceManager.HoldForRole(); err != nil {
			r.opts.Logger.Warn("cannot make mysqld start read-only; after a restart it may briefly commit without semi-sync", "error", err)
		}
	}

	count := record.SemiSync.WaitFor
	if count > 0 {
		if err := r.opts.Server.LoadSemiSyncPlugins(ctx, false); err != nil {
			return nil, err
		}
	}
	return state.ManagedSourceSettings(count), r.opts.Server.SetSemiSyncSource(ctx, count)
}
