package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

const (
	passInterval = 500 * time.Millisecond
	pollInterval = 10 * time.Millisecond
	// stepTimeout bounds a step other than a job's statement. STOP REPLICA can take a minute.
	stepTimeout = 2 * time.Minute
	// shutdownGrace lets a sidecar that is stopped start a receiver again that it has just stopped.
	shutdownGrace = 2 * time.Second
	// quorumTimeout bounds one Raft read.
	quorumTimeout = 5 * time.Second
	// maxSteps ends a pass whose steps have no effect, because someone undoes them.
	maxSteps = 16
)

// Server is the live mysqld; see mysql.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	SourceConfig(ctx context.Context) (mysql.SourceConfig, error)
	TryLogin(ctx context.Context, source mysql.SourceConfig) error
	InjectEmptyTransactions(ctx context.Context, set string) error

	StopReceiver(ctx context.Context) error
	StopApplier(ctx context.Context) error
	StopReplica(ctx context.Context) error
	IsStoppingThreads(ctx context.Context) (bool, error)
	QuiesceApplier(ctx context.Context, willStop func() error) error
	Reconnect(ctx context.Context) error
	StartApplier(ctx context.Context) error
	StartReplica(ctx context.Context) error
	RestartReplica(ctx context.Context) error
	ApplyUntil(ctx context.Context, channel, position string, stall time.Duration) error
	RefetchRelayLogs(ctx context.Context, channel string, covered func(context.Context) error) error

	Attach(ctx context.Context, source mysql.SourceConfig) error
	ReplicateFrom(ctx context.Context, source mysql.SourceConfig) error
	Repoint(ctx context.Context, source mysql.SourceConfig, o mysql.RepointOptions) error
	ResetSource(ctx context.Context) error
	SetSourcePassword(ctx context.Context, source mysql.SourceConfig) error

	SetSemiSyncReplica(ctx context.Context, on bool) error
	DisableSemiSyncReplica(ctx context.Context) error
}

// Rejoiner is what a change of the source shares with a rebuild; see preflight.Options.
type Rejoiner interface {
	// SourceFor returns the settings with which the observed server replicates from the given node. removed is the
	// result of [Reconciler.RemovedSettings].
	SourceFor(
		ctx context.Context, self state.Observation, source *model.PeerState, view state.View, removed *mysql.SourceConfig,
	) (mysql.SourceConfig, error)
	// WithPassword adds the replication credentials from resilver's configuration.
	WithPassword(source mysql.SourceConfig) mysql.SourceConfig
	// AddHiddenErrant adds the errant GTIDs that a comparison no longer finds, because the primary's sequence numbers
	// have passed them.
	AddHiddenErrant(errant string, primary state.Observation) (string, error)
	// RestoreClientAccess admits clients again if a failed rebuild left the server offline.
	RestoreClientAccess(ctx context.Context) error
}

// Options configures a [Reconciler]. All fields except Failpoint are required.
type Options struct {
	Node   string
	Server Server
	Files  *statedir.Dir

	// Primary returns the local copy of the primary record, or nil.
	Primary func() *state.PrimaryRecord
	// ReadBarrier waits until that copy is up to date. It fails without a quorum.
	ReadBarrier func(context.Context) error
	View        func() state.View
	PeerState   func(ctx context.Context, node string) (model.PeerState, error)
	// LastObservation returns the watchdog's last probe, and TriggerProbe makes it probe now.
	LastObservation func() state.Observation
	TriggerProbe    func()
	Standing        func(*state.Observation) Standing

	Rejoiner Rejoiner

	Failpoint func(point string)
	Logger    *slog.Logger
}

// Reconciler makes the server's replication match [Want].
type Reconciler struct {
	opts Options

	intentFile     *statedir.File[map[Holder]Intent]
	legacyRepoint  *statedir.File[SourceChange]
	legacyPassword *statedir.File[bool] // whether the applier was stopped too
	memory         *statedir.File[Memory]

	// turn is a semaphore, held for a pass. It guards lastStart.
	turn        chan struct{}
	lastStart   startPosition
	runsCommand atomic.Bool // the pass is waiting for a job's statement, which can take long
	busy        atomic.Bool

	mu             sync.Mutex // never held during I/O
	intent         Intent
	active         *Hold
	holdChanges    uint64 // counts the changes of active and of what it keeps
	backoff        backoff
	negotiateUntil time.Time
	prepared       preparedSource
}

// New returns a Reconciler that continues what an earlier sidecar process has begun, once [Reconciler.Run] is called.
func New(opts Options) *Reconciler {
	if opts.Failpoint == nil {
		opts.Failpoint = func(string) {}
	}
	r := &Reconciler{
		opts:           opts,
		turn:           make(chan struct{}, 1),
		backoff:        backoff{failures: map[Step]failure{}},
		intentFile:     statedir.Open[map[Holder]Intent](opts.Files, statedir.ThreadsFile),
		legacyRepoint:  statedir.Open[SourceChange](opts.Files, statedir.LegacyRepointFile),
		legacyPassword: statedir.Open[bool](opts.Files, statedir.LegacyPasswordFile),
		memory:         statedir.Open[Memory](opts.Files, statedir.SourceFile),
	}
	r.intent = r.loadIntent()
	return r
}

