// Package role keeps a node's server in the role that the group's record gives it: it opens the
// primary, makes a switch or a failover, has replicas follow at once, and runs the node's own program.
//
// A sidecar changes its own server alone, and does what the record and one look ask for, whoever
// prompts it and whatever it did before: so a switch goes on after a crash by the code that makes
// it. Nobody is promoted here but by an operator's order, or in the place of a dead primary that has held
// the lease of package healing/topology/fence.
//
// Where to look:
//   - reconciler.go: what is due, and following; writable.go: opening.
//   - candidates.go: what package healing/topology/promotion, which chooses the next primary, is told of the nodes.
//   - switchover_plan.go: the guards of a switch; switchover.go: its steps at the old primary.
//   - lease.go: the terms on which a primary is failed over.
//   - failover_plan.go: the guards of a failover; failover.go: its steps, at any replica.
//   - repoint.go: how replicas move to the next primary; readiness.go: whether a failover would succeed.
//   - restart.go: the check of a restarted primary; stale.go: replicas that stopped receiving long ago.
//   - hook.go: node.on_role.
package role

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/fence"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// Server is this node's; see replica.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	PrimarySettings(ctx context.Context) (model.PrimarySettings, error)
	ErrantGTIDs(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
	PromotionLock(ctx context.Context) (model.Lock, error)
	SkippedPosition(ctx context.Context) (model.SkippedPosition, error)
	Position(ctx context.Context) (string, error)
	WaitForPosition(ctx context.Context, position string, within time.Duration) error

	Demote(ctx context.Context) (model.DemotedPrimary, error)
	SetWritable(ctx context.Context, semiSync map[string]string, may func() error) error
	SetEventsEnabled(ctx context.Context, events []state.Event, run bool) error
	StartScheduler(ctx context.Context) error
	EnableSemiSyncReplica(ctx context.Context) (anew bool, err error)

	StopReceiver(ctx context.Context) error
	StopReplica(ctx context.Context) error
	ResetSource(ctx context.Context) error
	ResetPersistedWritable(ctx context.Context) ([]string, error)
	Reconnect(ctx context.Context) error
	StartApplier(ctx context.Context) error
}

// ServiceManager starts that server; see mysqld.Instance.
type ServiceManager interface {
	CanStartReadOnly(ctx context.Context, obs state.Observation) (bool, error)
	EnableReadOnlyStart() error
	ReadOnlyStartEnabled() bool
	DisableReadOnlyStart() error
	MayHaveLostRows(started time.Time) bool
	Process(ctx context.Context, obs state.Observation) (proc.Identity, error)
}

// Repointer gives it another source; see threads.Curer.
type Repointer interface {
	PrepareRepoint(ctx context.Context, next string) error
	Repoint(ctx context.Context, primary string, how model.RepointOptions) error
}

// Consensus keeps the record; see lease.Node.
type Consensus interface {
	Primary() *state.PrimaryRecord
	State() model.LeaseState
	ReadBarrier(ctx context.Context) error
	UpdatePrimary(ctx context.Context, was uint64, next state.PrimaryRecord) error
	YieldLeadership(ctx context.Context) error
}

// Peers are the other sidecars; see peer.Client.
type Peers interface {
	State(ctx context.Context, node string) (model.PeerState, error)
	Peer(node string) model.Peer
}

