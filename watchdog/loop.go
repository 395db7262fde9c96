package watchdog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"
)

// Prober looks at this node's mysqld.
type Prober interface {
	Observe(ctx context.Context) Observation
}

// Gatherer asks servers and disks what a rebuild's guards must know: package
// healing/survey.
type Gatherer interface {
	Gather(ctx context.Context, v View, w Wish) Facts
}

// Order is a rebuild that was decided on.
type Order struct {
	Trigger  string // auto | manual | drill | backup | rollback
	By       string
	Cause    Cause
	Decision Decision
	Primary  string
	Into     string // of a backup: the directory that it is left in
	Wish
}

// Healer carries out what was decided: package healing.
type Healer interface {
	// Begin takes the lease and starts the rebuild; it returns once the lease
	// is granted, or with the reason why not: a *Refusal for a definite no.
	Begin(ctx context.Context, o Order) (Record, error)
	// Progress is the rebuild under way, nil for none.
	Progress() *Progress
	// Last is the last rebuild of this process; the zero Record before the first.
	Last() Record
	// LeftClosed is the id of the rebuild that failed and left the server on
	// this datadir closed to clients; empty for none.
	LeftClosed(datadir string) string
	// Wiped is who removed this node's data, nil where there are data.
	Wiped() *Wiped
}

// LoopOptions is what the loop needs.
type LoopOptions struct {
	Node      string
	Zone      string
	MayDonate bool
	Interval  time.Duration // between probes
	Timeout   time.Duration // of one probe
	Policy    func() Policy // what holds now, as Diagnose
	Diagnose  func() DiagnoseConfig
	Prober    Prober
	Cluster   Cluster
	Leases    Leases
	Gatherer  Gatherer
	Healer    Healer
	Curer     Curer
	// Cured are the cures of an earlier process; KeepCures is called with all of them
	// whenever one was tried or ended, and must not wait for anything. It may be nil.
	Cured     Cures
	KeepCures func(Cures)
	// Confirmed is the start of mysqld since which the group has confirmed who the primary
	// is; KeepConfirmed is called with each later one, and may be nil.
	Confirmed     time.Time
	KeepConfirmed func(time.Time)
	// Proven is asked at first and after each rebuild what these have shown; it may be nil.
	Proven func() Proven
	// Remembered is the last observation of an earlier process in which the
	// server answered; Remember is called with each such one, and must not
	// wait for anything.
	Remembered Observation
	// Began is when this machine was started, or the container that it is; zero: not known.
	Began    time.Time
	Remember func(Observation, Role)
	Observed func(Observation, Diagnosis, Decision) // for metrics; may be nil
	// Doubt is why this node's data are not to be trusted, nil for nothing; Log
	// names its newest binary log. Both may be nil.
	Doubt func() *Doubt
	Log   func() string
	// Held says that the applier stands for a moment because this sidecar repairs rows; it may
	// be nil.
	Held func() bool
	// Purges is what a primary tells of its binary logs (Report.Purges); it may be nil.
	Purges func() map[string]Stamp
	// RowsProven is what a replica tells of its rows (Report.RowsProven); it may be nil.
	RowsProven func() Stamp
	// NoData says that there is no server's data here yet; it may be nil.
	NoData func() bool
	// Close closes the server to writers, and ends the sessions of those who could write; it
	// is bounded. One that a statement has opened stays open, unless opened says that it was so
	// before. It is called where Station.Closes says so.
	Close  func(ctx context.Context, opened bool) error
	Logger *slog.Logger
}

// Loop observes, decides, acts: once every interval, for ever.
type Loop struct {
	o   LoopOptions
	seq uint64

	mu            sync.Mutex
	confirmations confirmations
	memory        Memory
	lastSeen      Observation // the last one in which the server answered
	obs           Observation
	diag          Diagnosis
	decision      Decision
	// catchingUp lasts from a healed rebuild until the replica is healthy.
	catchingUp bool
	proven     Proven
	warned     string // of a series that is not proven, once given
	seenEnd    Stamp
	attempting bool
	notBefore  time.Time
	givenUp    int    // rebuilds in a row that ended cancelled
	gaveUp     string // why the last of them did
	cures      Cures
	purged     Stamp // when the primary's logs that this node needs are purged
	run        run
	promotion  promotion
	promoted   bool      // see promotion
	waiting    time.Time // since when a donor has to be waited for; zero: none has
	former     former
	left       leftBehind
	upstream   Evidence  // of a fault whose cause is upstream, by all that servers say,
	asked      time.Time // and when they said so
	doubt      string    // the reason of what Doubt said last: a graver fault hides it in diag
}

