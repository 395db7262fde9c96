package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"syscall"
	"time"

	"resilver/healing/topology/fence"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// This file makes the primary acquire and release the primary lease. The lease is armed before it is recorded, and
// disarmed only after it has left the record, so replicas can rely on a recorded lease being enforced.

const (
	// MinLeaseMembers is the smallest cluster that keeps a quorum without its primary.
	MinLeaseMembers = 3
	// settingsInterval is how often the primary reads the settings that its successor would inherit.
	settingsInterval = 5 * time.Second
	// precheckInterval is how often the sidecar checks again whether mysqld would start read-only.
	precheckInterval = 30 * time.Second
	// failoverCooldown is how long a failover blocks the next automatic one, unless all nodes rejoin sooner.
	failoverCooldown = 10 * time.Minute
)

// leasePrecheck caches whether the running mysqld can hold a lease.
type leasePrecheck struct {
	run            state.Run // the mysqld that was checked
	checkedAt      time.Time
	process        proc.Identity
	blocker        state.Condition // why it cannot hold a lease; zero if it can
	settingsReadAt time.Time       // when its events and semi-sync settings were last read
}

// failoverInactive returns the status condition of a primary that has no lease, and so no automatic failover, although
// the configuration key policy.failover is auto.
func failoverInactive(reason, hint string) state.Condition {
	return state.Condition{ID: state.FailoverInactive, Object: reason, CustomHint: hint}
}

// reconcileLease keeps the primary lease in line with the failover policy and the state of the server. The lease makes
// automatic failover safe: a primary that cannot renew it is fenced. On the primary, this function starts enforcing the
// lease, updates it in the primary record, or removes it. On a former primary that is read-only, it stops enforcing it.
func (r *Reconciler) reconcileLease(ctx context.Context, obs *state.Observation) error {
	record := r.record()
	armed := r.opts.LeaseHolder.ActiveLease() != nil
	if record == nil || record.Node != r.opts.Node {
		r.schedulerFailure.Store(nil)
		r.noLeaseReason.Store(nil)
		if record != nil && armed && !r.opts.LeaseHolder.MayBeWritable() {
			return r.opts.LeaseHolder.Disarm() // the former primary keeps its read-only start option
		}
		return nil
	}
	if record.ChangeInProgress() {
		return nil
	}

	want, blocker := r.desiredLease(ctx, record, obs)
	if want != nil && obs.Reachable {
		var err error
		if blocker, err = r.armLease(ctx, record, want, obs); err != nil && record.Lease == nil {
			return err
		}
		if blocker.ID != "" && r.serverHasFailed(ctx) {
			// The blocker may only be a result of mysqld's failure. Keep the lease, so that the server is failed over.
			return nil
		}
		if blocker.ID != "" {
			want = nil
		}
	}

	r.noLeaseReason.Store(nil)
	if blocker.ID != "" {
		r.noLeaseReason.Store(&blocker)
	}

	// The recorded TTL must cover the lease that the holder has, because a restarted voter assumes a promise of that
	// length. So a shorter one is recorded once the longer lease has run out, and armLease uses a longer one only once it
	// is recorded.
	if want != nil && record.Lease != nil && want.TTL() < record.Lease.TTL() && r.opts.LeaseHolder.MayOutlast(want.TTL()) {
		want.FailoverAfter = record.Lease.FailoverAfter
	}

	switch {
	case !reflect.DeepEqual(want, record.Lease), want == nil && armed:
		return r.recordLease(ctx, record, want)
	case want != nil && obs.Writable() && r.opts.Consensus.State().IsLeader:
		// Move the Raft leadership away, or a failover would have to wait for an election.
		ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
		defer cancel()
		_ = r.opts.Consensus.YieldLeadership(ctx) // continues in the background, or is retried
	}
	return nil
}

// serverHasFailed reports whether mysqld is unreachable, or the disk of its binary log returns I/O errors. In the
// second case mysqld will die at its next commit, and cannot restart on that disk.
func (r *Reconciler) serverHasFailed(ctx context.Context) bool {
	if !r.opts.Server.Observe(ctx).Reachable {
		return true
	}
	_, err := r.opts.ServiceManager.BinlogEnd()
	return errors.Is(err, syscall.EIO)
}

