package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"resilver/healing/topology/fence"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// This file has the primary take the write lease, and give it up. It keeps to one before that is
// recorded, and until the record has it no more.

const (
	// minLeaseMembers is how many nodes it takes for a majority to outlive one.
	minLeaseMembers = 3
	// settingsInterval is how often the primary looks at what the next one would have to take over.
	settingsInterval = 5 * time.Second
	// precheckInterval is how often the sidecar checks again whether mysqld would start read-only.
	precheckInterval = 30 * time.Second
	// failoverCooldown is how long a failover that has not ended whole holds the next one back.
	failoverCooldown = 10 * time.Minute
)

// leasePrecheck is what was found out of the server since its start.
type leasePrecheck struct {
	serverStart, checkedAt time.Time
	process                service.Identity
	blocker                state.Condition // a lease; without an id: nothing
	settingsReadAt         time.Time       // when its duties were read
}

func failoverInactive(why, way string) state.Condition {
	return state.Condition{ID: state.FailoverInactive, Object: why, CustomHint: way}
}

// reconcileLease brings holder and record to what policy and server allow.
func (k *Reconciler) reconcileLease(ctx context.Context, obs *state.Observation) error {
	r, armed := k.record(), k.opts.LeaseHolder.ActiveLease() != nil
	if r == nil || r.Node != k.opts.Node {
		k.schedulerFailure.Store(nil)
		if k.noLeaseReason.Store(nil); r != nil && armed && !k.opts.LeaseHolder.MayBeWritable() {
			return k.opts.LeaseHolder.Disarm() // it goes on starting closed
		}
		return nil
	}
	if r.ChangeInProgress() {
		return nil
	}
	want, against := k.desiredLease(ctx, r, obs)
	if want != nil && obs.Reachable {
		var err error
		if against, err = k.armLease(ctx, r, want, obs); err != nil && r.Lease == nil {
			return err
		}
		if against.ID != "" && !k.opts.Server.Observe(ctx).Reachable { // a server that has just died keeps its lease
			return nil
		}
		if against.ID != "" {
			want = nil
		}
	}
	if k.noLeaseReason.Store(nil); against.ID != "" {
		k.noLeaseReason.Store(&against)
	}
	switch {
	case !reflect.DeepEqual(want, r.Lease), want == nil && armed:
		return k.recordLease(ctx, r, want)
	case want != nil && obs.Writable() && k.opts.Consensus.State().IsLeader: // else its death would take an election, too
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()
		_ = k.opts.Consensus.YieldLeadership(ctx) // it goes on by itself, or is tried again
	}
	return nil
}

// recordLease has other terms recorded, or none.
func (k *Reconciler) recordLease(ctx context.Context, r *state.PrimaryRecord, terms *state.WriteLease) error {
	next := *r
	if next.Lease = terms; terms == nil {
		n := k.saved
		n.ReleasedLease = cmp.Or(r.Lease, n.ReleasedLease)
		k.save(n)
	}
	if err := k.propose(ctx, r, next); err != nil {
		return fmt.Errorf("record the primary's lease: %w", err)
	}
	if (terms == nil) != (r.Lease == nil) {
		k.opts.Logger.Info("the primary's lease has changed", "failed_over_when_dead", terms != nil)
	}
	if terms != nil {
		return nil
	}
	if err := k.opts.LeaseHolder.Disarm(); err != nil || r.Lease != nil {
		return err // it starts as configured once it is seen open
	}
	k.startAsConfigured()
	return nil
}