// NewLoop checks the options.
func NewLoop(o LoopOptions) (*Loop, error) {
	switch {
	case o.Node == "":
		return nil, errors.New("watchdog loop: no node name")
	case o.Interval <= 0 || o.Timeout <= 0:
		return nil, errors.New("watchdog loop: interval and timeout must be positive")
	case o.Policy == nil || o.Diagnose == nil || o.Prober == nil || o.Cluster == nil || o.Leases == nil || o.Gatherer == nil || o.Healer == nil || o.Curer == nil || o.Logger == nil:
		return nil, errors.New("watchdog loop: a collaborator is missing")
	}
	if o.Proven == nil {
		o.Proven = func() Proven { return nil }
	}
	remembered := o.Remembered
	remembered.StartedAt = time.Time{} // it may have been started anew since
	closed := promotion{closed: remembered.Reachable && !remembered.Writable(), below: remembered.Attached}
	return &Loop{o: o, promotion: closed, memory: memoryOf(remembered), confirmations: confirmations{started: o.Confirmed}, lastSeen: remembered, proven: o.Proven(), cures: o.Cured, seq: uint64(time.Now().UnixMilli())}, nil
}

// Run probes until ctx ends. Attempts to heal run beside it, and are waited for.
func (l *Loop) Run(ctx context.Context) error {
	var attempts sync.WaitGroup
	defer attempts.Wait()
	for {
		l.pass(ctx, &attempts)
		if !pause(ctx, l.o.Interval*9/10+rand.N(l.o.Interval/5+1)) {
			return nil
		}
	}
}

// pass is one round: observe, diagnose, tell, decide, and perhaps act.
func (l *Loop) pass(ctx context.Context, attempts *sync.WaitGroup) {
	held := l.held()
	probe, cancel := context.WithTimeout(ctx, l.o.Timeout)
	obs := l.o.Prober.Observe(probe)
	cancel()
	if ctx.Err() != nil {
		return
	}
	now := time.Now()
	if held = held || l.held(); !held { // else its threads say nothing
		l.judge(obs, now)
	}
	l.o.Cluster.Publish(l.Report())
	l.confirm(ctx, attempts)
	l.closeFormer(ctx, attempts)
	d := l.decideCheaply(now)
	if l.o.Observed != nil {
		l.o.Observed(l.Seen())
	}
	if !l.due(d, now) {
		return
	}
	attempts.Add(1)
	go func() {
		defer attempts.Done()
		if d.Rung.Mild() {
			l.cure(ctx, d)
		} else {
			l.attempt(ctx)
		}
	}()
}

func (l *Loop) noData() bool { return l.o.NoData != nil && l.o.NoData() }

func (l *Loop) held() bool { return l.o.Held != nil && l.o.Held() }

// judge turns an observation into the present diagnosis.
func (l *Loop) judge(obs Observation, now time.Time) {
	last := l.o.Healer.Last()
	ended := last.Outcome != "" && last.Ended != l.seenEnd // which is written here alone
	var proven Proven
	if ended {
		proven = l.o.Proven()
	}
	view, group, noData := l.o.Cluster.View(), l.o.Leases.State(), l.noData()
	l.mu.Lock()
	defer l.mu.Unlock()
	if ended {
		l.proven = proven
		l.after(last, now)
	}
	l.run = l.run.next(&l.lastSeen, &obs, l.o.Began)
	l.promoted = l.promotion.promoted(view, group.Former, &obs, l.o.Policy().Fresh)
	before := l.diag
	ownRole := RoleOf(view, l.o.Node, l.o.Policy().Fresh)
	seen, left := obs.leading(ownRole.Role)
	if left != nil {
		l.memory.Fault = Stamp{}
	}
	l.diag, l.memory = Diagnose(l.memory, seen, primaryFacts(view, ownRole), now, l.o.Diagnose())
	if seen.Source() != nil && l.diag.Lag.Known {
		obs.Sources[0].Lag = l.diag.Lag
	}
	if left != nil {
		l.diag.Reason = ReasonSourceLeft
		l.diag.Plain = fmt.Sprintf("the source %s is left configured on this primary, which a restart makes replicate", left.Address())
		l.diag.Detail, l.diag.WayOut = l.diag.Plain, left.removal(obs.Flavor)
	}
	l.obs, l.purged = obs, PurgedAt(view, l.o.Node, l.o.Policy().Fresh)
	if obs.OfflineMode && l.diag.Class == ClassHealthy {
		if id := l.o.Healer.LeftClosed(obs.Datadir); id != "" {
			l.diag.Reason = ReasonLeftClosed
			l.diag.Plain = fmt.Sprintf("it replicates, but rebuild %s failed and left it closed to clients", id)
			l.diag.Detail, l.diag.WayOut = l.diag.Plain, "`resilver rebuild`, or turn offline_mode off"
		}
	}
	var doubt *Doubt
	l.doubt = ""
	if l.o.Doubt != nil {
		if doubt = l.o.Doubt(); doubt != nil {
			l.doubt = doubt.Reason
		}
		l.diag = l.diag.doubted(doubt, ownRole.Role)
	}
	if obs.Reachable {
		station := StationOf(view, group, obs, l.past(group, now), l.o.Policy().Fresh)
		l.diag = l.diag.former(station, obs.Flavor, l.o.Policy()).waits(l.former.waits).astray(station)
		if l.left = l.left.at(station.Follows(), now); !l.diag.dubious() {
			l.diag = l.diag.leftBehind(station, l.left.since, view, doubt, l.o.Policy())
		}
		l.remember(obs, ownRole)
	} else if noData {
		l.diag.Plain = "it has no data yet"
		l.diag.Detail, l.diag.WayOut = l.diag.Plain, "`resilver status` there says what it waits for"
	} else if w := l.o.Healer.Wiped(); w != nil {
		l.diag.Reason, l.diag.Plain = ReasonWiped, w.Words()
		l.diag.Detail, l.diag.WayOut = l.wiped(w)
	} else {
		l.diag = l.diag.unled(l.lastSeen)
	}
	if l.diag.Class == ClassHealthy {
		l.catchingUp = false
	}
	l.settleCure(now)
	if before.Class != l.diag.Class || before.Reason != l.diag.Reason {
		level := slog.LevelInfo
		if !l.diag.Class.Replicates() {
			level = slog.LevelWarn
		}
		l.o.Logger.Log(context.Background(), level, "diagnosis", "class", l.diag.Class, "reason", l.diag.Reason, "detail", l.diag.Detail,
			"was", before.Class, "since", l.diag.Since.String())
	}
}