// Options are what a Keeper needs. All but Failpoint are required.
type Options struct {
	Node           string
	Priority       int // node.priority
	Server         Server
	ServiceManager ServiceManager
	Repointer      Repointer
	Consensus      Consensus
	Peers          Peers
	View           func() state.View
	// Self is this node's answer to Peers.State.
	Self func(ctx context.Context) model.PeerState
	// AutoSetWritable is policy.open_primary; MaxLag is how far the next primary may be behind.
	AutoSetWritable func() bool
	MaxLag          func() time.Duration
	// LeaseHolder keeps this node's lease as the primary, and LeaseVoter has heard of another's. FailoverAfter is
	// policy.failover_after, or 0 and, where policy.failover is auto all the same, why.
	LeaseHolder   *fence.LeaseHolder
	LeaseVoter    *fence.LeaseVoter
	FailoverAfter func(context.Context) (after time.Duration, unless state.Condition)
	// AutoFailoverDisabled says at once that policy.failover or policy.mode keeps this node from beginning a failover.
	AutoFailoverDisabled func() bool
	// CrashUnverified is state.CrashUnverified if the observed server has crashed and may lack rows.
	CrashUnverified func(context.Context, state.Observation) (state.Condition, error)
	// OutOfService says that a rebuild has the server in hand: a failover does not wait for that, as a switch does.
	OutOfService func() bool
	// Addresses are those of the sidecars that are alive.
	Addresses func() map[string]string
	// TriggerProbe has the loop look now, and OnConfirmed tells it that the record holds for the mysqld that
	// was started then.
	TriggerProbe func()
	OnConfirmed  func(started time.Time)
	// InitialState is that of an earlier process; SaveState is called with each later one.
	InitialState PersistentState
	SaveState    func(PersistentState)
	Failpoint    func(point string)
	Logger       *slog.Logger
}

// PersistentState is what a server does not tell after its next start.
type PersistentState struct {
	// WasWritable says that it was last seen open as the primary, HadSource that it had a source left then,
	// and Async that semi-sync was off.
	WasWritable bool `json:"open,omitempty"`
	HadSource   bool `json:"sourced,omitempty"`
	Async       bool `json:"async,omitempty"`
	// ManualReadOnly says that somebody has closed it as the primary: a restart does not end that.
	ManualReadOnly bool `json:"held,omitempty"`
	// WritableRestoredFor is the start of mysqld after which this sidecar has opened it, until it is closed.
	WritableRestoredFor state.Stamp `json:"reopened,omitzero"`
	// Promoting says that it is opened in a switch that has not ended: an operator may name another meanwhile.
	Promoting bool `json:"opens,omitempty"`
	// RepointedEpoch is the last switch in which it had its part as a replica: a chain that is made
	// afterwards is somebody's plan.
	RepointedEpoch uint64 `json:"followed,omitempty"`
	// ReceiverStopped says that a switch has taken its receiver in hand, and ApplierWasRunning that no operator had stopped its applier. EventsDisabledEpoch
	// is the last failover after which its events were disabled.
	ApplierWasRunning   bool   `json:"applied,omitempty"`
	ReceiverStopped     bool   `json:"stopped,omitempty"`
	EventsDisabledEpoch uint64 `json:"retired,omitempty"`
	// ReleasedLease is a lease that was given up, until the server is seen open: it is opened as under that.
	ReleasedLease *state.WriteLease `json:"leased,omitempty"`
	// HandoverEpoch is the epoch of the record on which this node, as a restarted primary, last proposed a successor.
	HandoverEpoch uint64 `json:"hands_over,omitempty"`
	// Diverged is watchdog.Candidacy.Diverged.
	Diverged bool `json:"diverged,omitempty"`
	// SemiSyncConfiguredFor is the start of mysqld since which it does as the last switch wants.
	SemiSyncConfiguredFor state.Stamp `json:"acknowledges,omitzero"`
}

// StateFile is where a note is kept in state_dir.
const StateFile = "role.json"

// StateFromLastSeen is the note of a server that an earlier release has seen last so.
func StateFromLastSeen(last state.Observation, role state.Role) PersistentState {
	open := last.Writable() && (len(last.Sources) == 0 || role == state.RolePrimary)
	return PersistentState{WasWritable: open, HadSource: open && len(last.Sources) > 0, ManualReadOnly: last.Reachable && !open && role == state.RolePrimary}
}

