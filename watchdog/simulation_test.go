package watchdog

import (
	"math"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

const (
	simDays              = 1000
	simBusyPeriod        = 10 * time.Second // after a change, nodes are probed every second for this long
	simIdleProbeInterval = 20 * time.Second // and then at this interval, until all are healthy
	simSlack             = 30 * time.Second // the time allowed for a recovery action to take effect
	simMeanFaultInterval = 16 * time.Hour
	simNodes             = 5
	simDataFaultRatio    = 12 // one in this many faults needs a rebuild
)

// simulation is a cluster in simulated time. It runs the real Assess and Decide, and simulates the servers, the
// operators and the recovery actions.
type simulation struct {
	t                *testing.T
	rng              *rand.Rand
	now              time.Time
	changed          time.Time // of the last change
	nodes            []*simServer
	primary          *simServer
	record           *state.PrimaryRecord // in Raft
	former           []string
	awaitingAccept   *simServer // the primary that an operator is about to accept
	recordStaleSince time.Time  // since when the record should name the primary, but does not
	reports          map[string]state.NodeView
	written          int // transactions of the primary
	events           []simEvent
	nextFault        time.Time
	count            map[string]int
}

type simEvent struct {
	at time.Time
	do func()
}

// TestSimulationMakesNoNeedlessRebuilds simulates a thousand days of faults. Only those that need a clone may cause a
// rebuild.
func TestSimulationMakesNoNeedlessRebuilds(t *testing.T) {
	testtier.Integration(t)
	t.Parallel()
	seed := uint64(1)
	if text := os.Getenv("RESILVER_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	s := newSimulation(t, seed)
	began := s.now
	for s.now.Sub(began) < simDays*24*time.Hour && !t.Failed() {
		s.tick()
	}
	t.Logf("RESILVER_SEED=%d: %v", seed, s.count)
	for _, want := range []string{"rebuilt", string(state.RemedyRestart), string(state.RemedyRefetch), "failover"} {
		if s.count[want] < 20 {
			t.Errorf("only %d times %s: the simulation shows little", s.count[want], want)
		}
	}
}

// tick runs the events that are due, probes the nodes, checks the invariants, and advances the time.
func (s *simulation) tick() {
	s.runDueEvents()
	s.written++
	for _, n := range s.nodes {
		if n.runThreads() {
			s.changed = s.now
		}
	}
	for _, n := range s.nodes {
		s.reports[n.name] = n.report()
	}
	s.updatePrimaryRecord()
	quiet := true
	for _, n := range s.nodes {
		if !n.isHealthy() || n.has(simHung) || n.state.Cause().Class != state.ClassHealthy || s.now.Sub(n.probedAt) >= simIdleProbeInterval || s.now.Sub(s.changed) <= time.Second {
			n.probeAndAct()
		}
		n.checkRecoveryTime()
		quiet = quiet && n.isHealthy() && n.state.Cause().Class == state.ClassHealthy
	}
	switch {
	case s.now.Sub(s.changed) < simBusyPeriod:
		s.now = s.now.Add(time.Second)
	case !quiet:
		s.now = s.nextWakeUp(s.now.Add(simIdleProbeInterval))
	default:
		s.now = s.nextWakeUp(s.nextFault)
	}
}

// runDueEvents runs the events that are due, and starts the next fault when its time has come.
func (s *simulation) runDueEvents() {
	for i := 0; i < len(s.events); {
		e := s.events[i]
		if e.at.After(s.now) {
			i++
			continue
		}
		s.events = append(s.events[:i], s.events[i+1:]...)
		s.changed = s.now
		e.do()
		i = 0
	}
	if !s.now.Before(s.nextFault) {
		s.changed = s.now
		s.injectFault()
		// One fault in four is closely followed by another.
		s.nextFault = s.now.Add(s.randomDuration(time.Second, 2*time.Minute))
		if s.rng.IntN(4) > 0 {
			s.nextFault = s.now.Add(time.Duration(s.rng.ExpFloat64() * float64(simMeanFaultInterval)))
		}
	}
}

func (s *simulation) schedule(after time.Duration, do func()) {
	s.events = append(s.events, simEvent{s.now.Add(after), do})
}

// nextWakeUp returns the earlier of at and the next event's time, but at least a second from now.
func (s *simulation) nextWakeUp(at time.Time) time.Time {
	for _, e := range s.events {
		if e.at.Before(at) {
			at = e.at
		}
	}
	if at.Before(s.now.Add(time.Second)) {
		return s.now.Add(time.Second)
	}
	return at
}

// randomDuration returns a log-uniformly distributed duration.
func (s *simulation) randomDuration(short, long time.Duration) time.Duration {
	return time.Duration(float64(short) * math.Pow(float64(long)/float64(short), s.rng.Float64())).Round(time.Second)
}

// probeAndAct assesses the node and carries out the decision, as the real loop does.
func (n *simServer) probeAndAct() {
	s := n.sim
	n.probedAt = s.now
	view := s.view(n.name)
	ownRole := state.RoleOf(view, n.name, simPolicy.MaxReportAge)
	inputs := state.Inputs{Current: n.observe(), LastReachable: n.lastReachable, View: view, Cluster: state.ClusterRecord{FormerPrimaries: s.former}, Limits: state.Limits{MaxReportAge: simPolicy.MaxReportAge, MaxLag: 30 * time.Second, StableAfter: 10 * time.Second}}
	n.state, n.memory = state.Assess(n.memory, inputs, s.now)
	if r := n.state.Escalation.Remedy; r == state.RemedyNone || r == state.RemedyWait {
		return
	}
	in := policy.Input{State: n.state, View: view, Lease: model.ConsensusState{Quorum: true, ClusterID: "c"}, Policy: simPolicy}
	d := policy.Decide(in, s.now)
	n.failingGuards = policy.JoinGuardIDs(model.Failing(d.Guards))
	switch {
	case d.Remedy.Lightweight() && d.WouldAct:
		n.applyRemedy(d.Remedy, ownRole.Primary)
	case d.Remedy == state.RemedyRebuild && len(model.Failing(d.Guards)) == 0:
		in.Facts = n.facts()
		if d = policy.Decide(in, s.now); d.WouldAct {
			n.rebuild()
		}
	}
}

// checkRecoveryTime fails the test if a node stays broken for too long after its fault has ended.
func (n *simServer) checkRecoveryTime() {
	s := n.sim
	if n.isHealthy() {
		if n.unblockedSince = (time.Time{}); n.state.Replicates() {
			n.brokenSince, n.needsRetry = time.Time{}, false
		}
		return
	}
	if n.brokenSince.IsZero() {
		n.brokenSince = s.now
	}
	n.needsRetry = n.needsRetry || n.has(simLock) || n.has(simFull) || n.has(simRefused)
	if n.isBlocked() {
		n.unblockedSince = time.Time{}
		return
	}
	if n.unblockedSince.IsZero() {
		n.unblockedSince, n.waitedForReceiver = s.now, false
	}
	limit := simSlack + simIdleProbeInterval
	if n.waitedForReceiver = n.waitedForReceiver || n.receiver.Running == state.ThreadConnecting; n.waitedForReceiver { // no other fault shows until the receiver retries
		limit += simRetry
	}
	if n.dataFault != "" {
		limit += simPolicy.BrokenFor
	}
	if n.relayLogDamaged {
		limit += time.Minute
	}
	if n.needsRetry { // the retries back off
		limit += max(time.Minute, min(n.unblockedSince.Sub(n.brokenSince), maxBackoff))
	}
	if waits := s.now.Sub(n.unblockedSince); waits > limit {
		s.t.Errorf("%s: %s stands still since %s, since %s nothing hinders it (slow: %t, real: %q), which may last %s; refused by %q: %+v", s.now, n.name, n.brokenSince, n.unblockedSince, n.needsRetry, n.dataFault, limit, n.failingGuards, n.state)
	}
}
