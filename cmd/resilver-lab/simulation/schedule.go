//go:build simulation

package simulation

import (
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
)

// schedule injects random faults, in episodes. Each run uses only some kinds of faults, so that these meet often.
type schedule struct {
	*Cluster
	kinds []faultKind

	faultsEndAt time.Time
	commands    int      // the operators' commands that are still running
	undo        []func() // what the operators have to put right again
	hasPurged   bool
	strayRow    int64 // the row that a fault has changed on one replica; 0 if there is none
}

// runSchedule plays some episodes, and checks after most of them that the cluster recovers.
func runSchedule(c *Cluster, episodes []func(*schedule)) {
	s := &schedule{Cluster: c}
	share := pick(c.rand, 0.2, 0.4, 0.7)
	s.kinds = slices.DeleteFunc(slices.Clone(faultKinds), func(faultKind) bool { return !chance(c.rand, share) })
	go s.attend()

	for left := 3 + c.rand.IntN(4); left > 0 && !c.Ended(); left-- {
		pick(c.rand, episodes...)(s)
		c.OnStep = nil
		if left == 1 || chance(c.rand, 0.7) {
			s.recover()
		}
	}
}

// pickKind returns one of this run's kinds of faults that has the effect, or else any other that has it.
func (s *schedule) pickKind(wanted effect) faultKind {
	lacksEffect := func(k faultKind) bool { return k.effect&wanted == 0 }
	kinds := slices.DeleteFunc(slices.Clone(s.kinds), lacksEffect)
	if len(kinds) == 0 {
		kinds = slices.DeleteFunc(slices.Clone(faultKinds), lacksEffect)
	}
	return pick(s.rand, kinds...)
}

// pickTarget prefers the primary.
func (s *schedule) pickTarget() *Node {
	if chance(s.rand, 0.35) {
		return s.Primary()
	}
	return pick(s.rand, s.Members...)
}

// pickDuration returns times on either side of resilver's timeouts.
func (s *schedule) pickDuration() time.Duration {
	return pick(s.rand, s.between(0, 3*time.Second), s.between(3*time.Second, 20*time.Second), s.between(15*time.Second, 70*time.Second))
}

// inject injects a random fault that has the effect.
func (s *schedule) inject(wanted effect, n *Node, d time.Duration) {
	if kind := s.pickKind(wanted); !s.Ended() && !(kind.needsServer && n.isArbiter) {
		kind.inject(s, n, s.lasting(d))
	}
}

// lasting records that a fault begins now, and returns its duration for the trace.
func (s *schedule) lasting(d time.Duration) time.Duration {
	d = d.Round(time.Millisecond)
	if end := machine.Now().Add(d); end.After(s.faultsEndAt) {
		s.faultsEndAt = end
	}
	return d
}

// operate runs an operator's work in the background.
func (s *schedule) operate(work func()) {
	s.commands++
	go func() {
		work()
		s.commands--
	}()
}

func (s *schedule) whyOperatorsAreBusy() string {
	if s.commands > 0 {
		return "one is still running"
	}
	return ""
}