// recordLease writes the primary lease to the primary record in Raft. A nil lease removes the current one, and then
// stops its enforcement on this node.
func (r *Reconciler) recordLease(ctx context.Context, record *state.PrimaryRecord, lease *state.PrimaryLease) error {
	next := *record
	next.Lease = lease
	if lease == nil && record.Lease != nil {
		r.saveUnrecordedLease(record.Lease)
	}
	r.opts.VirtualIP.Sync() // the virtual IP must have a limited lifetime before a failover becomes possible
	if err := r.propose(ctx, record, next); err != nil {
		return fmt.Errorf("record the primary's lease: %w", err)
	}
	if (lease == nil) != (record.Lease == nil) {
		r.opts.Logger.Info("the primary's lease has changed", "failed_over_when_dead", lease != nil)
	}
	if lease != nil {
		return nil
	}

	if err := r.opts.LeaseHolder.Disarm(); err != nil {
		return err
	}

	// The server may have been fenced meanwhile. Setting lastActionAt discards earlier probes, which may still show it
	// as writable.
	r.lastActionAt = time.Now()
	// If a lease was recorded, the read-only start option stays until updateSavedState sees the server writable.
	if record.Lease == nil {
		r.startAsConfigured()
	}
	return nil
}

// saveUnrecordedLease saves a lease that can fence the server although the primary record lacks it, so that the server
// is then made writable again. Call it before the lease is enforced, or leaves the record.
func (r *Reconciler) saveUnrecordedLease(lease *state.PrimaryLease) {
	saved := r.saved
	saved.ReleasedLease = lease
	r.save(saved)
}

// desiredLease returns the lease that should be recorded now. If that is nil although the policy asks for automatic
// failover, the condition says why.
func (r *Reconciler) desiredLease(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation,
) (*state.PrimaryLease, state.Condition) {
	after, disabledReason := r.opts.FailoverAfter(ctx)
	consensus := r.opts.Consensus.State()
	switch {
	case after == 0:
		return nil, disabledReason
	case len(consensus.AwaitingUpgrade) > 0:
		return nil, failoverInactive(state.UpgradePendingMessage(consensus.AwaitingUpgrade), "upgrade the sidecars")
	case len(consensus.Members) == 0:
		// Raft is not running on this node, for example because the disk is full. Change nothing.
		return record.Lease, state.Condition{}
	case len(consensus.Members) < MinLeaseMembers && len(consensus.DataNodes()) == 1:
		return nil, failoverInactive("the cluster has no replica", state.AddServersHint)
	case len(consensus.Members) < MinLeaseMembers:
		return nil, failoverInactive(state.TooFewVoters, state.AddArbiterHint)
	case record.Lease == nil && (!obs.Writable() || record.ServerUUID != obs.ServerUUID):
		return nil, state.Condition{}
	}

	lease := state.PrimaryLease{Members: slices.Sorted(slices.Values(consensus.Members))}
	if record.Lease != nil {
		lease = *record.Lease
	}
	lease.FailoverAfter = after
	lease.Members = stepMembership(lease.Members, consensus.Members)
	if len(lease.Arbiters) > 0 || r.allOfThisRelease() {
		lease.Arbiters = r.arbitersAmong(lease.Members)
	}
	degraded := !lease.DegradedSince.IsZero()
	if degraded && (time.Since(lease.DegradedSince.Time) > failoverCooldown || r.allReplicating(r.withoutArbiters(lease.Members))) {
		lease.DegradedSince = state.Stamp{}
	}

	if !obs.Writable() {
		return &lease, state.Condition{}
	}

	lease.Exceptions = r.exceptionsToRecord(lease.Exceptions)
	readRecently := record.Lease != nil && time.Since(r.precheck.settingsReadAt) < settingsInterval
	if readRecently && obs.SemiSync.On == (lease.SemiSync != nil) {
		return &lease, state.Condition{}
	}
	if r.allOfThisRelease() {
		lease.UnmanagedReplicas = r.opts.View().UnmanagedReplicas(obs)
	}
	return r.withCurrentSettings(ctx, record, lease)
}

