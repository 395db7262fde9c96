package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Prober looks at this node's mysqld.
type Prober interface {
	Observe(ctx context.Context) state.Observation
}

// Gatherer asks servers and disks what a rebuild's guards must know: package
// healing/rebuild/preflight.
type Gatherer interface {
	GatherFacts(ctx context.Context, v state.View, w policy.RebuildRequest) policy.Facts
}

// RebuildPlan is a rebuild that was decided on.
type RebuildPlan struct {
	Trigger   string // auto | manual | drill | backup | rollback
	By        string
	Cause     state.Cause
	Decision  model.Decision
	Primary   string
	BackupDir string // of a backup: the directory that it is left in
	policy.RebuildRequest
}

// Healer carries out what was decided: package healing.
type Healer interface {
	// Begin takes the lease and starts the rebuild; it returns once the lease
	// is granted, or with the reason why not: a *Refusal for a definite no.
	Begin(ctx context.Context, o RebuildPlan) (model.Record, error)
	// PendingCopyID is the id of the rebuild whose finished copy waits, empty for none. EvaluatePendingCopy decides
	// on that; Begin has it placed, and MaintainPendingCopy looks after it where it cannot be.
	PendingCopyID() string
	EvaluatePendingCopy(ctx context.Context, id string, w policy.RebuildRequest, is state.State) model.Decision
	MaintainPendingCopy(ctx context.Context, d model.Decision) error
	// Progress is the rebuild under way, nil for none.
	Progress() *state.Progress
	// Last is the last rebuild of this process; the zero Record before the first.
	Last() model.Record
	// LeftOfflineBy is the id of the rebuild that failed and left the server on
	// this datadir closed to clients; empty for none.
	LeftOfflineBy(datadir string) string
	// Wiped is who removed this node's data, nil where there are data.
	Wiped() *model.Wiped
}

// ReadOnlyEnforcer sets the server read-only if it must not be writable; see role.ReadOnlyEnforcer.
type ReadOnlyEnforcer interface {
	Enforce(ctx context.Context, tasks *sync.WaitGroup)
	// Outlook is called with the loop's lock held.
	Outlook() state.Condition
}

// PrimaryConfirmer confirms the primary record with a quorum after mysqld starts; see role.Confirmer.
type PrimaryConfirmer interface {
	Confirm(ctx context.Context, tasks *sync.WaitGroup, startedAt time.Time)
	// Confirmed is called with the loop's lock held.
	Confirmed(startedAt time.Time) bool
}

// LoopOptions is what the loop needs.
type LoopOptions struct {
	Node       string
	Zone       string
	MayDonate  bool
	Interval   time.Duration        // between probes
	Timeout    time.Duration        // of one probe
	Policy     func() policy.Policy // what holds now, as Limits
	Limits     func() state.Limits
	Prober     Prober
	Cluster    model.Cluster
	Leases     model.Leases
	Gatherer   Gatherer
	Healer     Healer
	Remediator model.Remediator
	// SavedRemedies are the cures of an earlier process; SaveRemedies is called with all of them
	// whenever one was tried or ended, and must not wait for anything. It may be nil.
	SavedRemedies model.RemedyHistory
	SaveRemedies  func(model.RemedyHistory)
	Enforcer      ReadOnlyEnforcer
	Confirmer     PrimaryConfirmer
	// VerifiedSeries is asked at first and after each rebuild what these have shown; it may be nil.
	VerifiedSeries func() model.VerifiedSeries
	// SavedObservation is the last observation of an earlier process in which the
	// server answered; Remember is called with each such one, and must not
	// wait for anything.
	SavedObservation state.Observation
	// BootTime is when this machine was started, or the container that it is; zero: not known.
	BootTime        time.Time
	SaveObservation func(state.Observation, state.Role)
	OnObservation   func(state.Observation, state.State, model.Decision) // for metrics; may be nil
	// DataConditions are what was found in this node's data; Log names its newest binary log. Both may
	// be nil.
	DataConditions func() []state.Condition
	CurrentBinlog  func() string
	// Busy says that this sidecar is at work on the server for a moment, so that a look says
	// nothing: it repairs rows, or changes the role. RoleConditions are the conditions of that role. Both
	// may be nil.
	Busy           func() bool
	RoleConditions func() []state.Condition
	// WritableRestoredFor is the start of mysqld after which this sidecar has opened it: that is no promotion,
	// and stands for a start that is open. It may be nil.
	WritableRestoredFor func() time.Time
	// Readiness is a primary's forecast of a failover (Report.Readiness); it may be nil.
	Readiness func() *state.Readiness
	// UpcomingPurges is what a primary tells of its binary logs (Report.UpcomingPurges); it may be nil.
	UpcomingPurges func() map[string]state.Stamp
	// RowsVerifiedAt is what a replica tells of its rows (Report.RowsVerifiedAt); it may be nil.
	RowsVerifiedAt func() state.Stamp
	// Dataless supplies Report.Dataless; it may be nil.
	Dataless func() model.DatalessGTIDs
	// NoData says that there is no server's data here yet; it may be nil.
	NoData func() bool
	// FirstStart is what a container's first start does now, as state.Inputs has it; it may be nil.
	FirstStart func() state.Condition

	Logger *slog.Logger
}

