package watchdog

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// Loop probes mysqld, decides and acts, once every interval.
type Loop struct {
	opts      LoopOptions
	startedAt time.Time

	// mu guards all remaining fields. Methods whose name ends in Locked need it held.
	mu sync.Mutex

	// The results of probes.
	obs                state.Observation
	state              state.State
	memory             state.Memory
	epoch              uint64            // of the primary record, as read before obs
	lastReachable      state.Observation // the last successful probe
	lastReachableState state.State
	purgeDeadline      state.Stamp // when the primary purges binary logs that this node needs
	reportSeq          uint64

	// The last decision, and what the next one needs to know.
	decision          model.Decision
	donorWaitSince    time.Time       // zero unless a donor is being waited for
	upstreamFault     state.Condition // a fault whose cause was found to be upstream
	upstreamCheckedAt time.Time
	verifiedSeries    model.VerifiedSeries
	unverifiedWarning string // the last one logged, to avoid repeating it

	// Attempts to heal, and their backoff.
	attempting     bool
	notBefore      time.Time // of the next attempt, unless its remedy is lightweight
	remedies       model.RemedyHistory
	lastRebuildEnd state.Stamp // identifies the last rebuild whose end was processed
	postponedSwaps int         // consecutive times that a finished copy was not swapped in
	cancellations  int         // consecutive rebuilds that were cancelled or left the node wiped
	cancelReason   string      // of the last of those
}

// NewLoop returns the loop that probes and heals this node's mysqld. It validates the options. The loop starts with the
// last probe and the history of remedies that the previous sidecar process saved.
func NewLoop(opts LoopOptions) (*Loop, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}

	saved := opts.SavedObservation
	saved.RunID, saved.StartedAt = "", time.Time{} // mysqld may have restarted since
	initial := opts.Latest.State()

	l := &Loop{
		opts:               opts,
		startedAt:          time.Now(),
		state:              initial,
		memory:             state.RestoreMemory(saved, opts.SavedSkips),
		lastReachable:      saved,
		lastReachableState: initial,
		verifiedSeries:     callOptional(opts.VerifiedSeries),
		remedies:           opts.SavedRemedies,
		reportSeq:          uint64(time.Now().UnixMilli()), // keeps increasing across restarts
	}
	if saved.Reachable {
		l.lastReachableState = state.FromObservation(saved)
	}
	return l, nil
}

// poller is a [pass.Poller] of a running loop.
type poller struct {
	poll    pass.Poller
	running atomic.Bool
}

// Run runs the loop until ctx ends, and then waits for the background tasks that it started. The pollers are not among
// the options, because they may use the loop.
func (l *Loop) Run(ctx context.Context, polls ...pass.Poller) error {
	var pollers []*poller
	for _, poll := range polls {
		pollers = append(pollers, &poller{poll: poll})
	}

	var tasks sync.WaitGroup
	defer tasks.Wait()

	for {
		l.runOnce(ctx, &tasks, pollers)

		jittered := l.opts.Interval*9/10 + rand.N(l.opts.Interval/5+1)
		select {
		case <-ctx.Done():
			return nil
		case <-l.opts.Latest.Triggered():
		case <-time.After(jittered):
		}
	}
}

