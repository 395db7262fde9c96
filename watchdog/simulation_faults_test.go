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
	s := &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 0)), now: Now, changed: Now, nextFault: Now.Add(time.Hour), reports: map[string]state.NodeView{}, count: map[string]int{}}
	for i := range simNodes {
		name := fmt.Sprintf("db%d", i+1)
		n := &simServer{sim: s, name: name, started: Now, Loop: Loop{opts: LoopOptions{Node: name, MayDonate: true, Policy: Fixed(simPolicy), Healer: &fakeCollaborators{}}}}
		if s.nodes = append(s.nodes, n); i > 0 {
			n.source = s.nodes[0]
			n.startReplica()
		}
	}
	s.primary = s.nodes[0]
	s.primary.writable = true
	return s
}

// injectFault starts a random fault, and schedules its end.
func (s *simulation) injectFault() {
	n := s.nodes[s.rng.IntN(simNodes)]
	if s.rng.IntN(simDataFaultRatio) == 0 {
		s.injectDataFault(n)
		return
	}
	transient := []struct {
		name        string
		cause       simCause
		short, long time.Duration
	}{
		{"down", simDown, time.Second, 3 * time.Hour},
		{"cut", simPartitioned, time.Second, 3 * time.Hour},
		{"lock", simLock, time.Second, 2 * time.Hour},
		{"full", simFull, 10 * time.Second, 3 * time.Hour},
		{"refused", simRefused, 10 * time.Second, 3 * time.Hour},
		{"hung", simHung, time.Second, 10 * time.Minute},
		{"late", simLate, time.Second, 10 * time.Minute},
	}
	switch kind := s.rng.IntN(len(transient) + 4); kind {
	case len(transient):
		s.count["killed"]++
		if !n.isPrimary() && !n.has(simDown) && n.applier.Running == state.ThreadRunning {
			n.applier = state.ThreadStatus{Running: state.ThreadStopped, Errno: 1756, Message: "The replica coordinator and worker threads are stopped."}
		}
	case len(transient) + 1:
		s.count["damaged"]++
		n.relayLogDamaged = !n.isPrimary()
	case len(transient) + 2:
		s.count["stopped"]++
		n.stopThreads()
	case len(transient) + 3:
		s.failover(n)
	default:
		f := transient[kind]
		s.count[f.name]++
		n.causes[f.cause]++
		n.lockWait = s.randomDuration(time.Second, 500*time.Second)
		if f.cause == simRefused && n.receiver.Running == state.ThreadRunning {
			n.receiver.Running = state.ThreadConnecting // only a new connection notices it
		}
		lasts := s.randomDuration(f.short, f.long)
		if s.rng.IntN(4) == 0 { // an operator intervenes
			s.schedule(s.randomDuration(time.Second, lasts+time.Second), s.nodes[s.rng.IntN(simNodes)].stopThreads)
			s.schedule(s.randomDuration(time.Second, lasts+time.Second), n.stopThreads)
		}
		s.schedule(lasts, func() {
			if n.causes[f.cause]--; f.cause == simDown && !n.has(simDown) {
				n.boot()
			}
		})
	}
}

// injectDataFault starts a fault that only a rebuild fixes. There is at most one at a time, because the product takes
// several at once for an upstream problem.
func (s *simulation) injectDataFault(n *simServer) {
	for _, other := range s.nodes {
		if other.dataFault != "" {
			return
		}
	}
	if !n.isPrimary() {
		n.dataFault = []state.ID{state.RowMissing, state.DuplicateKey, state.Purged}[s.rng.IntN(3)]
		n.dataFaultSince = s.now
		s.count[string(n.dataFault)]++
	}
}

// boot starts mysqld. The replication threads start with it, unless the relay log is damaged.
func (n *simServer) boot() {
	n.started, n.stopped, n.madeWritable = n.sim.now, false, false
	if n.isPrimary() {
		return
	}
	n.causes[simStopped] = 0
	n.stops++
	if n.startReplica(); n.relayLogDamaged {
		n.receiver, n.applier = state.ThreadStatus{Running: state.ThreadStopped}, state.ThreadStatus{Running: state.ThreadStopped}
	}
}