// Loop observes, decides, acts: once every interval, for ever.
type Loop struct {
	o   LoopOptions
	seq uint64
	now chan struct{} // has room for one: a pass is wanted before its time

	mu         sync.Mutex
	memory     state.Memory
	obs        state.Observation
	epoch      uint64 // of the primary's record before that
	state      state.State
	lastSeen   state.Observation // the last one in which the server answered,
	lastState  state.State       // and what it was then
	decision   model.Decision
	proven     model.VerifiedSeries
	warned     string // of a series that is not proven, once given
	seenEnd    state.Stamp
	attempting bool
	notBefore  time.Time
	givenUp    int    // rebuilds in a row that ended cancelled
	laidAside  int    // times in a row that a copy was not placed
	gaveUp     string // why the last of them did
	cures      model.RemedyHistory
	purged     state.Stamp     // when the primary's logs that this node needs are purged
	waiting    time.Time       // since when a donor has to be waited for; zero: none has
	upstream   state.Condition // a fault whose cause is upstream, by all that servers say,
	asked      time.Time       // and when they said so
}

// NewLoop checks the options.
func NewLoop(o LoopOptions) (*Loop, error) {
	switch {
	case o.Node == "":
		return nil, errors.New("watchdog loop: no node name")
	case o.Interval <= 0 || o.Timeout <= 0:
		return nil, errors.New("watchdog loop: interval and timeout must be positive")
	case o.Policy == nil || o.Limits == nil || o.Prober == nil || o.Cluster == nil || o.Leases == nil || o.Gatherer == nil || o.Healer == nil || o.Remediator == nil || o.Enforcer == nil || o.Confirmer == nil || o.Logger == nil:
		return nil, errors.New("watchdog loop: a dependency is missing")
	}
	if o.VerifiedSeries == nil {
		o.VerifiedSeries = func() model.VerifiedSeries { return nil }
	}
	remembered := o.SavedObservation
	remembered.StartedAt = time.Time{} // it may have been started anew since
	l := &Loop{o: o, now: make(chan struct{}, 1), memory: state.RestoreMemory(remembered), lastSeen: remembered, proven: o.VerifiedSeries(), cures: o.SavedRemedies, seq: uint64(time.Now().UnixMilli())}
	l.state = state.State{Role: state.RoleUnknown}.With(state.Condition{ID: state.NotProbedYet})
	if l.lastState = l.state; remembered.Reachable {
		l.lastState = state.FromObservation(remembered)
	}
	return l, nil
}

// Run probes until ctx ends. Attempts to heal run beside it, and are waited for.
func (l *Loop) Run(ctx context.Context) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	for {
		l.pass(ctx, &attempts)
		select {
		case <-ctx.Done():
			return nil
		case <-l.now:
		case <-time.After(l.o.Interval*9/10 + rand.N(l.o.Interval/5+1)):
		}
	}
}

