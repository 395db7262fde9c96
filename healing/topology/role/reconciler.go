package role

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/semisync"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Reconciler brings the local server into its recorded role, and coordinates role changes. It implements [model.Peer]
// for this node.
type Reconciler struct {
	opts         Options
	observations chan state.Observation // from Notify; capacity 1
	semiSync     *semisync.Controller

	// actionLock is a semaphore, held while changing the local server. It guards the fields of this group.
	actionLock      chan struct{}
	saved           PersistentState   // readers without actionLock use Standing.Saved
	lastActionAt    time.Time         // observations from before this time are out of date
	lastWritableObs state.Observation // the last in which the server was writable; zero once it is a replica
	restartTimer    restartTimer
	precheck        leasePrecheck
	pluginError     error // of the last attempt to load the semi-sync plugins
	pluginsFailedAt time.Time

	busy        atomic.Bool
	history     primaryHistory
	applier     applierWatch
	backlogs    backlogWatch
	plannedStop plannedStop
	logins      atomic.Pointer[map[string]model.LoginOutcome] // from SetLogins; never nil

	// crashUnwatchable is the result of the last attempt to watch this primary for a crash; nil before the first.
	crashUnwatchable atomic.Pointer[error]

	// Conditions reports those of the following that are not nil.
	waitingFor        atomic.Pointer[state.Condition] // why the current task is not done
	noLeaseReason     atomic.Pointer[state.Condition] // why this primary would not be failed over
	failoverCondition atomic.Pointer[state.Condition] // a failover is in progress or blocked
	stepDownBlocked   atomic.Pointer[state.Condition] // this impaired primary cannot be replaced
	schedulerFailure  atomic.Pointer[state.Condition] // this primary's event scheduler could not be started
}

// New returns a Reconciler. Call [Reconciler.Run] to start it.
func New(opts Options) *Reconciler {
	if opts.Failpoint == nil {
		opts.Failpoint = func(string) {}
	}
	if opts.VirtualIP == nil {
		opts.VirtualIP = noVirtualIP{}
	}
	r := &Reconciler{
		opts:         opts,
		saved:        opts.Standing.Saved.Get(),
		observations: make(chan state.Observation, 1),
		actionLock:   make(chan struct{}, 1),
	}
	r.semiSync = r.newSemiSyncController()
	r.SetLogins(nil)
	return r
}

// SetLogins stores the outcome of this node's last attempt to log in to each replica with its replication account. The
// map's keys are the replicas' names. A failover uses the outcomes to rank the replicas. The caller must not change the
// map afterwards.
func (r *Reconciler) SetLogins(logins map[string]model.LoginOutcome) { r.logins.Store(&logins) }

// WritableRestoredFor returns the mysqld that this sidecar made writable after a restart. It is zero
// if there is none, or if the server was set read-only since.
func (r *Reconciler) WritableRestoredFor() state.Run {
	saved := r.opts.Standing.Saved.Get()
	return state.Run{RunID: saved.WritableRestoredRun, ServerStart: saved.WritableRestoredFor}
}

// Notify is the [pass.Observer] that hands a probe of mysqld to Run and to the semi-sync controller, unless a rebuild is
// changing the server. The probe is dropped if an earlier one is still queued. Notify also notes a primary's GTIDs, and
// whether a planned stop of mysqld has ended.
func (r *Reconciler) Notify(result *pass.Result) {
	if result.Rebuild.ChangesServer() {
		return
	}
	obs := result.Local
	r.semiSync.Notify(obs)
	r.plannedStop.endIfOver(&obs)
	if record := result.View.Primary; record != nil && record.Node == r.opts.Node && obs.Reachable {
		r.history.add(record.ServerUUID, &model.LastSeen{Executed: obs.Executed}, obs.At)
	}

	select {
	case r.observations <- obs:
	default:
	}
}

// Busy reports whether the Reconciler is changing the local server's role right now. Probe results must
// be ignored meanwhile.
func (r *Reconciler) Busy() bool { return r.busy.Load() }