// withCurrentSettings returns lease with the primary's current scheduled events and semi-sync settings. The lease
// carries them because a successor cannot read them from a failed primary. It returns no lease, and the reason, if
// there are too many events, or if the settings cannot be read and no lease is recorded yet.
func (r *Reconciler) withCurrentSettings(
	ctx context.Context, record *state.PrimaryRecord, lease state.PrimaryLease,
) (*state.PrimaryLease, state.Condition) {
	settings, err := r.opts.Server.InheritedSettings(ctx)
	r.precheck.settingsReadAt = time.Now()

	switch {
	case len(settings.Events) > promotion.MaxEvents:
		return nil, failoverInactive(fmt.Sprintf("resilver moves at most %d scheduled events", promotion.MaxEvents),
			"set `policy.failover: never` and use another failover tool")
	case err != nil && record.Lease == nil:
		blocker := failoverInactive("its scheduled events and semi-sync settings cannot be read",
			"run `resilver doctor` on "+r.opts.Node+" to list the missing privileges")
		blocker.Quoted = state.WholeLine(err.Error())
		return nil, blocker
	case err == nil && !r.opts.LeaseHolder.Fenced() && !r.opts.LeaseHolder.Drained():
		// Fencing and the preparation for a shutdown turn semi-sync off, which must not be recorded.
		lease.Events = settings.Events
		if record.SemiSync == nil {
			lease.SemiSync = settings.SemiSync
		}
		lease.Scheduler = settings.Scheduler && len(settings.Events) > 0 && (lease.Scheduler || r.allOfThisRelease())
		if settings.Scheduler || len(settings.Events) == 0 {
			r.schedulerFailure.Store(nil)
		}
	}
	return &lease, state.Condition{}
}

// allOfThisRelease is checked before a newer field of the primary record is set. An older Raft leader would drop the
// field, and the primary would propose it endlessly.
func (r *Reconciler) allOfThisRelease() bool { return r.opts.View().AllOfThisRelease() }

// stepMembership changes a member list by one step towards a target list: it removes or adds one member, and returns
// the result. Changing one member at a time makes any old quorum overlap any new one.
func stepMembership(current, target []string) []string {
	if i := slices.IndexFunc(current, func(name string) bool { return !slices.Contains(target, name) }); i >= 0 {
		return slices.Delete(slices.Clone(current), i, i+1)
	}
	if i := slices.IndexFunc(target, func(name string) bool { return !slices.Contains(current, name) }); i >= 0 {
		return slices.Sorted(slices.Values(append(slices.Clone(current), target[i])))
	}
	return current
}

// allReplicating reports whether all the given nodes, except this one, have reported by gossip that their replication
// works. Reports from before the last switchover or failover do not count.
func (r *Reconciler) allReplicating(members []string) bool {
	view := r.opts.View()
	record := r.record()
	return !slices.ContainsFunc(members, func(name string) bool {
		n := view.Nodes[name]
		replicating := n.Alive && n.Reachable && n.Channels > 0 && n.ReportedState().Replicates()
		reportIsCurrent := record.RoleChange == nil || n.Epoch > record.RoleChange.StartEpoch
		return name != r.opts.Node && (!replicating || !reportIsCurrent)
	})
}

