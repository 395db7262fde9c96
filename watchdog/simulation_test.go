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
	simDays     = 1000
	simAlert    = 10 * time.Second // for so long after a change it is looked at every second
	simRare     = 20 * time.Second // and then so often, until all is well
	simSlack    = 30 * time.Second // what may pass between a cure's turn and its effect
	simBetween  = 16 * time.Hour   // of two faults, on average
	simNodes    = 5
	simRealOnce = 12 // one fault in so many is one that a copy cures
)

// simulation is a cluster in modelled time. Only Assess and Decide are the
// product's own; the rest does what servers, operators and cures do.
type simulation struct {
	t       *testing.T
	rng     *rand.Rand
	now     time.Time
	changed time.Time // when something last did
	nodes   []*simServer
	primary *simServer
	record  *state.PrimaryRecord // what the group holds
	former  []string
	asked   *simServer // the primary that an operator is about to name
	due     time.Time  // since when it should name the primary, and does not
	reports map[string]state.NodeView
	written int // transactions of the primary
	events  []simEvent
	next    time.Time // the next fault begins
	count   map[string]int
}

type simEvent struct {
	at time.Time
	do func()
}

// TestNothingIsRebuiltForNothing: a thousand days of faults that pass, or that a mild
// cure ends, and not one rebuild but for the faults that only a copy cures.
func TestNothingIsRebuiltForNothing(t *testing.T) {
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
		s.pass()
	}
	t.Logf("RESILVER_SEED=%d: %v", seed, s.count)
	for _, want := range []string{"rebuilt", string(state.RemedyRestart), string(state.RemedyRefetch), "failover"} {
		if s.count[want] < 20 {
			t.Errorf("only %d times %s: the simulation shows little", s.count[want], want)
		}
	}
}

// pass is one moment: what is due happens, every node is looked at, and time goes on.
func (s *simulation) pass() {
	s.happen()
	s.written++
	for _, n := range s.nodes {
		if n.run() {
			s.changed = s.now
		}
	}
	for _, n := range s.nodes {
		s.reports[n.name] = n.report()
	}
	s.agree()
	quiet := true
	for _, n := range s.nodes {
		if !n.well() || n.has(simHung) || n.state.Cause().Class != state.ClassHealthy || s.now.Sub(n.looked) >= simRare || s.now.Sub(s.changed) <= time.Second {
			n.look()
		}
		n.judged()
		quiet = quiet && n.well() && n.state.Cause().Class == state.ClassHealthy
	}
	switch {
	case s.now.Sub(s.changed) < simAlert:
		s.now = s.now.Add(time.Second)
	case !quiet:
		s.now = s.sooner(s.now.Add(simRare))
	default:
		s.now = s.sooner(s.next)
	}
}

// happen carries out the events that are due, and begins new faults.
func (s *simulation) happen() {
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
	if !s.now.Before(s.next) {
		s.changed = s.now
		s.fault()
		// One in four has another one close behind it.
		s.next = s.now.Add(s.between(time.Second, 2*time.Minute))
		if s.rng.IntN(4) > 0 {
			s.next = s.now.Add(time.Duration(s.rng.ExpFloat64() * float64(simBetween)))
		}
	}
}

func (s *simulation) later(after time.Duration, do func()) {
	s.events = append(s.events, simEvent{s.now.Add(after), do})
}

// sooner is the next event, if that is before at.
func (s *simulation) sooner(at time.Time) time.Time {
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

// between is a random time, short ones as often as long ones.
func (s *simulation) between(short, long time.Duration) time.Duration {
	return time.Duration(float64(short) * math.Pow(float64(long)/float64(short), s.rng.Float64())).Round(time.Second)
}

// look diagnoses a node and does what is decided, as the loop does.
func (n *simServer) look() {
	s := n.sim
	n.looked = s.now
	view := s.view(n.name)
	ownRole := state.RoleOf(view, n.name, simPolicy.MaxReportAge)
	looks := state.Inputs{Current: n.observe(), LastReachable: n.lastReachable, View: view, Cluster: state.ClusterRecord{FormerPrimaries: s.former}, Limits: state.Limits{MaxReportAge: simPolicy.MaxReportAge, MaxLag: 30 * time.Second, StableAfter: 10 * time.Second}}
	n.state, n.memory = state.Assess(n.memory, looks, s.now)
	if r := n.state.Escalation.Remedy; r == state.RemedyNone || r == state.RemedyWait {
		return
	}
	in := policy.Input{State: n.state, View: view, Lease: model.ConsensusState{Quorum: true, ClusterID: "c"}, Policy: simPolicy}
	d := policy.Decide(in, s.now)
	n.refused = policy.JoinGuardIDs(model.Failing(d.Guards))
	switch {
	case d.Remedy.Lightweight() && d.WouldAct:
		n.mend(d.Remedy, ownRole.Primary)
	case d.Remedy == state.RemedyRebuild && len(model.Failing(d.Guards)) == 0:
		in.Facts = n.facts()
		if d = policy.Decide(in, s.now); d.WouldAct {
			n.rebuild()
		}
	}
}

// judged: what must hold of a node at every moment.
func (n *simServer) judged() {
	s := n.sim
	if n.well() {
		if n.free = (time.Time{}); n.state.Replicates() {
			n.ill, n.slow = time.Time{}, false
		}
		return
	}
	if n.ill.IsZero() {
		n.ill = s.now
	}
	n.slow = n.slow || n.has(simLock) || n.has(simFull) || n.has(simRefused)
	if n.hindered() {
		n.free = time.Time{}
		return
	}
	if n.free.IsZero() {
		n.free, n.waited = s.now, false
	}
	limit := simSlack + simRare
	if n.waited = n.waited || n.receiver.Running == state.ThreadConnecting; n.waited { // until it tries again by itself, no other fault shows
		limit += simRetry
	}
	if n.real != "" {
		limit += simPolicy.BrokenFor
	}
	if n.damaged {
		limit += time.Minute
	}
	if n.slow { // nobody can tell whether the cause is gone, but by another try
		limit += max(time.Minute, min(n.free.Sub(n.ill), maxBackoff))
	}
	if waits := s.now.Sub(n.free); waits > limit {
		s.t.Errorf("%s: %s stands still since %s, since %s nothing hinders it (slow: %t, real: %q), which may last %s; refused by %q: %+v", s.now, n.name, n.ill, n.free, n.slow, n.real, limit, n.refused, n.state)
	}
}
