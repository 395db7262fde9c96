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
	o     Options
	seen  chan state.Observation // has room for one
	turn  chan struct{}          // has room for one: who changes the server, the record or the note
	note  PersistentState
	acted time.Time                       // a look from before says nothing any more
	told  atomic.Pointer[PersistentState] // for who has no turn
	holds atomic.Bool
	waits atomic.Pointer[state.Condition]

	writable state.Observation // the last one in which the server took writes
	checked  heldStart
	history  primaryHistory

	examined leasePrecheck
	unleased atomic.Pointer[state.Condition] // why this primary would not be failed over
	inquiry  chan struct{}                   // has room for one: who makes a failover here
	stays    atomic.Pointer[state.Condition] // why a dead one is not
	noEvents atomic.Pointer[state.Condition] // this primary's event scheduler could not be started
}

// New makes a Keeper that does nothing by itself until it runs.
func New(o Options) *Reconciler {
	if o.Failpoint == nil {
		o.Failpoint = func(string) {}
	}
	k := &Reconciler{o: o, note: o.InitialState, seen: make(chan state.Observation, 1), turn: make(chan struct{}, 1), inquiry: make(chan struct{}, 1)}
	k.told.Store(&o.InitialState)
	return k
}

// WritableRestoredFor is that of its Note.
func (k *Reconciler) WritableRestoredFor() time.Time { return k.told.Load().WritableRestoredFor.Time }

// Notify takes a look of the loop's, and does not wait. None is given during a rebuild.
func (k *Reconciler) Notify(obs state.Observation) {
	select {
	case k.seen <- obs:
	default:
	}
}

// Busy says that the server is being changed, so that a look at it says nothing.
func (k *Reconciler) Busy() bool { return k.holds.Load() }

// hold begins that; its end may be called twice.
func (k *Reconciler) hold() (end func()) {
	k.holds.Store(true)
	return sync.OnceFunc(func() { k.holds.Store(false); k.waits.Store(nil); k.o.TriggerProbe() })
}

// Conditions are what this node waits for.
func (k *Reconciler) Conditions() (out []state.Condition) {
	for _, c := range []*state.Condition{k.waits.Load(), k.unleased.Load(), k.stays.Load(), k.noEvents.Load()} {
		if c != nil {
			out = append(out, *c)
		}
	}
	return out
}

const (
	// confirmLimit bounds a question to the group, and partLimit all that is due at one look.
	confirmLimit = 5 * time.Second
	partLimit    = time.Minute
	// What has failed is tried again at the next look, and from the third time on after failedPause; sooner
	// where a failover may be waiting for it.
	failedPause = 10 * time.Second
)

// Run does what is due, until ctx ends.
func (k *Reconciler) Run(ctx context.Context) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { k.watch(ctx) })
	for said, failures := "", 0; ; {
		var obs state.Observation
		select {
		case <-ctx.Done():
			return nil
		case obs = <-k.seen:
		}
		err := k.inTurn(ctx, func(ctx context.Context) error { return k.after(ctx, obs) })
		switch {
		case err == nil:
			said, failures = "", 0
			continue
		case ctx.Err() == nil && quote.News(&said, err.Error()):
			k.o.Logger.Warn("the role change is not complete yet", "error", err)
		}
		_, held := errors.AsType[keepReadOnlyError](err)
		if held || errors.Is(err, model.ErrNoQuorum) || errors.Is(err, errRival) { // for which writers wait
			continue
		}
		pause := failedPause
		if k.record().CurrentLease() != nil {
			pause = time.Second
		}
		if failures++; failures >= 3 && retry.Wait(ctx, pause) != nil {
			return nil
		}
	}
}

// inTurn does something once nothing else is being done.
func (k *Reconciler) inTurn(ctx context.Context, do func(context.Context) error) error {
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return do(ctx)
}

