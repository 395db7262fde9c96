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
	// leastMembers is how many nodes it takes for a majority to outlive one.
	leastMembers = 3
	// dutiesPace is how often the primary looks at what the next one would have to take over.
	dutiesPace = 5 * time.Second
	// examinePace is how often the sidecar checks again whether mysqld would start read-only.
	examinePace = 30 * time.Second
	// againAfter is how long a failover that has not ended whole holds the next one back.
	againAfter = 10 * time.Minute
)

// leasePrecheck is what was found out of the server since its start.
type leasePrecheck struct {
	started, at time.Time
	process     proc.Identity
	against     state.Condition // a lease; without an id: nothing
	dutiesAt    time.Time       // when its duties were read
}

func unleased(why, way string) state.Condition {
	return state.Condition{ID: state.FailoverInactive, Object: why, CustomHint: way}
}

// keepLease brings holder and record to what policy and server allow.
func (k *Reconciler) keepLease(ctx context.Context, obs *state.Observation) error {
	r, armed := k.record(), k.o.LeaseHolder.ActiveLease() != nil
	if r == nil || r.Node != k.o.Node {
		k.noEvents.Store(nil)
		if k.unleased.Store(nil); r != nil && armed && !k.o.LeaseHolder.MayBeWritable() {
			return k.o.LeaseHolder.Disarm() // it goes on starting closed
		}
		return nil
	}
	if r.ChangeInProgress() {
		return nil
	}
	want, against := k.terms(ctx, r, obs)
	if want != nil && obs.Reachable {
		var err error
		if against, err = k.arm(ctx, r, want, obs); err != nil && r.Lease == nil {
			return err
		}
		if against.ID != "" && !k.o.Server.Observe(ctx).Reachable { // a server that has just died keeps its lease
			return nil
		}
		if against.ID != "" {
			want = nil
		}
	}
	if k.unleased.Store(nil); against.ID != "" {
		k.unleased.Store(&against)
	}
	switch {
	case !reflect.DeepEqual(want, r.Lease), want == nil && armed:
		return k.lease(ctx, r, want)
	case want != nil && obs.Writable() && k.o.Consensus.State().IsLeader: // else its death would take an election, too
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		defer cancel()
		_ = k.o.Consensus.YieldLeadership(ctx) // it goes on by itself, or is tried again
	}
	return nil
}

// lease has other terms recorded, or none.
func (k *Reconciler) lease(ctx context.Context, r *state.PrimaryRecord, terms *state.WriteLease) error {
	next := *r
	if next.Lease = terms; terms == nil {
		n := k.note
		n.ReleasedLease = cmp.Or(r.Lease, n.ReleasedLease)
		k.keep(n)
	}
	if err := k.propose(ctx, r, next); err != nil {
		return fmt.Errorf("record the primary's lease: %w", err)
	}
	if (terms == nil) != (r.Lease == nil) {
		k.o.Logger.Info("the primary's lease has changed", "failed_over_when_dead", terms != nil)
	}
	if terms != nil {
		return nil
	}
	if err := k.o.LeaseHolder.Disarm(); err != nil || r.Lease != nil {
		return err // it starts as configured once it is seen open
	}
	k.startAsConfigured()
	return nil
}