// desiredLease are those that should be recorded now, or nil and, where policy wants some, why.
func (k *Reconciler) desiredLease(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (*state.WriteLease, state.Condition) {
	after, unless := k.opts.FailoverAfter(ctx)
	group := k.opts.Consensus.State()
	switch {
	case after == 0:
		return nil, unless
	case len(group.AwaitingUpgrade) > 0:
		return nil, failoverInactive(state.UpgradePendingMessage(group.AwaitingUpgrade), "upgrade the sidecars")
	case len(group.Members) == 0: // raft does not run here, as for a full disk
		return r.Lease, state.Condition{}
	case len(group.Members) < minLeaseMembers:
		return nil, failoverInactive("a cluster of fewer than three nodes loses quorum with its primary", "add a node: docs/install.md")
	case r.Lease == nil && (!obs.Writable() || r.Server != obs.ServerUUID):
		return nil, state.Condition{}
	}
	l := *cmp.Or(r.Lease, &state.WriteLease{Members: slices.Sorted(slices.Values(group.Members))})
	l.FailoverAfter, l.Members = after, stepMembership(l.Members, group.Members)
	if !l.DegradedSince.IsZero() && (time.Since(l.DegradedSince.Time) > failoverCooldown || k.allReplicating(l.Members)) {
		l.DegradedSince = state.Stamp{}
	}
	e := &k.precheck
	if !obs.Writable() || r.Lease != nil && time.Since(e.settingsReadAt) < settingsInterval && obs.SemiSync.On == (l.SemiSync != nil) {
		return &l, state.Condition{}
	}
	duties, err := k.opts.Server.PrimarySettings(ctx)
	switch e.settingsReadAt = time.Now(); {
	case len(duties.Events) > promotion.MaxEvents:
		return nil, failoverInactive(fmt.Sprintf("resilver moves at most %d scheduled events", promotion.MaxEvents), "set `policy.failover: never` and use another failover tool")
	case err != nil && r.Lease == nil:
		return nil, failoverInactive("its scheduled events and semi-sync settings cannot be read", "run `resilver doctor` on "+k.opts.Node+" to list the missing privileges")
	case err == nil && !k.opts.LeaseHolder.Fenced(): // which turns semi-sync off
		l.Events, l.SemiSync = duties.Events, duties.SemiSync
		l.Scheduler = duties.Scheduler && len(duties.Events) > 0 && (l.Scheduler || k.allOfThisRelease())
		if duties.Scheduler || len(duties.Events) == 0 {
			k.schedulerFailure.Store(nil)
		}
	}
	return &l, state.Condition{}
}

// allOfThisRelease says that no sidecar would drop a new field of the record as Raft's leader, which
// would have the primary propose it again and again.
func (k *Reconciler) allOfThisRelease() bool {
	v := k.opts.View()
	return len(v.NamesWhere(func(_ string, n state.NodeView) bool { return n.Alive && !n.SameTable() })) == 0
}

// stepMembership changes one member at a time, so that a majority of the old ones and one of the new ones meet.
func stepMembership(are, should []string) []string {
	if i := slices.IndexFunc(are, func(name string) bool { return !slices.Contains(should, name) }); i >= 0 {
		return slices.Delete(slices.Clone(are), i, i+1)
	}
	if i := slices.IndexFunc(should, func(name string) bool { return !slices.Contains(are, name) }); i >= 0 {
		return slices.Sorted(slices.Values(append(slices.Clone(are), should[i])))
	}
	return are
}

// allReplicating says that all others replicate, by what they have told since the last switch.
func (k *Reconciler) allReplicating(members []string) bool {
	v, r := k.opts.View(), k.record()
	return !slices.ContainsFunc(members, func(name string) bool {
		n := v.Nodes[name]
		follows := n.Alive && n.Reachable && n.Channels > 0 && n.ReportedState().Replicates() && (r.RoleChange == nil || n.Epoch > r.RoleChange.StartEpoch)
		return name != k.opts.Node && !follows
	})
}

// armLease has the holders keep to these terms. It says why they cannot, or fails for want of a majority.
func (k *Reconciler) armLease(ctx context.Context, r *state.PrimaryRecord, l *state.WriteLease, obs *state.Observation) (against state.Condition, err error) {
	if !k.opts.LeaseHolder.StandbyRunning() {
		return failoverInactive("no fence process is running to set it read-only if its sidecar fails", state.StartFenceHint(k.opts.Node)), nil
	}
	if against := k.runPrecheck(ctx, obs); against.ID != "" {
		return against, nil
	}
	was, v, addresses := k.opts.LeaseHolder.ActiveLease(), k.opts.View(), k.opts.Addresses()
	o := fence.LeaseConfig{Node: k.opts.Node, Epoch: r.Epoch, TTL: l.TTL(), Process: k.precheck.process}
	for _, name := range l.Members {
		n, known := v.Nodes[name], was.Member(name)
		o.Members = append(o.Members, fence.Member{Name: name, SidecarAddr: cmp.Or(addresses[name], known.SidecarAddr), MySQLAddr: cmp.Or(n.SQLAddress, known.MySQLAddr), ServerUUID: cmp.Or(n.ServerUUID, known.ServerUUID)})
	}
	if !k.opts.ServiceManager.ReadOnlyStartEnabled() {
		err = k.opts.ServiceManager.EnableReadOnlyStart()
	}
	if err == nil {
		err = k.opts.LeaseHolder.Arm(ctx, o)
	}
	if err == nil || errors.Is(err, model.ErrNoQuorum) {
		return state.Condition{}, err
	}
	if was != nil && k.opts.ServiceManager.ReadOnlyStartEnabled() && was.Process == o.Process && was.TTL == o.TTL && len(was.Members) == len(o.Members) { // those in force will do
		return state.Condition{}, nil
	}
	c := failoverInactive("its sidecar cannot write to state_dir", "free space in state_dir on "+k.opts.Node)
	c.Quoted = state.OneLine(err.Error())
	return c, nil
}

// runPrecheck finds the server's process, and that the next one starts closed.
func (k *Reconciler) runPrecheck(ctx context.Context, obs *state.Observation) state.Condition {
	e := &k.precheck
	k.resetPersisted(ctx, obs)
	if state.SameStart(e.serverStart, obs.StartedAt) && (e.blocker.ID == "" && !k.opts.LeaseHolder.ProcessExited(e.process) || e.blocker.ID != "" && time.Since(e.checkedAt) < precheckInterval) {
		k.recheckNextStart(ctx, obs)
		return e.blocker
	}
	process, err := k.opts.ServiceManager.Process(ctx, *obs)
	if armed := k.opts.LeaseHolder.ActiveLease(); armed != nil && (err == nil && armed.Process == process || err != nil && !k.opts.LeaseHolder.ProcessExited(armed.Process)) {
		*e = leasePrecheck{serverStart: obs.StartedAt, process: armed.Process}
		return state.Condition{}
	}
	closes := false
	if err == nil {
		closes, err = k.opts.ServiceManager.CanStartReadOnly(ctx, *obs)
	}
	*e = leasePrecheck{serverStart: obs.StartedAt, checkedAt: time.Now(), process: process}
	switch {
	case err != nil:
		e.blocker = failoverInactive("the mysqld process or its start options cannot be determined", "run `resilver doctor` on "+k.opts.Node)
		e.blocker.Quoted, e.checkedAt = state.OneLine(err.Error()), time.Time{} // it may have died just now
	case !closes:
		e.blocker = startsWritable()
	}
	return e.blocker
}

func startsWritable() state.Condition {
	return failoverInactive("mysqld would start writable after a failover, which risks split brain", startReadOnlyHint)
}

// resetPersisted undoes SET PERSIST read_only=OFF on a MySQL primary that holds the lease: after a
// failover it would start writable beside the new primary. The start guard does the same for a
// setting that was persisted too late for this.
func (k *Reconciler) resetPersisted(ctx context.Context, obs *state.Observation) {
	if obs.Flavor != "mysql" || k.opts.LeaseHolder.ActiveLease() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
	defer cancel()
	reset, err := k.opts.Server.ResetPersistedWritable(ctx)
	if len(reset) > 0 {
		k.opts.Logger.Warn("ran RESET PERSIST: with automatic failover the primary must start read-only", "variables", reset)
	}
	if err != nil { // recheckNextStart gives up the lease if such a setting stays
		k.opts.Logger.Debug("cannot reset a persisted read_only=OFF", "error", err)
	}
}

// recheckNextStart notices option files that have changed since mysqld started. A check that fails
// does not cost the lease, and none delays making the server writable.
func (k *Reconciler) recheckNextStart(ctx context.Context, obs *state.Observation) {
	e := &k.precheck
	if e.blocker.ID != "" || !obs.Writable() || time.Since(e.checkedAt) < precheckInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	readOnly, err := k.opts.ServiceManager.CanStartReadOnly(ctx, *obs)
	if e.checkedAt = time.Now(); err == nil && !readOnly {
		e.blocker = startsWritable()
	}
}

// quorumRemoved says that an operator has taken so many of a lease's members out of the group, as
// lost for good, that nobody can get it any more. A group that is not known has removed none.
func quorumRemoved(members, group []string) bool {
	left := slices.DeleteFunc(slices.Clone(members), func(name string) bool { return !slices.Contains(group, name) })
	return len(group) > 0 && len(left) <= len(members)/2
}

// armBeforeWritable comes before a server is opened. One that cannot keep to the record's lease is opened without
// it, and so the record may be another afterwards.
func (k *Reconciler) armBeforeWritable(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (*state.PrimaryRecord, error) {
	if r.CurrentLease() == nil {
		return r, nil
	}
	if !quorumRemoved(r.Lease.Members, k.opts.Consensus.State().Members) {
		if against, err := k.armLease(ctx, r, r.Lease, obs); against.ID == "" {
			return r, err
		}
	}
	if now := k.opts.Server.Observe(ctx); !now.Reachable { // then it is to be failed over
		return r, errors.New("mysqld is not responding: " + now.Err)
	}
	if err := k.recordLease(ctx, r, nil); err != nil {
		return r, err
	}
	if now := k.record(); now.Node == r.Node && now.Stage() == r.Stage() && now.Lease == nil {
		return now, nil
	}
	return r, model.ErrStateChanged
}