// after goes on with a look of the loop's, which tells whether asking the group pays.
func (k *Reconciler) after(ctx context.Context, obs state.Observation) error {
	if obs.At.Before(k.acted) {
		return nil
	}
	if obs.Writable() {
		k.writable = obs
	}
	k.remember(k.record(), &obs)
	k.noteDivergence(ctx, &obs)
	unleased := k.keepLease(ctx, &obs)
	record := k.record()
	if t := k.due(record, &obs); t == nothing {
		k.waits.Store(nil)
		return unleased
	} else if k.waits.Load() == nil {
		k.wait(t, record, false, nil)
	}
	_, err := k.move(ctx, false)
	return err
}

func (k *Reconciler) record() *state.PrimaryRecord { return k.o.Consensus.Primary() }

func (k *Reconciler) keep(n PersistentState) {
	if n != k.note {
		k.note = n
		k.told.Store(&n)
		k.o.SaveState(n)
	}
}

// remember notes what a look shows.
func (k *Reconciler) remember(r *state.PrimaryRecord, obs *state.Observation) {
	n := k.note
	switch {
	case !obs.Reachable, r.ChangeInProgress():
		return
	case r != nil && r.Node != k.o.Node, r == nil && len(obs.Sources) > 0:
		n.WasWritable, n.HadSource, n.ManualReadOnly, n.ReleasedLease = false, false, false, nil
	case obs.Writable():
		if (!n.WasWritable || n.ReleasedLease != nil) && r != nil {
			k.startAsConfigured()
		}
		n.ReleasedLease = nil
		n.WasWritable, n.HadSource, n.Async, n.ManualReadOnly = true, len(obs.Sources) > 0, !obs.SemiSync.On, false
	case k.shut(obs):
		n.WasWritable, n.ManualReadOnly = false, true
	}
	if obs.MadeReadOnly {
		n.WritableRestoredFor = state.Stamp{}
	}
	n.Promoting = n.Promoting && obs.Writable() && r != nil && r.Node != k.o.Node
	n.ReceiverStopped = n.ReceiverStopped && obs.Source() != nil
	if src := obs.Source(); r.Stage() != "" && src != nil && src.UUID != "" && src.UUID != r.RoleChange.FromServer {
		n.RepointedEpoch = r.RoleChange.StartEpoch
	}
	k.keep(n)
}

// shut says that somebody has closed the server on purpose.
func (k *Reconciler) shut(obs *state.Observation) bool {
	leased := k.o.LeaseHolder.ActiveLease() != nil || k.note.ReleasedLease != nil
	return obs.MadeReadOnly && !(leased && k.o.LeaseHolder.Fenced())
}

func (k *Reconciler) startAsConfigured() {
	if k.o.LeaseHolder.ActiveLease() != nil {
		return
	}
	if err := k.o.ServiceManager.DisableReadOnlyStart(); err != nil {
		k.o.Logger.Warn("cannot remove the temporary read-only start option of mysqld", "error", err)
	}
}

// task is what a node has to do for its role.
type task int

const (
	nothing       task = iota
	giveUp             // a switch that nobody makes any more
	takeOver           // as a switch has left it to this node
	reopen             // a primary that was started closed
	withdraw           // one that was opened in a switch, though an operator has named another
	follow             // the primary that a switch has made
	acknowledge        // as before mysqld was started
	yield              // a primary that is being failed over, or was replaced under its lease
	stopReceiving      // from a primary that is being failed over
	retire             // the events of one that was
)