// armLease configures mysqld to start read-only, and starts enforcing the primary lease: mysqld is fenced if the lease
// is not renewed. The sidecar enforces it, and so does a standby process in case the sidecar fails. If this node cannot
// enforce a lease, blocker says why. An error is returned only if there is no quorum.
func (r *Reconciler) armLease(
	ctx context.Context, record *state.PrimaryRecord, lease *state.PrimaryLease, obs *state.Observation,
) (blocker state.Condition, err error) {
	if !r.opts.LeaseHolder.StandbyRunning() {
		return failoverInactive("no fence process is running to set it read-only if its sidecar fails", state.StartFenceHint(r.opts.Node)), nil
	}
	if blocker := r.runPrecheck(ctx, obs); blocker.ID != "" {
		return blocker, nil
	}

	active := r.opts.LeaseHolder.ActiveLease()
	view := r.opts.View()
	addresses := r.opts.Addresses()
	config := fence.LeaseConfig{Node: r.opts.Node, Epoch: record.Epoch, TTL: lease.TTL(), Process: r.precheck.process}
	if record.Lease != nil {
		config.TTL = min(config.TTL, record.Lease.TTL())
	}
	for _, name := range lease.Members {
		node := view.Nodes[name]
		known := active.Member(name)
		config.Members = append(config.Members, fence.Member{
			Name:        name,
			SidecarAddr: cmp.Or(addresses[name], known.SidecarAddr),
			MySQLAddr:   cmp.Or(node.SQLAddress, known.MySQLAddr),
			ServerUUID:  cmp.Or(node.ServerUUID, known.ServerUUID),
			Arbiter:     r.isArbiter(name),
		})
	}

	err = r.opts.ServiceManager.HoldForRole()
	startsReadOnly := err == nil
	if startsReadOnly {
		if record.Lease == nil {
			r.saveUnrecordedLease(lease)
		}
		err = r.opts.LeaseHolder.Arm(ctx, config)
	}
	if err == nil || errors.Is(err, model.ErrNoQuorum) {
		return state.Condition{}, err
	}

	// The start option or the lease could not be written to disk. The lease that is already being enforced suffices if
	// it has the same process, TTL and members.
	if active != nil && startsReadOnly {
		sameMembers := slices.EqualFunc(active.Members, config.Members, func(a, b fence.Member) bool { return a.Name == b.Name })
		if active.Process == config.Process && active.TTL == config.TTL && sameMembers {
			return state.Condition{}, nil
		}
	}

	c := failoverInactive("its sidecar cannot write to state_dir", "check the disk of state_dir on "+r.opts.Node+", and free space on it")
	c.Quoted = state.WholeLine(err.Error())
	return c, nil
}

// runPrecheck checks whether this primary could be fenced, which the primary lease requires. The mysqld process must be
// known, so that it can be killed, and mysqld must be set to restart read-only. It returns the zero Condition if both
// are true, and otherwise the obstacle. The result is cached in r.precheck.
func (r *Reconciler) runPrecheck(ctx context.Context, obs *state.Observation) state.Condition {
	check := &r.precheck
	r.resetPersistedWritable(ctx, obs)
	if r.precheckIsCurrent(obs) {
		r.recheckNextStart(ctx, obs)
		return check.blocker
	}

	process, err := r.opts.ServiceManager.Process(ctx, *obs)
	if armed := r.opts.LeaseHolder.ActiveLease(); armed != nil {
		// A lease is already being enforced (armed). The mysqld process that it names has passed this check before.
		sameProcess := armed.Process == process
		if err != nil {
			sameProcess = !r.opts.LeaseHolder.ProcessExited(armed.Process)
		}
		if sameProcess {
			*check = leasePrecheck{run: obs.Run(), process: armed.Process}
			return state.Condition{}
		}
	}

	startsReadOnly := false
	if err == nil {
		startsReadOnly, err = r.opts.ServiceManager.CanStartReadOnly(ctx, *obs)
	}

	*check = leasePrecheck{run: obs.Run(), checkedAt: time.Now(), process: process}
	switch {
	case err != nil:
		check.blocker = failoverInactive("the mysqld process or its start options cannot be determined", "run `resilver doctor` on "+r.opts.Node)
		check.blocker.Quoted = state.WholeLine(err.Error())
		check.checkedAt = time.Time{} // do not cache this: mysqld may have just died
	case !startsReadOnly:
		check.blocker = writableStartBlocker()
	}
	return check.blocker
}