// Reconciler is this node's watchdog.Party.
type Reconciler struct {
	opts          Options
	observations  chan state.Observation // has room for one
	actionLock    chan struct{}          // has room for one: who changes the server, the record or the note
	saved         PersistentState
	lastActionAt  time.Time                       // a look from before says nothing any more
	savedSnapshot atomic.Pointer[PersistentState] // for who has no turn
	busy          atomic.Bool
	waitingFor    atomic.Pointer[state.Condition]

	lastWritableObs state.Observation // the last one in which the server took writes
	restartTimer    restartTimer
	history         primaryHistory

	precheck          leasePrecheck
	noLeaseReason     atomic.Pointer[state.Condition] // why this primary would not be failed over
	inquiry           chan struct{}                   // has room for one: who makes a failover here
	failoverCondition atomic.Pointer[state.Condition] // why a dead one is not
	schedulerFailure  atomic.Pointer[state.Condition] // this primary's event scheduler could not be started
}

// New makes a Keeper that does nothing by itself until it runs.
func New(o Options) *Reconciler {
	if o.Failpoint == nil {
		o.Failpoint = func(string) {}
	}
	k := &Reconciler{opts: o, saved: o.InitialState, observations: make(chan state.Observation, 1), actionLock: make(chan struct{}, 1), inquiry: make(chan struct{}, 1)}
	k.savedSnapshot.Store(&o.InitialState)
	return k
}

// WritableRestoredFor is that of its Note.
func (k *Reconciler) WritableRestoredFor() time.Time {
	return k.savedSnapshot.Load().WritableRestoredFor.Time
}

// Notify takes a look of the loop's, and does not wait. None is given during a rebuild.
func (k *Reconciler) Notify(obs state.Observation) {
	select {
	case k.observations <- obs:
	default:
	}
}

// Busy says that the server is being changed, so that a look at it says nothing.
func (k *Reconciler) Busy() bool { return k.busy.Load() }

// markBusy begins that; its end may be called twice.
func (k *Reconciler) markBusy() (end func()) {
	k.busy.Store(true)
	return sync.OnceFunc(func() { k.busy.Store(false); k.waitingFor.Store(nil); k.opts.TriggerProbe() })
}

// Conditions are what this node waits for.
func (k *Reconciler) Conditions() (out []state.Condition) {
	for _, c := range []*state.Condition{k.waitingFor.Load(), k.noLeaseReason.Load(), k.failoverCondition.Load(), k.schedulerFailure.Load()} {
		if c != nil {
			out = append(out, *c)
		}
	}
	return out
}

const (
	// quorumTimeout bounds a question to the group, and reconcileTimeout all that is due at one look.
	quorumTimeout    = 5 * time.Second
	reconcileTimeout = time.Minute
	// What has failed is tried again at the next look, and from the third time on after failureBackoff; sooner
	// where a failover may be waiting for it.
	failureBackoff = 10 * time.Second
)

// Run does what is due, until ctx ends.
func (k *Reconciler) Run(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { k.monitorPrimary(ctx) })
	for said, failures := "", 0; ; {
		var obs state.Observation
		select {
		case <-ctx.Done():
			return nil
		case obs = <-k.observations:
		}
		err := k.withActionLock(ctx, func(ctx context.Context) error { return k.handleObservation(ctx, obs) })
		switch {
		case err == nil:
			said, failures = "", 0
			continue
		case ctx.Err() == nil && quote.News(&said, err.Error()):
			k.opts.Logger.Warn("the role change is not complete yet", "error", err)
		}
		_, held := errors.AsType[keepReadOnlyError](err)
		if held || errors.Is(err, model.ErrNoQuorum) || errors.Is(err, errSplitBrain) { // for which writers wait
			continue
		}
		pause := failureBackoff
		if k.record().CurrentLease() != nil {
			pause = time.Second
		}
		if failures++; failures >= 3 && retry.Wait(ctx, pause) != nil {
			return nil
		}
	}
}