// wiped says what becomes of a node without data: what it waits for, if the
// last look at it found something, and what ends that.
func (l *Loop) wiped(w *Wiped) (detail, wayOut string) {
	failing := cheap(l.decision.Guards)
	if l.decision.Weighed {
		failing = Failing(l.decision.Guards)
	}
	if len(failing) == 0 {
		return w.Words() + "; it is rebuilt automatically", ""
	}
	return fmt.Sprintf("%s; it is rebuilt automatically once guard %s passes: %s", w.Words(), failing[0].ID, failing[0].Reason), failing[0].Cure
}

// remember keeps what will be wanted while the server is down.
func (l *Loop) remember(obs Observation, s RoleVerdict) {
	l.lastSeen = obs
	if what, _ := l.proven.Lacks(&obs); what != l.warned && obs.Source() != nil { // the primary is never rebuilt
		l.warned = what
		if what != "" {
			l.o.Logger.Warn("no copy was ever rehearsed here on this series of servers", "detail", what+": try "+ProvesHow+" before it has to heal")
		}
	}
	if l.o.Remember != nil {
		l.o.Remember(obs, s.Role)
	}
}

// decideCheaply decides by gossip and raft alone: enough to know whether asking servers pays.
func (l *Loop) decideCheaply(now time.Time) Decision {
	in := l.input()
	d := Decide(in, now)
	l.mu.Lock()
	defer l.mu.Unlock()
	if !d.Rung.weighed() {
		l.waiting = time.Time{}
	}
	// What was weighed with all facts says more, for as long as this look
	// would not stop before asking for them.
	if !l.attempting && (!d.Rung.weighed() || !l.decision.Weighed || len(cheap(d.Guards)) > 0) {
		if in.Upstream { // which the servers have named, and this look does not
			d.Unlogged = l.decision.Unlogged
		}
		l.decision = d
	}
	return d
}

func (l *Loop) input() Input {
	l.mu.Lock()
	diag := l.diag
	waited := !l.waiting.IsZero() && time.Since(l.waiting) > longestWait
	upstream := diag.Evidence == l.upstream && time.Since(l.asked) < upstreamFor
	l.mu.Unlock()
	return Input{Upstream: upstream, Wish: Wish{Rejoin: diag.Joins != ""}, Waited: waited, Wiped: l.o.Healer.Wiped(), Diagnosis: diag, View: l.o.Cluster.View(), Lease: l.o.Leases.State(), Policy: l.o.Policy()}
}

// Seen is the present observation, diagnosis and last decision.
func (l *Loop) Seen() (Observation, Diagnosis, Decision) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.obs, l.diag, l.decision
}

// Joins is the primary that this node is to follow, and does not yet; empty for none.
func (l *Loop) Joins() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.diag.Joins
}