// due is what the record asks of a server that was seen so.
func (k *Reconciler) due(r *state.PrimaryRecord, obs *state.Observation) task {
	named, ending := r != nil && r.Node == k.o.Node, r.Stage() == state.StageLeaseExpiring
	startedClosed := !obs.Writable() && !k.shut(obs) && !k.note.ManualReadOnly && (len(obs.Sources) == 0 || k.note.HadSource)
	switch {
	case named && (r.Stage() == state.StageDemoting || ending && obs.Reachable && r.Server == obs.ServerUUID):
		return giveUp
	case r != nil && (ending || !named) && k.o.LeaseHolder.ActiveLease() != nil && k.o.LeaseHolder.MayBeWritable():
		return yield
	case !obs.Reachable, k.o.OutOfService():
		return nothing
	case ending && !named && receivesFrom(r.Server, obs) && !(k.note.ReceiverStopped && mustKeepReceiving(obs)):
		return stopReceiving
	case ending:
		return nothing
	case named && r.Stage() == state.StagePromoting:
		return takeOver
	case r != nil && !named && k.note.Promoting && obs.Writable():
		return withdraw
	case named && startedClosed && r.Server == obs.ServerUUID && (r.PromotedByResilver() || r.Lease != nil || k.note.ReleasedLease != nil || k.o.AutoSetWritable()),
		r == nil && startedClosed && k.note.WasWritable && k.o.AutoSetWritable():
		return reopen
	case named, r == nil, r.Stage() == state.StageDemoting:
		return nothing
	case k.note.ReceiverStopped:
		return follow
	case !r.PromotedByResilver(), obs.Writable():
		return nothing
	case r.LastFailover() != nil && r.RoleChange.From == k.o.Node && k.note.EventsDisabledEpoch != r.RoleChange.StartEpoch:
		return retire
	case len(obs.Sources) == 0 && !obs.MadeReadOnly && k.o.ServiceManager.MayHaveLostRows(obs.StartedAt): // the loop finds out whether it has crashed
		return nothing
	case r.RoleChange.AbortReason == "" && k.note.RepointedEpoch != r.RoleChange.StartEpoch && leftBehind(r.RoleChange, obs):
		return follow
	case slices.Contains(r.RoleChange.SemiSyncReplicas, k.o.Node) && obs.Source() != nil && !state.SameStart(k.note.SemiSyncConfiguredFor.Time, obs.StartedAt):
		return acknowledge
	}
	return nothing
}

// wait tells what keeps a task from being done.
func (k *Reconciler) wait(t task, r *state.PrimaryRecord, open bool, err error) {
	var c state.Condition
	rival, kept := errors.AsType[splitBrainError](err)
	hold, held := errors.AsType[keepReadOnlyError](err)
	switch {
	case held:
		c, err = hold.Condition, nil
	case kept:
		c, err = state.Condition{ID: state.KeptReadOnly, Node: string(rival)}, nil
	case t == reopen && k.o.LeaseHolder.Fenced():
		c.ID = state.Fenced
	case t == reopen:
		c.ID = state.AwaitingQuorum
	case t == stopReceiving:
		c = r.RoleChange.Condition()
	case t == giveUp, t == takeOver:
		if c = r.RoleChange.Condition(); open && err != nil && !errors.Is(err, model.ErrNoQuorum) {
			c.Object = k.o.Node
		}
	default: // the loop names a replica that is left behind
		k.waits.Store(nil)
		return
	}
	if err != nil {
		c.Quoted = state.OneLine(err.Error())
	}
	k.waits.Store(&c)
}

// Reconcile implements watchdog.Party.
func (k *Reconciler) Reconcile(ctx context.Context) (opened time.Duration, err error) {
	asked := time.Now()
	err = k.inTurn(ctx, func(ctx context.Context) error {
		at, err := k.move(context.WithoutCancel(ctx), true)
		if !at.IsZero() {
			opened = max(1, at.Sub(asked))
		}
		return err
	})
	return opened, err
}