// TriggerProbe has the next pass begin at once: load balancers wait for it.
func (l *Loop) TriggerProbe() {
	select {
	case l.now <- struct{}{}:
	default:
	}
}

// pass is one round: observe, assess, tell, decide, and perhaps act.
func (l *Loop) pass(ctx context.Context, attempts *sync.WaitGroup) {
	held, record := l.Busy(), l.o.Leases.State().Primary
	probe, cancel := context.WithTimeout(ctx, l.o.Timeout)
	obs := l.o.Prober.Observe(probe)
	cancel()
	if ctx.Err() != nil {
		return
	}
	now := time.Now()
	if held = held || l.Busy(); !held { // else its threads say nothing
		l.assess(obs, record, now)
	}
	l.o.Cluster.Publish(l.Report())
	l.confirmPrimary(ctx, attempts)
	l.o.Enforcer.Enforce(ctx, attempts)
	d := l.decideCheaply(now)
	if l.o.OnObservation != nil {
		l.mu.Lock()
		obs, s, last := l.obs, l.state, l.decision
		l.mu.Unlock()
		l.o.OnObservation(obs, s, last)
	}
	if !l.due(d, now) {
		return
	}
	attempts.Add(1)
	go func() {
		defer attempts.Done()
		if d.Remedy.Lightweight() {
			l.cure(ctx, d)
		} else {
			l.attempt(ctx)
		}
	}()
}

func (l *Loop) noData() bool { return l.o.NoData != nil && l.o.NoData() }

func (l *Loop) Busy() bool { return l.o.Busy != nil && l.o.Busy() }

// looks is all that is known beside a look at the server, but for what the loop itself remembers.
func (l *Loop) looks(obs state.Observation) state.Inputs {
	p := l.o.Policy()
	in := state.Inputs{Current: obs, View: l.o.Cluster.View(), Cluster: l.o.Leases.State().Group(l.o.Node), BootedAt: l.o.BootTime, Limits: l.o.Limits()}
	in.MaxReportAge, in.AutoRepoint, in.RepointAfter = p.MaxReportAge, p.Follow == config.FollowAuto && !p.ObserveOnly(), p.BrokenFor
	if l.o.DataConditions != nil {
		in.DataConditions = l.o.DataConditions()
	}
	if l.o.WritableRestoredFor != nil && state.SameStart(l.o.WritableRestoredFor(), obs.StartedAt) {
		in.Current.MadeWritable = false
	}
	if l.o.RoleConditions != nil {
		in.RoleConditions = l.o.RoleConditions()
	}
	if l.o.FirstStart != nil {
		in.FirstStart = l.o.FirstStart()
	}
	switch wiped := l.o.Healer.Wiped(); {
	case obs.Reachable && obs.OfflineMode:
		in.LeftOfflineBy = l.o.Healer.LeftOfflineBy(obs.Datadir)
	case obs.Reachable:
	case l.noData():
		in.Empty.ID = state.NoData
	case wiped != nil:
		in.Empty = wiped.Condition()
	}
	return in
}

// assess turns an observation into the present state; record is the primary's from before it.
func (l *Loop) assess(obs state.Observation, record *state.PrimaryRecord, now time.Time) {
	last := l.o.Healer.Last()
	ended := last.Outcome != "" && last.Ended != l.seenEnd // which is written here alone
	var proven model.VerifiedSeries
	if ended {
		proven = l.o.VerifiedSeries()
	}
	in := l.looks(obs)
	l.mu.Lock()
	defer l.mu.Unlock()
	if ended {
		l.proven = proven
		l.after(last, now)
	}
	in.LastReachable = l.lastSeen
	before := l.state
	l.state, l.memory = state.Assess(l.memory, in, now)
	if obs.Source() != nil && l.state.Lag.Known {
		obs.Sources[0].Lag = l.state.Lag
	}
	l.obs, l.purged = obs, model.PurgedAt(in.View, l.o.Node, in.MaxReportAge)
	if record != nil {
		l.epoch = record.Epoch
	}
	if obs.Reachable {
		l.remember()
	}
	l.logChange(before)
	l.settleCure(now)
}