// terms are those that should be recorded now, or nil and, where policy wants some, why.
func (k *Reconciler) terms(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (*state.WriteLease, state.Condition) {
	after, unless := k.o.FailoverAfter(ctx)
	group := k.o.Consensus.State()
	switch {
	case after == 0:
		return nil, unless
	case len(group.AwaitingUpgrade) > 0:
		return nil, unleased(state.UpgradePendingMessage(group.AwaitingUpgrade), "upgrade the sidecars")
	case len(group.Members) == 0: // raft does not run here, as for a full disk
		return r.Lease, state.Condition{}
	case len(group.Members) < leastMembers:
		return nil, unleased("a cluster of fewer than three nodes loses quorum with its primary", "add a node: docs/install.md")
	case r.Lease == nil && (!obs.Writable() || r.Server != obs.ServerUUID):
		return nil, state.Condition{}
	}
	l := *cmp.Or(r.Lease, &state.WriteLease{Members: slices.Sorted(slices.Values(group.Members))})
	l.FailoverAfter, l.Members = after, oneCloser(l.Members, group.Members)
	if !l.DegradedSince.IsZero() && (time.Since(l.DegradedSince.Time) > againAfter || k.whole(l.Members)) {
		l.DegradedSince = state.Stamp{}
	}
	e := &k.examined
	if !obs.Writable() || r.Lease != nil && time.Since(e.dutiesAt) < dutiesPace && obs.SemiSync.On == (l.SemiSync != nil) {
		return &l, state.Condition{}
	}
	duties, err := k.o.Server.PrimarySettings(ctx)
	switch e.dutiesAt = time.Now(); {
	case len(duties.Events) > promotion.MaxEvents:
		return nil, unleased(fmt.Sprintf("resilver moves at most %d scheduled events", promotion.MaxEvents), "set `policy.failover: never` and use another failover tool")
	case err != nil && r.Lease == nil:
		return nil, unleased("its scheduled events and semi-sync settings cannot be read", "run `resilver doctor` on "+k.o.Node+" to list the missing privileges")
	case err == nil && !k.o.LeaseHolder.Fenced(): // which turns semi-sync off
		l.Events, l.SemiSync = duties.Events, duties.SemiSync
		l.Scheduler = duties.Scheduler && len(duties.Events) > 0 && (l.Scheduler || k.allOfThisRelease())
		if duties.Scheduler || len(duties.Events) == 0 {
			k.noEvents.Store(nil)
		}
	}
	return &l, state.Condition{}
}

// allOfThisRelease says that no sidecar would drop a new field of the record as Raft's leader, which
// would have the primary propose it again and again.
func (k *Reconciler) allOfThisRelease() bool {
	v := k.o.View()
	return len(v.NamesWhere(func(_ string, n state.NodeView) bool { return n.Alive && !n.SameTable() })) == 0
}

// oneCloser changes one member at a time, so that a majority of the old ones and one of the new ones meet.
func oneCloser(are, should []string) []string {
	if i := slices.IndexFunc(are, func(name string) bool { return !slices.Contains(should, name) }); i >= 0 {
		return slices.Delete(slices.Clone(are), i, i+1)
	}
	if i := slices.IndexFunc(should, func(name string) bool { return !slices.Contains(are, name) }); i >= 0 {
		return slices.Sorted(slices.Values(append(slices.Clone(are), should[i])))
	}
	return are
}

// whole says that all others replicate, by what they have told since the last switch.
func (k *Reconciler) whole(members []string) bool {
	v, r := k.o.View(), k.record()
	return !slices.ContainsFunc(members, func(name string) bool {
		n := v.Nodes[name]
		follows := n.Alive && n.Reachable && n.Channels > 0 && n.ReportedState().Replicates() && (r.RoleChange == nil || n.Epoch > r.RoleChange.StartEpoch)
		return name != k.o.Node && !follows
	})
}

// arm has the holders keep to these terms. It says why they cannot, or fails for want of a majority.
func (k *Reconciler) arm(ctx context.Context, r *state.PrimaryRecord, l *state.WriteLease, obs *state.Observation) (against state.Condition, err error) {
	if !k.o.LeaseHolder.StandbyRunning() {
		return unleased("no fence process is running to set it read-only if its sidecar fails", state.StartFenceHint(k.o.Node)), nil
	}
	if against := k.examine(ctx, obs); against.ID != "" {
		return against, nil
	}
	was, v, addresses := k.o.LeaseHolder.ActiveLease(), k.o.View(), k.o.Addresses()
	o := fence.LeaseConfig{Node: k.o.Node, Epoch: r.Epoch, TTL: l.TTL(), Process: k.examined.process}
	for _, name := range l.Members {
		n, known := v.Nodes[name], was.Member(name)
		o.Members = append(o.Members, fence.Member{Name: name, SidecarAddr: cmp.Or(addresses[name], known.SidecarAddr), MySQLAddr: cmp.Or(n.SQLAddress, known.MySQLAddr), ServerUUID: cmp.Or(n.ServerUUID, known.ServerUUID)})
	}
	if !k.o.ServiceManager.ReadOnlyStartEnabled() {
		err = k.o.ServiceManager.EnableReadOnlyStart()
	}
	if err == nil {
		err = k.o.LeaseHolder.Arm(ctx, o)
	}
	if err == nil || errors.Is(err, model.ErrNoQuorum) {
		return state.Condition{}, err
	}
	if was != nil && k.o.ServiceManager.ReadOnlyStartEnabled() && was.Process == o.Process && was.TTL == o.TTL && len(was.Members) == len(o.Members) { // those in force will do
		return state.Condition{}, nil
	}
	c := unleased("its sidecar cannot write to state_dir", "free space in state_dir on "+k.o.Node)
	c.Quoted = state.OneLine(err.Error())
	return c, nil
}

// examine finds the server's process, and that the next one starts closed.
func (k *Reconciler) examine(ctx context.Context, obs *state.Observation) state.Condition {
	e := &k.examined
	k.resetPersisted(ctx, obs)
	if state.SameStart(e.started, obs.StartedAt) && (e.against.ID == "" && !k.o.LeaseHolder.ProcessExited(e.process) || e.against.ID != "" && time.Since(e.at) < examinePace) {
		k.recheckNextStart(ctx, obs)
		return e.against
	}
	process, err := k.o.ServiceManager.Process(ctx, *obs)
	if armed := k.o.LeaseHolder.ActiveLease(); armed != nil && (err == nil && armed.Process == process || err != nil && !k.o.LeaseHolder.ProcessExited(armed.Process)) {
		*e = leasePrecheck{started: obs.StartedAt, process: armed.Process}
		return state.Condition{}
	}
	closes := false
	if err == nil {
		closes, err = k.o.ServiceManager.CanStartReadOnly(ctx, *obs)
	}
	*e = leasePrecheck{started: obs.StartedAt, at: time.Now(), process: process}
	switch {
	case err != nil:
		e.against = unleased("the mysqld process or its start options cannot be determined", "run `resilver doctor` on "+k.o.Node)
		e.against.Quoted, e.at = state.OneLine(err.Error()), time.Time{} // it may have died just now
	case !closes:
		e.against = startsWritable()
	}
	return e.against
}

func startsWritable() state.Condition {
	return unleased("mysqld would start writable after a failover, which risks split brain", startClosed)
}

// resetPersisted undoes SET PERSIST read_only=OFF on a MySQL primary that holds the lease: after a
// failover it would start writable beside the new primary. The start guard does the same for a
// setting that was persisted too late for this.
func (k *Reconciler) resetPersisted(ctx context.Context, obs *state.Observation) {
	if obs.Flavor != "mysql" || k.o.LeaseHolder.ActiveLease() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	reset, err := k.o.Server.ResetPersistedWritable(ctx)
	if len(reset) > 0 {
		k.o.Logger.Warn("ran RESET PERSIST: with automatic failover the primary must start read-only", "variables", reset)
	}
	if err != nil { // recheckNextStart gives up the lease if such a setting stays
		k.o.Logger.Debug("cannot reset a persisted read_only=OFF", "error", err)
	}
}

// recheckNextStart notices option files that have changed since mysqld started. A check that fails
// does not cost the lease, and none delays making the server writable.
func (k *Reconciler) recheckNextStart(ctx context.Context, obs *state.Observation) {
	e := &k.examined
	if e.against.ID != "" || !obs.Writable() || time.Since(e.at) < examinePace {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	readOnly, err := k.o.ServiceManager.CanStartReadOnly(ctx, *obs)
	if e.at = time.Now(); err == nil && !readOnly {
		e.against = startsWritable()
	}
}

// mostRemoved says that an operator has taken so many of a lease's members out of the group, as
// lost for good, that nobody can get it any more. A group that is not known has removed none.
func mostRemoved(members, group []string) bool {
	left := slices.DeleteFunc(slices.Clone(members), func(name string) bool { return !slices.Contains(group, name) })
	return len(group) > 0 && len(left) <= len(members)/2
}

// armFor comes before a server is opened. One that cannot keep to the record's lease is opened without
// it, and so the record may be another afterwards.
func (k *Reconciler) armFor(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (*state.PrimaryRecord, error) {
	if r.CurrentLease() == nil {
		return r, nil
	}
	if !mostRemoved(r.Lease.Members, k.o.Consensus.State().Members) {
		if against, err := k.arm(ctx, r, r.Lease, obs); against.ID == "" {
			return r, err
		}
	}
	if now := k.o.Server.Observe(ctx); !now.Reachable { // then it is to be failed over
		return r, errors.New("mysqld is not responding: " + now.Err)
	}
	if err := k.lease(ctx, r, nil); err != nil {
		return r, err
	}
	if now := k.record(); now.Node == r.Node && now.Stage() == r.Stage() && now.Lease == nil {
		return now, nil
	}
	return r, model.ErrStateChanged
}