// withActionLock does something once nothing else is being done.
func (k *Reconciler) withActionLock(ctx context.Context, do func(context.Context) error) error {
	select {
	case k.actionLock <- struct{}{}:
		defer func() { <-k.actionLock }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return do(ctx)
}

// handleObservation goes on with a look of the loop's, which tells whether asking the group pays.
func (k *Reconciler) handleObservation(ctx context.Context, obs state.Observation) error {
	if obs.At.Before(k.lastActionAt) {
		return nil
	}
	if obs.Writable() {
		k.lastWritableObs = obs
	}
	k.updateSavedState(k.record(), &obs)
	k.noteDivergence(ctx, &obs)
	unleased := k.reconcileLease(ctx, &obs)
	record := k.record()
	if t := k.nextTask(record, &obs); t == taskNone {
		k.waitingFor.Store(nil)
		return unleased
	} else if k.waitingFor.Load() == nil {
		k.reportWaiting(t, record, false, nil)
	}
	_, err := k.reconcile(ctx, false)
	return err
}

func (k *Reconciler) record() *state.PrimaryRecord { return k.opts.Consensus.Primary() }

func (k *Reconciler) save(n PersistentState) {
	if n != k.saved {
		k.saved = n
		k.savedSnapshot.Store(&n)
		k.opts.SaveState(n)
	}
}

// updateSavedState notes what a look shows.
func (k *Reconciler) updateSavedState(r *state.PrimaryRecord, obs *state.Observation) {
	n := k.saved
	switch {
	case !obs.Reachable, r.ChangeInProgress():
		return
	case r != nil && r.Node != k.opts.Node, r == nil && len(obs.Sources) > 0:
		n.WasWritable, n.HadSource, n.ManualReadOnly, n.ReleasedLease = false, false, false, nil
	case obs.Writable():
		if (!n.WasWritable || n.ReleasedLease != nil) && r != nil {
			k.startAsConfigured()
		}
		n.ReleasedLease = nil
		n.WasWritable, n.HadSource, n.Async, n.ManualReadOnly = true, len(obs.Sources) > 0, !obs.SemiSync.On, false
	case k.manuallyReadOnly(obs):
		n.WasWritable, n.ManualReadOnly = false, true
	}
	if obs.MadeReadOnly {
		n.WritableRestoredFor = state.Stamp{}
	}
	n.Promoting = n.Promoting && obs.Writable() && r != nil && r.Node != k.opts.Node
	n.ReceiverStopped = n.ReceiverStopped && obs.Source() != nil
	if src := obs.Source(); r.Stage() != "" && src != nil && src.UUID != "" && src.UUID != r.RoleChange.FromServer {
		n.RepointedEpoch = r.RoleChange.StartEpoch
	}
	k.save(n)
}

// manuallyReadOnly says that somebody has closed the server on purpose.
func (k *Reconciler) manuallyReadOnly(obs *state.Observation) bool {
	leased := k.opts.LeaseHolder.ActiveLease() != nil || k.saved.ReleasedLease != nil
	return obs.MadeReadOnly && !(leased && k.opts.LeaseHolder.Fenced())
}

func (k *Reconciler) startAsConfigured() {
	if k.opts.LeaseHolder.ActiveLease() != nil {
		return
	}
	if err := k.opts.ServiceManager.DisableReadOnlyStart(); err != nil {
		k.opts.Logger.Warn("cannot remove the temporary read-only start option of mysqld", "error", err)
	}
}

// task is what a node has to do for its role.
type task int

const (
	taskNone            task = iota
	taskAbort                // a switch that nobody makes any more
	taskPromote              // as a switch has left it to this node
	taskRestoreWritable      // a primary that was started closed
	taskUndoPromotion        // one that was opened in a switch, though an operator has named another
	taskRepoint              // the primary that a switch has made
	taskRestoreSemiSync      // as before mysqld was started
	taskFence                // a primary that is being failed over, or was replaced under its lease
	taskStopReceiver         // from a primary that is being failed over
	taskDisableEvents        // the events of one that was
)

// nextTask is what the record asks of a server that was seen so.
func (k *Reconciler) nextTask(r *state.PrimaryRecord, obs *state.Observation) task {
	named, ending := r != nil && r.Node == k.opts.Node, r.Stage() == state.StageLeaseExpiring
	startedClosed := !obs.Writable() && !k.manuallyReadOnly(obs) && !k.saved.ManualReadOnly && (len(obs.Sources) == 0 || k.saved.HadSource)
	switch {
	case named && (r.Stage() == state.StageDemoting || ending && obs.Reachable && r.Server == obs.ServerUUID):
		return taskAbort
	case r != nil && (ending || !named) && k.opts.LeaseHolder.ActiveLease() != nil && k.opts.LeaseHolder.MayBeWritable():
		return taskFence
	case !obs.Reachable, k.opts.OutOfService():
		return taskNone
	case ending && !named && receivesFrom(r.Server, obs) && !(k.saved.ReceiverStopped && mustKeepReceiving(obs)):
		return taskStopReceiver
	case ending:
		return taskNone
	case named && r.Stage() == state.StagePromoting:
		return taskPromote
	case r != nil && !named && k.saved.Promoting && obs.Writable():
		return taskUndoPromotion
	case named && startedClosed && r.Server == obs.ServerUUID && (r.PromotedByResilver() || r.Lease != nil || k.saved.ReleasedLease != nil || k.opts.AutoSetWritable()),
		r == nil && startedClosed && k.saved.WasWritable && k.opts.AutoSetWritable():
		return taskRestoreWritable
	case named, r == nil, r.Stage() == state.StageDemoting:
		return taskNone
	case k.saved.ReceiverStopped:
		return taskRepoint
	case !r.PromotedByResilver(), obs.Writable():
		return taskNone
	case r.LastFailover() != nil && r.RoleChange.From == k.opts.Node && k.saved.EventsDisabledEpoch != r.RoleChange.StartEpoch:
		return taskDisableEvents
	case len(obs.Sources) == 0 && !obs.MadeReadOnly && k.opts.ServiceManager.MayHaveLostRows(obs.StartedAt): // the loop finds out whether it has crashed
		return taskNone
	case r.RoleChange.AbortReason == "" && k.saved.RepointedEpoch != r.RoleChange.StartEpoch && needsRepoint(r.RoleChange, obs):
		return taskRepoint
	case slices.Contains(r.RoleChange.SemiSyncReplicas, k.opts.Node) && obs.Source() != nil && !state.SameStart(k.saved.SemiSyncConfiguredFor.Time, obs.StartedAt):
		return taskRestoreSemiSync
	}
	return taskNone
}

// reportWaiting tells what keeps a task from being done.
func (k *Reconciler) reportWaiting(t task, r *state.PrimaryRecord, open bool, err error) {
	var c state.Condition
	rival, kept := errors.AsType[splitBrainError](err)
	hold, held := errors.AsType[keepReadOnlyError](err)
	switch {
	case held:
		c, err = hold.Condition, nil
	case kept:
		c, err = state.Condition{ID: state.KeptReadOnly, Node: string(rival)}, nil
	case t == taskRestoreWritable && k.opts.LeaseHolder.Fenced():
		c.ID = state.Fenced
	case t == taskRestoreWritable:
		c.ID = state.AwaitingQuorum
	case t == taskStopReceiver:
		c = r.RoleChange.Condition()
	case t == taskAbort, t == taskPromote:
		if c = r.RoleChange.Condition(); open && err != nil && !errors.Is(err, model.ErrNoQuorum) {
			c.Object = k.opts.Node
		}
	default: // the loop names a replica that is left behind
		k.waitingFor.Store(nil)
		return
	}
	if err != nil {
		c.Quoted = state.OneLine(err.Error())
	}
	k.waitingFor.Store(&c)
}

// Reconcile implements watchdog.Party.
func (k *Reconciler) Reconcile(ctx context.Context) (opened time.Duration, err error) {
	asked := time.Now()
	err = k.withActionLock(ctx, func(ctx context.Context) error {
		at, err := k.reconcile(context.WithoutCancel(ctx), true)
		if !at.IsZero() {
			opened = max(1, at.Sub(asked))
		}
		return err
	})
	return opened, err
}

// reconcile does what is due by a majority's word and a look of this moment, and says when that has opened
// the server. prompted says that the old primary has just asked all nodes.
func (k *Reconciler) reconcile(ctx context.Context, prompted bool) (opened time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, reconcileTimeout)
	defer cancel()
	defer func() { k.lastActionAt = time.Now() }()
	unconfirmed := k.confirmRecord(ctx)
	r, obs := k.record(), k.opts.Server.Observe(ctx)
	t := k.nextTask(r, &obs)
	if unconfirmed == nil && (t == taskPromote || t == taskRestoreWritable) {
		r, unconfirmed = k.armBeforeWritable(ctx, r, &obs)
	}
	switch {
	case t == taskNone:
	case t == taskFence: // for which nobody has to be asked
		k.opts.LeaseHolder.Fence(ctx, "another node is being promoted")
	case unconfirmed != nil && r != nil: // without a record nobody can have taken its place
		err = unconfirmed
	case t == taskAbort:
		why := "it was interrupted: the sidecar of " + k.opts.Node + " restarted or lost quorum"
		if r.LastFailover() != nil {
			why = k.opts.Node + " is back"
		}
		if err = k.abortRoleChange(ctx, r, why); err == nil {
			return k.reconcile(ctx, prompted)
		}
	case t == taskPromote:
		opened, err = k.promote(ctx, r, &obs, prompted)
	case t == taskRestoreWritable:
		err = k.checkSplitBrain(ctx)
		if err == nil {
			err = k.checkRestart(ctx, r, &obs)
		}
		if err == nil {
			err = k.restoreWritable(ctx, r, &obs)
		}
	case t == taskUndoPromotion:
		err = k.undoPromotion(ctx)
	case t == taskRepoint:
		defer k.markBusy()()
		err = k.repointOrRelease(ctx, r, &obs)
	case t == taskRestoreSemiSync:
		err = k.restoreSemiSyncReplica(ctx, &obs)
	case t == taskStopReceiver:
		err = k.stopReceiving(ctx, &obs)
	case t == taskDisableEvents:
		if err = k.disableOldEvents(ctx, r, &obs); err == nil {
			return k.reconcile(ctx, prompted)
		}
	}
	if err == nil {
		t = taskNone
	}
	k.reportWaiting(t, r, obs.Writable() || !opened.IsZero(), err)
	return opened, err
}

