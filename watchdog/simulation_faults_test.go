package watchdog

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

var simPolicy = DefaultPolicy()

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 0)), now: Now, changed: Now, next: Now.Add(time.Hour), reports: map[string]state.NodeView{}, count: map[string]int{}}
	for i := range simNodes {
		name := fmt.Sprintf("db%d", i+1)
		n := &simServer{sim: s, name: name, started: Now, Loop: Loop{opts: LoopOptions{Node: name, MayDonate: true, Policy: Fixed(simPolicy), Healer: &formerLoop{}}}}
		if s.nodes = append(s.nodes, n); i > 0 {
			n.source = s.nodes[0]
			n.start()
		}
	}
	s.primary = s.nodes[0]
	s.primary.open = true
	return s
}

// fault brings one about, at random, and plans its end.
func (s *simulation) fault() {
	n := s.nodes[s.rng.IntN(simNodes)]
	if s.rng.IntN(simRealOnce) == 0 {
		s.diverge(n)
		return
	}
	passing := []struct {
		name        string
		cause       simCause
		short, long time.Duration
	}{
		{"down", simDown, time.Second, 3 * time.Hour},
		{"cut", simCut, time.Second, 3 * time.Hour},
		{"lock", simLock, time.Second, 2 * time.Hour},
		{"full", simFull, 10 * time.Second, 3 * time.Hour},
		{"refused", simRefused, 10 * time.Second, 3 * time.Hour},
		{"hung", simHung, time.Second, 10 * time.Minute},
		{"late", simLate, time.Second, 10 * time.Minute},
	}
	switch kind := s.rng.IntN(len(passing) + 4); kind {
	case len(passing):
		s.count["killed"]++
		if !n.isPrimary() && !n.has(simDown) && n.applier.Running == state.ThreadRunning {
			n.applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1756, Message: "The replica coordinator and worker threads are stopped."}
		}
	case len(passing) + 1:
		s.count["damaged"]++
		n.damaged = !n.isPrimary()
	case len(passing) + 2:
		s.count["stopped"]++
		n.stop()
	case len(passing) + 3:
		s.failover(n)
	default:
		f := passing[kind]
		s.count[f.name]++
		n.causes[f.cause]++
		n.lockWait = s.between(time.Second, 500*time.Second)
		if f.cause == simRefused && n.receiver.Running == state.ThreadRunning {
			n.receiver.Running = state.ThreadConnecting // it is noticed by who connects anew
		}
		lasts := s.between(f.short, f.long)
		if s.rng.IntN(4) == 0 { // somebody looks after it
			s.later(s.between(time.Second, lasts+time.Second), s.nodes[s.rng.IntN(simNodes)].stop)
			s.later(s.between(time.Second, lasts+time.Second), n.stop)
		}
		s.later(lasts, func() {
			if n.causes[f.cause]--; f.cause == simDown && !n.has(simDown) {
				n.boot()
			}
		})
	}
}

// diverge is one of the faults that only a copy cures. One is there at a time: several
// at once have a cause upstream.
func (s *simulation) diverge(n *simServer) {
	for _, other := range s.nodes {
		if other.real != "" {
			return
		}
	}
	if !n.isPrimary() {
		n.real = []state.ID{state.RowMissing, state.DuplicateKey, state.Purged}[s.rng.IntN(3)]
		n.broke = s.now
		s.count[string(n.real)]++
	}
}

// boot: threads start with their server, but where they cannot read their relay logs.
func (n *simServer) boot() {
	n.started, n.stopped, n.opened = n.sim.now, false, false
	if n.isPrimary() {
		return
	}
	n.causes[simStopped] = 0
	n.stops++
	if n.start(); n.damaged {
		n.receiver, n.applier = state.ThreadStatus{Running: state.ThreadStopped}, state.ThreadStatus{Running: state.ThreadStopped}
	}
}