// runOnce runs one pass: it takes a snapshot, updates and publishes the node's state, and starts a remedy if one is due.
// Everything after the probe that may block runs as a background task, so that reports stay current.
func (l *Loop) runOnce(ctx context.Context, tasks *sync.WaitGroup, pollers []*poller) {
	// Observe.
	wasBusy := l.IgnoresProbes()
	primary := l.opts.Leases.State().Primary
	probeCtx, cancel := context.WithTimeout(ctx, l.opts.Timeout)
	obs := l.opts.Prober.Observe(probeCtx)
	cancel()
	if ctx.Err() != nil {
		return
	}
	snapshot := l.takeSnapshot(obs, time.Now())
	now := snapshot.Now

	// Assess and publish.
	if !wasBusy && !l.IgnoresProbes() {
		l.assessSnapshot(&snapshot, primary)
	}
	report := l.reportWith(&snapshot.Facts)
	l.opts.Cluster.Publish(report)
	snapshot.View = snapshot.View.WithOwnReport(report)

	// Keep writers away from a server that may not be the primary.
	l.confirmPrimary(ctx, tasks)
	l.opts.Enforcer.Enforce(ctx, tasks, l)

	// Decide, and hand the result to the other components.
	decision := l.decideWithoutQueries(&snapshot)
	l.distribute(ctx, tasks, snapshot, pollers)

	// Act.
	if !l.claimAttempt(decision, now) {
		return
	}
	if decision.Remedy.Lightweight() {
		tasks.Go(func() { l.applyLightweightRemedy(ctx, decision.Remedy) })
	} else {
		tasks.Go(func() { l.evaluateAndHeal(ctx) })
	}
}

// takeSnapshot reads all that a pass needs besides the probe obs. The caller must not hold l.mu.
func (l *Loop) takeSnapshot(obs state.Observation, now time.Time) pass.Snapshot {
	return pass.Snapshot{
		Now:     now,
		Local:   obs,
		View:    l.opts.Cluster.View(),
		Cluster: l.opts.Leases.State(),
		Policy:  l.opts.Policy(),
		Facts:   callOptional(l.opts.Facts),
	}
}

// distribute calls the observers with the result of a pass, and starts the pollers that are idle.
func (l *Loop) distribute(ctx context.Context, tasks *sync.WaitGroup, snapshot pass.Snapshot, pollers []*poller) {
	result := &pass.Result{Snapshot: snapshot, Rebuild: l.opts.Healer.Progress()}
	result.Serving = l.servingIn(snapshot.View, func() model.ConsensusState { return snapshot.Cluster })
	l.mu.Lock()
	result.Local, result.State, result.Decision = l.obs, l.state, l.decision
	l.mu.Unlock()

	for _, observe := range l.opts.Observers {
		observe(result)
	}
	for _, p := range pollers {
		if p.running.CompareAndSwap(false, true) {
			tasks.Go(func() {
				defer p.running.Store(false)
				p.poll(ctx, result)
			})
		}
	}
}

// claimAttempt reports whether an attempt to heal may start now. If so, it sets l.attempting, which
// the attempt must clear when it ends.
func (l *Loop) claimAttempt(decision model.Decision, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	lightweight := decision.Remedy.Lightweight()
	needed := decision.Remedy.NeedsPreflight() || lightweight && decision.WouldAct
	if !needed && l.state.Role == state.RolePrimary {
		l.notBefore = time.Time{} // a backoff from before this node became the primary must not delay a later rejoin
	}
	backingOff := !lightweight && now.Before(l.notBefore)

	switch {
	case !needed, backingOff:
		return false
	case l.attempting, l.opts.Healer.Progress().BlocksRecovery():
		return false
	case len(failingCheapGuards(decision.Guards)) > 0:
		return false
	}

	l.attempting = true
	return true
}

// TriggerProbe makes the loop begin a pass at once.
func (l *Loop) TriggerProbe() { l.opts.Latest.TriggerProbe() }

// IgnoresProbes reports whether the loop currently discards the results of its probes. It does so while this sidecar is
// busy changing mysqld, for a row repair or a role change. Replication threads that the sidecar has stopped would
// otherwise look like a fault.
func (l *Loop) IgnoresProbes() bool {
	return callOptional(l.opts.Busy)
}

// State returns this node's state as of the last assessed probe.
func (l *Loop) State() state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// Diagnosis describes for operators this node's state as of the last assessed probe, and what resilver will do about
// it.
func (l *Loop) Diagnosis() state.Diagnosis {
	l.mu.Lock()
	defer l.mu.Unlock()
	return state.Diagnose(l.opts.Node, l.state, l.outlookLocked(time.Now()))
}