func (k *Reconciler) confirmRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return k.opts.Consensus.ReadBarrier(ctx)
}

// proposeStage has the group record the next stage of r's switch, for a node's server, which takes the lease over.
func (k *Reconciler) proposeStage(ctx context.Context, r *state.PrimaryRecord, node, server string, s state.RoleChange) error {
	return k.propose(ctx, r, state.PrimaryRecord{Node: node, Server: server, RoleChange: &s, Lease: r.Lease})
}

func (k *Reconciler) propose(ctx context.Context, r *state.PrimaryRecord, next state.PrimaryRecord) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return k.opts.Consensus.UpdatePrimary(ctx, r.Epoch, next)
}

// abortRoleChange has the old primary stay. Where the next one was proposed, the group takes one of the two.
func (k *Reconciler) abortRoleChange(ctx context.Context, r *state.PrimaryRecord, why string) error {
	s := *r.RoleChange
	s.Stage, s.AbortReason = state.StagePromoting, state.OneLine(why)
	if err := k.proposeStage(ctx, r, r.Node, r.Server, s); !errors.Is(err, model.ErrStateChanged) || k.record().Epoch == r.Epoch {
		return err
	}
	return nil
}

// restoreSemiSyncReplica gives a replica the side of semi-sync back that a switch has given it, whatever its
// option file says.
func (k *Reconciler) restoreSemiSyncReplica(ctx context.Context, obs *state.Observation) error {
	anew, err := k.opts.Server.EnableSemiSyncReplica(ctx)
	if err == nil && anew && obs.Source().Receiver.Running != state.ThreadStopped {
		defer k.markBusy()()
		err = k.opts.Server.Reconnect(ctx)
	}
	if n := k.saved; err == nil {
		n.SemiSyncConfiguredFor = state.StampOf(obs.StartedAt)
		k.save(n)
	}
	return err
}

// peerResult is a node's.
type peerResult[T any] struct {
	value T
	err   error
}

// askAll asks nodes side by side.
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