// move does what is due by a majority's word and a look of this moment, and says when that has opened
// the server. prompted says that the old primary has just asked all nodes.
func (k *Reconciler) move(ctx context.Context, prompted bool) (opened time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, partLimit)
	defer cancel()
	defer func() { k.acted = time.Now() }()
	unconfirmed := k.confirm(ctx)
	r, obs := k.record(), k.o.Server.Observe(ctx)
	t := k.due(r, &obs)
	if unconfirmed == nil && (t == takeOver || t == reopen) {
		r, unconfirmed = k.armFor(ctx, r, &obs)
	}
	switch {
	case t == nothing:
	case t == yield: // for which nobody has to be asked
		k.o.LeaseHolder.Fence(ctx, "another node is being promoted")
	case unconfirmed != nil && r != nil: // without a record nobody can have taken its place
		err = unconfirmed
	case t == giveUp:
		why := "it was interrupted: the sidecar of " + k.o.Node + " restarted or lost quorum"
		if r.LastFailover() != nil {
			why = k.o.Node + " is back"
		}
		if err = k.giveUp(ctx, r, why); err == nil {
			return k.move(ctx, prompted)
		}
	case t == takeOver:
		opened, err = k.takeOver(ctx, r, &obs, prompted)
	case t == reopen:
		err = k.unrivalled(ctx)
		if err == nil {
			err = k.checkRestart(ctx, r, &obs)
		}
		if err == nil {
			err = k.reopen(ctx, r, &obs)
		}
	case t == withdraw:
		err = k.withdraw(ctx)
	case t == follow:
		defer k.hold()()
		err = k.followOrLeave(ctx, r, &obs)
	case t == acknowledge:
		err = k.acknowledge(ctx, &obs)
	case t == stopReceiving:
		err = k.stopReceiving(ctx, &obs)
	case t == retire:
		if err = k.retire(ctx, r, &obs); err == nil {
			return k.move(ctx, prompted)
		}
	}
	if err == nil {
		t = nothing
	}
	k.wait(t, r, obs.Writable() || !opened.IsZero(), err)
	return opened, err
}

func (k *Reconciler) confirm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	return k.o.Consensus.ReadBarrier(ctx)
}

// advance has the group record the next stage of r's switch, for a node's server, which takes the lease over.
func (k *Reconciler) advance(ctx context.Context, r *state.PrimaryRecord, node, server string, s state.RoleChange) error {
	return k.propose(ctx, r, state.PrimaryRecord{Node: node, Server: server, RoleChange: &s, Lease: r.Lease})
}

func (k *Reconciler) propose(ctx context.Context, r *state.PrimaryRecord, next state.PrimaryRecord) error {
	ctx, cancel := context.WithTimeout(ctx, confirmLimit)
	defer cancel()
	return k.o.Consensus.UpdatePrimary(ctx, r.Epoch, next)
}

// giveUp has the old primary stay. Where the next one was proposed, the group takes one of the two.
func (k *Reconciler) giveUp(ctx context.Context, r *state.PrimaryRecord, why string) error {
	s := *r.RoleChange
	s.Stage, s.AbortReason = state.StagePromoting, state.OneLine(why)
	if err := k.advance(ctx, r, r.Node, r.Server, s); !errors.Is(err, model.ErrStateChanged) || k.record().Epoch == r.Epoch {
		return err
	}
	return nil
}

// acknowledge gives a replica the side of semi-sync back that a switch has given it, whatever its
// option file says.
func (k *Reconciler) acknowledge(ctx context.Context, obs *state.Observation) error {
	anew, err := k.o.Server.EnableSemiSyncReplica(ctx)
	if err == nil && anew && obs.Source().Receiver.Running != state.ThreadStopped {
		defer k.hold()()
		err = k.o.Server.Reconnect(ctx)
	}
	if n := k.note; err == nil {
		n.SemiSyncConfiguredFor = state.StampOf(obs.StartedAt)
		k.keep(n)
	}
	return err
}

// peerResult is a node's.
type peerResult[T any] struct {
	is  T
	err error
}

// each asks nodes side by side.
func each[T any](nodes []string, ask func(node string) (T, error)) map[string]peerResult[T] {
	answers := make([]peerResult[T], len(nodes))
	var all sync.WaitGroup
	for i, node := range nodes {
		all.Go(func() { answers[i].is, answers[i].err = ask(node) })
	}
	all.Wait()
	out := map[string]peerResult[T]{}
	for i, node := range nodes {
		out[node] = answers[i]
	}
	return out
}