// stopThreads simulates an operator who stops one or both threads, and starts them again later.
func (n *simServer) stopThreads() {
	if n.isPrimary() || n.has(simDown) || n.has(simStopped) || n.source == nil {
		return
	}
	did, which := false, n.sim.rng.IntN(3)
	for i, thread := range []*state.Thread{&n.receiver.Running, &n.applier.Running} {
		if which != i && *thread != state.ThreadStopped {
			*thread, did = state.ThreadStopped, true
		}
	}
	if !did { // stopping a stopped thread leaves no trace
		return
	}
	n.causes[simStopped], n.stopped = 1, true
	n.stops++
	mine := n.stops
	n.sim.schedule(n.sim.randomDuration(time.Second, 24*time.Hour), func() {
		if n.stops == mine {
			n.causes[simStopped] = 0
			n.startReplica()
		}
	})
}

// failover promotes a node manually. It may keep its old source, and the others are repointed one by one. The old
// primary may or may not be set read-only first. If it is down, it returns unchanged and is repointed later.
func (s *simulation) failover(n *simServer) {
	if n.isPrimary() || !n.isHealthy() || n.isBlocked() && !s.primary.has(simDown) || n.dataFault != "" || n.relayLogDamaged {
		return
	}
	s.count["failover"]++
	old := s.primary
	if !old.has(simDown) && s.rng.IntN(2) == 0 {
		old.writable = false
	}
	s.primary = n
	n.writable, n.madeWritable = true, true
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
	s.schedule(s.randomDuration(time.Minute, 2*time.Hour), forget)
	for _, other := range s.nodes {
		if other != n {
			s.schedule(s.randomDuration(time.Second, time.Minute), func() { other.repoint(n) })
		}
	}
}

func (n *simServer) repoint(source *simServer) {
	if !source.isPrimary() || n.isPrimary() {
		return
	}
	if n.has(simDown) { // it cannot be repointed yet
		n.sim.schedule(n.sim.randomDuration(time.Minute, time.Hour), func() { n.repoint(source) })
		return
	}
	n.source, n.writable, n.madeWritable = source, false, false
	n.causes[simStopped] = 0
	n.stops++
	n.startReplica()
}

// applyRemedy simulates package healing/node/replication.
func (n *simServer) applyRemedy(r state.Remedy, primary string) {
	s := n.sim
	if n.isPrimary() || n.has(simStopped) || n.has(simDown) {
		s.t.Errorf("%s: %s of %s, which is the primary (%t) or was stopped by an operator: %+v", s.now, r, n.name, n.isPrimary(), n.state)
	}
	away := n.has(simPartitioned) || n.source.has(simPartitioned) || n.source.has(simDown)
	if n.receiver.Running != state.ThreadRunning && (away || n.has(simRefused)) || r == state.RemedyRefetch && (away || n.source.has(simHung) || n.source.name != primary) {
		n.memory.Postpone(n.state.Fault().ID, s.now.Add(causeRecheckDelay(n.state, s.now)))
		return
	}
	s.count[string(r)]++
	s.changed = s.now
	n.memory.RecordAttempt(r, s.now)
	if r == state.RemedyRefetch {
		n.relayLogDamaged = false
	}
	n.startReplica()
}

// rebuild simulates a rebuild, and fails the test if it was unnecessary or too early.
func (n *simServer) rebuild() {
	s := n.sim
	if n.dataFault == "" || n.isPrimary() || s.now.Sub(n.dataFaultSince) < simPolicy.BrokenFor {
		s.t.Errorf("%s: %s would be rebuilt for nothing, or too soon after %q since %s: %+v", s.now, n.name, n.dataFault, n.dataFaultSince, n.state)
	}
	s.count["rebuilt"]++
	s.changed = s.now
	n.dataFault, n.relayLogDamaged, n.executed = "", false, s.written
	n.memory.RecordRebuild()
	n.brokenSince, n.unblockedSince = time.Time{}, time.Time{}
	n.causes[simStopped] = 0
	n.stops++
	n.startReplica()
}

// facts returns rebuild facts for which every safety check passes.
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