// precheckIsCurrent reports whether r.precheck, the cached check that this primary could be fenced, still applies to
// the observed mysqld. A success lasts as long as that mysqld process runs. A failure lasts for precheckInterval.
func (r *Reconciler) precheckIsCurrent(obs *state.Observation) bool {
	if !r.precheck.run.Same(obs.Run()) {
		return false
	}
	if r.precheck.blocker.ID != "" {
		return time.Since(r.precheck.checkedAt) < precheckInterval
	}
	return !r.opts.LeaseHolder.ProcessExited(r.precheck.process)
}

// writableStartBlocker returns the condition of a primary that gets no lease, and so no automatic failover, because its
// mysqld would start writable.
func writableStartBlocker() state.Condition {
	return failoverInactive("mysqld would start writable after a failover, which risks split brain", startReadOnlyHint)
}

// resetPersistedWritable undoes SET PERSIST read_only=OFF on a MySQL primary that holds the primary lease. After a
// failover that server would otherwise start writable beside the new primary. If the setting is persisted just before
// mysqld stops, this function misses it. The check that resilver runs before mysqld starts catches that case.
func (r *Reconciler) resetPersistedWritable(ctx context.Context, obs *state.Observation) {
	if obs.Flavor != "mysql" || r.opts.LeaseHolder.ActiveLease() == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
	defer cancel()
	reset, err := r.opts.Server.ResetPersistedWritable(ctx)
	if len(reset) > 0 {
		r.opts.Logger.Warn("ran RESET PERSIST: with automatic failover the primary must start read-only",
			"variables", reset)
	}
	if err != nil { // recheckNextStart gives up the lease if such a setting stays
		r.opts.Logger.Debug("cannot reset a persisted read_only=OFF", "error", err)
	}
}

// recheckNextStart checks, at most once per precheckInterval, whether the option files were changed so that mysqld
// would start writable. If so, it sets r.precheck.blocker, which makes the primary give up its lease. An error in the
// check is ignored. A read-only server is skipped, so that the check never adds to write downtime.
func (r *Reconciler) recheckNextStart(ctx context.Context, obs *state.Observation) {
	check := &r.precheck
	if check.blocker.ID != "" || !obs.Writable() || time.Since(check.checkedAt) < precheckInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	readOnly, err := r.opts.ServiceManager.CanStartReadOnly(ctx, *obs)
	check.checkedAt = time.Now()
	if err == nil && !readOnly {
		check.blocker = writableStartBlocker()
	}
}

// quorumRemoved reports whether the primary lease can never be renewed, because an operator has removed at least half
// of leaseMembers from the cluster. It returns false if clusterMembers is empty, which means that the membership is
// unknown.
func quorumRemoved(leaseMembers, clusterMembers []string) bool {
	left := slices.DeleteFunc(slices.Clone(leaseMembers), func(name string) bool { return !slices.Contains(clusterMembers, name) })
	return len(clusterMembers) > 0 && len(left) <= len(leaseMembers)/2
}

// armBeforeWritable starts enforcing the recorded primary lease, so that the server is fenced if the lease expires.
// That must happen before the server is made writable. If this node cannot enforce the lease, it removes the lease from
// the primary record, and the server runs without automatic failover. The exception is a mysqld that is not responding:
// the lease then stays, and an error is returned. The caller continues with the returned record.
func (r *Reconciler) armBeforeWritable(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation,
) (*state.PrimaryRecord, error) {
	if record.CurrentLease() == nil {
		return record, nil
	}
	if !quorumRemoved(record.Lease.Members, r.opts.Consensus.State().Members) {
		if blocker, err := r.armLease(ctx, record, record.Lease, obs); blocker.ID == "" {
			return record, err
		}
	}
	if current := r.opts.Server.Observe(ctx); !current.Reachable {
		// Keep the lease, so that this node is failed over.
		return record, errors.New("mysqld is not responding: " + current.Err)
	}
	if err := r.recordLease(ctx, record, nil); err != nil {
		return record, err
	}
	if current := r.record(); current.Node == record.Node && current.Stage() == record.Stage() && current.Lease == nil {
		return current, nil
	}
	return record, model.ErrStateChanged
}