// Run makes a pass whenever the watchdog's last probe shows something to do, until ctx is cancelled.
func (r *Reconciler) Run(ctx context.Context) error {
	passCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(shutdownGrace, cancel) })()

	for retry.Wait(ctx, retry.UntilNextTick(passInterval)) == nil {
		r.yieldToRoleChange(ctx)
		if req, due := r.passIsDue(ctx); due {
			_ = r.pass(passCtx, req) // it logs the errors
		}

		if r.intentFile.Err() == nil { // an unreadable file stays until an Intent replaces it
			_ = r.saveIntent(saveTimeout)
		}
		_ = r.memory.Flush(0)
	}
	return nil
}

// passIsDue plans with the watchdog's last probe, which costs no query. The pass observes the server again.
func (r *Reconciler) passIsDue(ctx context.Context) (req request, due bool) {
	obs := r.opts.LastObservation()
	if !obs.Reachable {
		return req, false
	}

	p := r.plan(r.snapshot(), &obs, request{primaryIsBack: true}, nil)
	if p.step == earlyReconnect {
		req.primaryIsBack = r.primaryIsBack(ctx, p.Record)
		return req, req.primaryIsBack || p.UnsavedMemory || p.intentChanged
	}
	return req, p.step.Kind != Done && p.step.Kind != Wait || p.intentChanged || errors.Is(p.step.Why, errStillApplying)
}

// Sync makes a pass now, and tries postponed steps again. A role change calls it to save time, right after a quorum has
// confirmed the primary record. It returns why the server does not match that record yet.
func (r *Reconciler) Sync(ctx context.Context) error {
	r.yieldToRoleChange(ctx)
	r.mu.Lock()
	r.backoff.reset(time.Now())
	r.mu.Unlock()

	// A row repair keeps its hold, but ends as soon as it notices the new primary.
	err := RetryWhileHeld(ctx, func() error { return r.pass(ctx, request{confirmed: true, detach: true}) })
	return ignoreRelayLog(err)
}

// request is what the caller of a pass knows and needs.
type request struct {
	confirmed     bool
	primaryIsBack bool
	stopping      bool // see Situation.Stopping
	// leaving is set if the caller is the job that takes the replica out of semi-sync.
	leaving bool
	// detach means that the caller's context only limits the wait for the turn.
	detach bool
	// hold is set if the caller is a job, and need is what it waits for.
	hold *Hold
	need Need
}

// pass takes steps until the server matches, or nothing more can be done now. It returns the errors of those steps, or
// else what it waits for. A pass for a job's statement or source ends with that step.
func (r *Reconciler) pass(ctx context.Context, req request) error {
	if err := r.takeTurn(ctx); err != nil {
		return err
	}
	defer r.endTurn()
	if req.detach {
		ctx = context.WithoutCancel(ctx)
	}

	var errs error
	failed := map[Step]error{}
	for range maxSteps {
		p, err := r.observeAndPlan(ctx, req, failed)
		switch {
		case err != nil:
			return err
		case p.step.Kind == Done, p.step.Kind == Wait:
			return cmp.Or(errs, p.step.Why)
		}

		err = r.apply(ctx, p)
		if p.step.Kind == RunCommand || p.step.Kind == ChangeSource && p.want.Source.Asked {
			return err
		}
		r.noteOutcome(p.step, err)
		req.confirmed = req.confirmed || p.step.Kind == ConfirmRecord && err == nil
		if err != nil {
			failed[p.step] = err
			errs = errors.Join(errs, fmt.Errorf("%s: %w", p.step.Kind, err))
		}
	}
	r.noteOutcome(Step{Kind: Wait}, errUndone)
	return errors.Join(errs, errUndone)
}

var errUndone = errors.New("each change to replication is undone at once: stop any other tool or script that manages it on this server")