// markBusy makes Busy true until done is called. done may be called more than once.
func (r *Reconciler) markBusy() (done func()) {
	r.busy.Store(true)
	return sync.OnceFunc(func() {
		r.busy.Store(false)
		r.waitingFor.Store(nil)
		r.opts.TriggerProbe()
	})
}

// Conditions is the [pass.Check] for this node's role.
func (r *Reconciler) Conditions(s *pass.Snapshot) (out []state.Condition) {
	all := []*state.Condition{
		r.waitingFor.Load(),
		r.restoreCondition(s.View.Primary),
		r.noLeaseReason.Load(),
		r.failoverCondition.Load(),
		r.stepDownBlocked.Load(),
		r.schedulerFailure.Load(),
	}
	for _, c := range all {
		if c != nil {
			out = append(out, *c)
		}
	}
	return out
}

const (
	// quorumTimeout bounds one Raft read or proposal.
	quorumTimeout = 5 * time.Second
	// reconcileTimeout bounds one call of reconcile.
	reconcileTimeout = time.Minute
	// failureBackoff is the pause between retries from the third consecutive failure on.
	failureBackoff = 10 * time.Second
)

// Run keeps the local server in the role that the primary record gives it, by acting on each probe from Notify. In the
// background it watches for a failed primary, which may be this node, and starts a failover. It also runs the semi-sync
// controller. It returns when ctx is cancelled.
func (r *Reconciler) Run(ctx context.Context) error {
	var monitor sync.WaitGroup
	defer monitor.Wait()
	monitor.Go(func() { r.monitorPrimary(ctx) })
	monitor.Go(func() { r.monitorOwnServer(ctx) })
	monitor.Go(func() { r.semiSync.Run(ctx) })

	lastLogged := ""
	failures := 0
	for {
		var obs state.Observation
		select {
		case <-ctx.Done():
			return nil
		case obs = <-r.observations:
		}
		err := r.withActionLock(ctx, func(ctx context.Context) error { return r.handleObservation(ctx, obs) })
		switch {
		case err == nil:
			lastLogged = ""
			failures = 0
			continue
		case ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()):
			r.opts.Logger.Warn("the role change is not complete yet", "error", err)
		}

		_, keptReadOnly := errors.AsType[keepReadOnlyError](err)
		if keptReadOnly || errors.Is(err, model.ErrNoQuorum) || errors.Is(err, errSplitBrain) {
			// Clients are waiting for a writable primary, so retry without a pause.
			continue
		}
		pause := failureBackoff
		if r.record().CurrentLease() != nil {
			pause = time.Second // a failover may be waiting for this node
		}
		failures++
		if failures >= 3 && retry.Wait(ctx, pause) != nil {
			return nil
		}
	}
}