// stop is an operator's, of one or both threads, until that operator starts them.
func (n *simServer) stop() {
	if n.isPrimary() || n.has(simDown) || n.has(simStopped) || n.source == nil {
		return
	}
	did, which := false, n.sim.rng.IntN(3)
	for i, thread := range []*state.Thread{&n.receiver.Running, &n.applier.Running} {
		if which != i && *thread != state.ThreadStopped {
			*thread, did = state.ThreadStopped, true
		}
	}
	if !did { // which leaves no trace
		return
	}
	n.causes[simStopped], n.stopped = 1, true
	n.stops++
	mine := n.stops
	n.sim.later(n.sim.between(time.Second, 24*time.Hour), func() {
		if n.stops == mine {
			n.causes[simStopped] = 0
			n.start()
		}
	})
}

// failover makes another node the primary, as by hand: the rest follow it one after
// the other, and it may keep its old source. The old primary may be closed first, or be
// left as it is; one that is down comes back as it was, and is seen to later.
func (s *simulation) failover(n *simServer) {
	if n.isPrimary() || !n.well() || n.hindered() && !s.primary.has(simDown) || n.real != "" || n.damaged {
		return
	}
	s.count["failover"]++
	old := s.primary
	if !old.has(simDown) && s.rng.IntN(2) == 0 {
		old.open = false
	}
	s.primary = n
	n.open, n.opened = true, true
	s.written++
	n.receiver.Running, n.applier.Running, n.stopped = state.ThreadStopped, state.ThreadStopped, true
	forget := func() {
		if n.isPrimary() {
			n.source = nil
		}
	}
	if s.rng.IntN(2) == 0 {
		forget()
	}
	s.later(s.between(time.Minute, 2*time.Hour), forget)
	for _, other := range s.nodes {
		if other != n {
			s.later(s.between(time.Second, time.Minute), func() { other.follow(n) })
		}
	}
}

func (n *simServer) follow(source *simServer) {
	if !source.isPrimary() || n.isPrimary() {
		return
	}
	if n.has(simDown) { // nobody can tell it yet
		n.sim.later(n.sim.between(time.Minute, time.Hour), func() { n.follow(source) })
		return
	}
	n.source, n.open, n.opened = source, false, false
	n.causes[simStopped] = 0
	n.stops++
	n.start()
}

// mend does what healing/topology/replication does.
func (n *simServer) mend(r state.Remedy, primary string) {
	s := n.sim
	if n.isPrimary() || n.has(simStopped) || n.has(simDown) {
		s.t.Errorf("%s: %s of %s, which is the primary (%t) or was stopped by an operator: %+v", s.now, r, n.name, n.isPrimary(), n.state)
	}
	away := n.has(simCut) || n.source.has(simCut) || n.source.has(simDown)
	if n.receiver.Running != state.ThreadRunning && (away || n.has(simRefused)) || r == state.RemedyRefetch && (away || n.source.has(simHung) || n.source.name != primary) {
		n.memory.Postpone(n.state.Fault().ID, s.now.Add(causeRecheckDelay(n.state, s.now)))
		return
	}
	s.count[string(r)]++
	s.changed = s.now
	n.memory.RecordAttempt(r, s.now)
	if r == state.RemedyRefetch {
		n.damaged = false
	}
	n.start()
}

// rebuild is what must not be for nothing.
func (n *simServer) rebuild() {
	s := n.sim
	if n.real == "" || n.isPrimary() || s.now.Sub(n.broke) < simPolicy.BrokenFor {
		s.t.Errorf("%s: %s would be rebuilt for nothing, or too soon after %q since %s: %+v", s.now, n.name, n.real, n.broke, n.state)
	}
	s.count["rebuilt"]++
	s.changed = s.now
	n.real, n.damaged, n.executed = "", false, s.written
	n.memory.RecordRebuild()
	n.ill, n.free = time.Time{}, time.Time{}
	n.causes[simStopped] = 0
	n.stops++
	n.start()
}

// facts are those of a node of which all is well but its replication.
func (n *simServer) facts() *policy.Facts {
	f := Broken().Facts
	f.Donors = nil
	for _, other := range n.sim.nodes {
		if other != n {
			state := *HealthyPeer(ReplicaObservation())
			if other.isPrimary() {
				state = *f.Primary
			}
			f.Donors = append(f.Donors, policy.DonorFacts{Node: other.name, State: &state, Missing: NoProblem, Errant: NoProblem, Purged: NoProblem})
		}
	}
	return f
}