func (r *Reconciler) takeTurn(ctx context.Context) error {
	select {
	case r.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (r *Reconciler) endTurn() {
	wasBusy := r.busy.Swap(false)
	<-r.turn
	if wasBusy {
		r.opts.TriggerProbe()
	}
}

// snapshot is the Reconciler's own state. It is taken before the server is observed, so that a thread which a job stops
// meanwhile is not taken for running.
type snapshot struct {
	intent      Intent
	hold        Need
	holdChanges uint64
}

func (r *Reconciler) snapshot() snapshot {
	r.mu.Lock()
	defer r.mu.Unlock()

	s := snapshot{intent: r.intent, holdChanges: r.holdChanges}
	if r.active != nil {
		s.hold = r.active.need
	}
	return s
}

// plan is a step, with what it follows from.
type plan struct {
	Situation
	UnsavedMemory bool
	intentChanged bool
	want          Channel
	step          Step
	seized        *Hold // by a ChangeSource that no job has asked for
}

// observeAndPlan returns the next step. It first drops the parts of the Intent that the server matches again.
func (r *Reconciler) observeAndPlan(ctx context.Context, req request, failed map[Step]error) (*plan, error) {
	askedForStops := false
	for {
		if err := cmp.Or(context.Cause(ctx), req.hold.checkMayChange(req.need)); err != nil {
			return nil, err
		}

		before := r.snapshot()
		var obs state.Observation
		if !req.need.Command.Blind {
			obs = r.opts.Server.Observe(ctx)
		}
		p := r.plan(before, &obs, req, failed)

		// A STOP REPLICA that is still in progress can stop a thread that is shown as running. So ask the server, and observe
		// again, before that thread leaves the Intent. If the query fails, the thread stays, and the next pass asks again.
		if forgotten := before.intent.Stopped.without(p.Intent.Stopped); !askedForStops && !forgotten.intersect(runningThreads(&obs)).isEmpty() {
			stopping, err := r.opts.Server.IsStoppingThreads(ctx)
			askedForStops, req.stopping = true, stopping || err != nil
			continue
		}

		current := true
		r.updateIntent(func(i Intent) Intent {
			if current = i == before.intent && r.holdChanges == before.holdChanges; current {
				return p.Intent
			}
			return i
		})
		if current {
			return p, nil
		}
	}
}

// plan collects the inputs of Want and Next, and calls them. It changes nothing. failed has the steps that must not
// be repeated in this pass.
func (r *Reconciler) plan(own snapshot, obs *state.Observation, req request, failed map[Step]error) *plan {
	p := &plan{Situation: Situation{
		Node:     r.opts.Node,
		Record:   r.opts.Primary(),
		Standing: r.opts.Standing(obs),
		Intent:   own.intent,
		Memory:   r.memory.Get(),
		Hold:     own.hold,
		Server:   obs,
		Stopping: req.stopping,
	}}
	p.Standing.LeftSemiSync = p.Standing.LeftSemiSync && !req.leaving
	p.Hold.StopReceiver, p.Hold.Source, p.Hold.Command = req.need.StopReceiver, req.need.Source, req.need.Command

	var current cause
	if p.Record != nil {
		primary := r.opts.View().Nodes[p.Record.Node]
		p.PrimaryAddress = primary.SQLAddress
		current = cause{epoch: p.Record.Epoch, primaryReachable: primary.Alive && primary.Reachable}
	}

	saved := p.Memory
	p.Memory = p.remembered()
	p.Intent = p.settled(Want(&p.Situation))
	p.UnsavedMemory, p.intentChanged = p.Memory != saved && req.hold == nil, p.Intent != own.intent

	p.want = Want(&p.Situation)
	if req.hold != nil && !p.want.Source.Asked { // a job does not wait for that
		p.want.Source = Source{}
	}

	have := Have{Server: obs, Confirmed: req.confirmed, PrimaryIsBack: req.primaryIsBack, UnsavedMemory: p.UnsavedMemory}
	r.mu.Lock()
	have.Postponed = r.backoff.postponed(time.Now(), current)
	have.Negotiating = time.Now().Before(r.negotiateUntil)
	r.mu.Unlock()
	if req.hold != nil {
		maps.DeleteFunc(have.Postponed, func(step Step, _ error) bool { return !step.needsQuorum(p.want) && step.Kind != ConfirmRecord })
	}
	maps.Copy(have.Postponed, failed)

	p.step = Next(p.want, have)
	return p
}

// errReconnected postpones the next early reconnect, in case this one does not help.
var errReconnected = errors.New("the I/O thread was restarted a moment ago")

// noteOutcome postpones a step that has failed, and logs a new error.
func (r *Reconciler) noteOutcome(step Step, err error) {
	if step == earlyReconnect {
		err = cmp.Or(err, errReconnected)
	}
	r.mu.Lock()
	isNew := r.backoff.note(step, err, time.Now())
	r.mu.Unlock()

	expected := step == earlyReconnect || step.Kind == ConfirmRecord || errors.Is(err, errRelayLogStillNeeded) ||
		step.Kind == StopReceiver && errors.Is(err, ErrRelayLog)
	switch {
	case !isNew:
	case expected:
		r.opts.Logger.Debug("cannot "+string(step.Kind)+" yet", "error", err)
	case step.Kind == Wait:
		r.opts.Logger.Warn("cannot configure replication yet; will retry", "error", err)
	default:
		r.opts.Logger.Warn("cannot "+string(step.Kind)+" yet; will retry", "error", err)
	}
}

// primaryNode returns the name of the recorded primary, or "" if none is known.
func (r *Reconciler) primaryNode() string {
	if record := r.opts.Primary(); record != nil {
		return record.Node
	}
	return ""
}

// confirmRecord waits until the local copy of the primary record is up to date.
func (r *Reconciler) confirmRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	return r.opts.ReadBarrier(ctx)
}