// withActionLock runs do while holding actionLock. It gives up waiting for the lock if ctx is cancelled.
func (r *Reconciler) withActionLock(ctx context.Context, do func(context.Context) error) error {
	select {
	case r.actionLock <- struct{}{}:
		defer func() { <-r.actionLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return do(ctx)
}

// handleObservation acts on one probe of mysqld. It updates the saved state and the primary lease, and then brings the
// server into its recorded role. That last step costs a quorum read, so it runs only if the probe shows something to
// do. A probe is ignored if it is older than resilver's last change to the server, or if the server is being shut down.
func (r *Reconciler) handleObservation(ctx context.Context, obs state.Observation) error {
	aboutToStop := obs.OfflineMode && r.opts.LeaseHolder.Drained()
	if aboutToStop || obs.At.Before(r.lastActionAt) {
		return nil
	}
	if obs.Writable() {
		r.lastWritableObs = obs
	} else if record := r.record(); record != nil && record.Node != r.opts.Node {
		r.lastWritableObs = state.Observation{}
	}

	r.updateSavedState(r.record(), &obs)
	r.noteDivergence(ctx, &obs)
	leaseErr := r.reconcileLease(ctx, &obs)

	record := r.record()
	pending := r.nextTask(record, &obs)
	if pending == taskNone {
		r.waitingFor.Store(nil)
		return leaseErr
	}
	if r.waitingFor.Load() == nil {
		r.reportWaiting(pending, record, false, nil)
	}

	_, err := r.reconcile(ctx, false)
	return err
}

// record returns the local copy of the primary record, or nil if there is none. It may be out of date; see
// confirmRecord.
func (r *Reconciler) record() *state.PrimaryRecord { return r.opts.Consensus.Primary() }

// startAsConfigured withdraws this package's request that mysqld start read-only, so that its option files decide
// again. It does nothing while the primary lease is enforced or resilver manages semi-sync, because both need a
// read-only start.
func (r *Reconciler) startAsConfigured() {
	if r.opts.LeaseHolder.ActiveLease() != nil || r.record().ManagedSemiSync().InUse() {
		return
	}
	if err := r.opts.ServiceManager.ReleaseForRole(); err != nil {
		r.opts.Logger.Warn("cannot remove the temporary read-only start option of mysqld", "error", err)
	}
}

// confirmRecord waits until the local copy of the primary record is up to date with Raft. It fails without a quorum.
func (r *Reconciler) confirmRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return r.opts.Consensus.ReadBarrier(ctx)
}

// proposeStage records the next stage of a role change, in which the recorded primary stays the same.
func (r *Reconciler) proposeStage(ctx context.Context, record *state.PrimaryRecord, change state.RoleChange) error {
	return r.proposePrimary(ctx, record, record.Node, record.ServerUUID, change, record.SemiSync)
}

// proposePrimary writes the next stage of a switchover or failover to the primary record. The new record names the
// given node and serverUUID as the primary. The primary lease is copied from the previous record.
func (r *Reconciler) proposePrimary(
	ctx context.Context, record *state.PrimaryRecord, node, serverUUID string, change state.RoleChange, semiSync *state.ManagedSemiSync,
) error {
	return r.propose(ctx, record, state.PrimaryRecord{
		Node:       node,
		ServerUUID: serverUUID,
		RoleChange: &change,
		Lease:      record.Lease,
		SemiSync:   semiSync,
	})
}

// propose asks Raft to store next as the primary record. The parameter record is the version that it replaces. It
// returns [model.ErrStateChanged] if that version is no longer current.
func (r *Reconciler) propose(ctx context.Context, record *state.PrimaryRecord, next state.PrimaryRecord) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	if next.Node != record.Node {
		next.EarlierRuns = r.opts.View().RunsBefore(time.Now())
	}
	return r.opts.Consensus.UpdatePrimary(ctx, record.Epoch, withManagedSettings(next))
}

// abortRoleChange records that a switchover or failover is aborted, and that the old primary keeps its role. It sets
// the stage to StagePromoting, which has that primary's sidecar make it writable again. If a proposal of a new primary
// is still in flight, Raft accepts only one of the two. Losing to another proposal is not an error.
func (r *Reconciler) abortRoleChange(ctx context.Context, record *state.PrimaryRecord, reason string) error {
	change := *record.RoleChange
	change.Stage = state.StagePromoting
	change.StepDown = nil
	change.AbortReason = state.OneLine(reason)
	err := r.proposeStage(ctx, record, change)
	if errors.Is(err, model.ErrStateChanged) && r.record().Epoch != record.Epoch {
		return nil // another proposal has won
	}
	return err
}

// peerResult is one node's answer, or its error.
type peerResult[T any] struct {
	value T
	err   error
}

// askAll calls ask for all nodes concurrently, and returns the results by node name.
func askAll[T any](nodes []string, ask func(node string) (T, error)) map[string]peerResult[T] {
	answers := make([]peerResult[T], len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() { answers[i].value, answers[i].err = ask(node) })
	}
	all.Wait()
	out := map[string]peerResult[T]{}
	for i, node := range nodes {
		out[node] = answers[i]
	}
	return out
}