// logChange logs the present state where it is another.
func (l *Loop) logChange(before state.State) {
	s, level := l.state, slog.LevelInfo
	if s.MainCondition().ID == before.MainCondition().ID && s.Fault().ID == before.Fault().ID {
		return
	}
	if !s.Replicates() && !s.Has(state.NoData) && !s.Has(state.Starting) {
		level = slog.LevelWarn
	}
	l.o.Logger.Log(context.Background(), level, "diagnosis", "class", s.Cause().Class, "reason", s.Cause().Reason, "detail", s.Describe().Detail, "was", before.Cause().Class, "since", s.Since.String())
}

// Reassess is the state by a look of this moment, right before something is done. Nothing is kept of it.
func (l *Loop) Reassess(ctx context.Context) (state.Observation, state.State) {
	obs := l.o.Prober.Observe(ctx)
	in := l.looks(obs)
	l.mu.Lock()
	defer l.mu.Unlock()
	in.LastReachable = l.lastSeen
	s, _ := state.Assess(l.memory, in, time.Now())
	return obs, s
}

// remember keeps what will be wanted while the server is down.
func (l *Loop) remember() {
	obs := l.obs
	l.lastSeen, l.lastState = obs, l.state
	if what, _ := l.proven.UnverifiedReason(&obs); obs.Source() != nil && quote.News(&l.warned, what) && what != "" { // the primary is never rebuilt
		l.o.Logger.Warn("no clone has been test-started on this node with this server version", "detail", what+": run "+model.DrillHint+" on "+l.o.Node+" before a real rebuild is needed")
	}
	if l.o.SaveObservation != nil {
		l.o.SaveObservation(obs, l.state.Role)
	}
}

// decideCheaply decides by gossip and raft alone: enough to know whether asking servers pays.
func (l *Loop) decideCheaply(now time.Time) model.Decision {
	in := l.input()
	d := policy.Decide(in, now)
	if id := l.o.Healer.PendingCopyID(); id != "" && !(d.Remedy.Lightweight() && d.WouldAct) { // it has guards of its own
		return model.Decision{Remedy: state.RemedyRebuild, PendingCopyID: id}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.decision.PendingCopyID != "" {
		l.decision = d
	}
	if !d.Remedy.NeedsPreflight() {
		l.waiting = time.Time{}
	}
	// What was weighed with all facts says more, for as long as this look
	// would not stop before asking for them.
	if !l.attempting && (!d.Remedy.NeedsPreflight() || !l.decision.FullyEvaluated || len(cheap(d.Guards)) > 0) {
		if in.UpstreamFault { // which the servers have named, and this look does not
			d.Unlogged = l.decision.Unlogged
		}
		l.decision = d
	}
	return d
}

func (l *Loop) input() policy.Input {
	l.mu.Lock()
	s := l.state
	waited := !l.waiting.IsZero() && time.Since(l.waiting) > longestWait
	upstream := s.Fault().Same(l.upstream) && time.Since(l.asked) < upstreamFor
	l.mu.Unlock()
	return policy.Input{UpstreamFault: upstream, RebuildRequest: policy.RebuildRequest{Rejoin: s.Escalation.RepointTo != ""}, DonorWaitExpired: waited, Wiped: l.o.Healer.Wiped(), State: s, View: l.o.Cluster.View(), Lease: l.o.Leases.State(), Policy: l.o.Policy()}
}

// LastObservation is the present observation.
func (l *Loop) LastObservation() state.Observation {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.obs
}

// Diagnosis is that of the last pass.
func (l *Loop) Diagnosis() state.Diagnosis {
	l.mu.Lock()
	defer l.mu.Unlock()

	return state.Diagnose(l.o.Node, l.state, l.outlook(time.Now()))
}

// State is what this node is, as of the last pass.
func (l *Loop) State() state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

// RecordReadOnly notes that resilver has set the server read-only after this observation. If it is
// made writable again before the next probe, that still counts as a promotion.
func (l *Loop) RecordReadOnly(before state.Observation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.memory.RecordReadOnly(before)
}
