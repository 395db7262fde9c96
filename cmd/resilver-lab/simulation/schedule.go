//go:build simulation

package simulation

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/state"
)

// calmTime is how long after the last fault resilver may still be busy with it.
const calmTime = 45 * time.Second

// schedule injects random faults, in episodes. Each run uses only some kinds of faults, so that these meet often.
type schedule struct {
	*Cluster
	kinds []faultKind

	faultsEndAt time.Time
	commands    int      // the operators' commands that are still running
	undo        []func() // what the operators have to put right again
	strayRow    int64    // the row that a fault has changed on one replica; 0 if there is none
}

// runSchedule plays some episodes, and checks after most of them that the cluster recovers.
func runSchedule(c *Cluster, episodes []func(*schedule)) {
	s := &schedule{Cluster: c}
	share := pick(c.rand, 0.2, 0.4, 0.7)
	s.kinds = slices.DeleteFunc(slices.Clone(faultKinds), func(faultKind) bool { return !chance(c.rand, share) })
	go s.rebuildOnRequest()

	for left := 3 + c.rand.IntN(4); left > 0 && !c.Failed(); left-- {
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
	if kind := s.pickKind(wanted); !s.Failed() && !(kind.needsServer && n.isArbiter) {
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

// recover waits for the end of the faults. The operators then only undo what they have done themselves.
func (s *schedule) recover() {
	s.Sleep(s.faultsEndAt.Sub(machine.Now()))
	s.note("the faults have ended")
	s.waitFor(operatorPatience, s.whyOperatorsAreBusy) // a scan, for one, waits for a stopped thread
	if len(s.undo) > 0 {
		s.checkLetsGo()
	}

	for _, undo := range s.undo {
		undo()
	}
	if len(s.undo) > 0 {
		s.resumeRefusedReplicas()
	}
	s.undo = nil
	s.Await("the operators have started their threads again", recoveryTimeout, func() (reason string) {
		for _, n := range s.Nodes {
			if n.StartThread(); n.intent.stopped != "" {
				reason = "that is not possible on " + n.Name
			}
		}
		return reason
	})
	s.Await("the operators' commands have ended", recoveryTimeout, s.whyOperatorsAreBusy)
	s.removeStrayRow()
	s.Await("the cluster is healthy", recoveryTimeout, func() string {
		s.overrideFilters()
		return cmp.Or(s.whyNotHealthy(), s.whyNotProtected())
	})
	s.note("the cluster is healthy")
}

// resumeRefusedReplicas does what `resilver status` advises for a replica whose source change a refused login has ended.
func (s *schedule) resumeRefusedReplicas() {
	s.waitFor(10*time.Second, s.whyNotHealthy)
	for _, n := range s.Nodes {
		own := n.ownStatus()
		switch st, _ := n.Server(); {
		case !n.wasRefused, own == nil, n.hasStoppedThread():
		case st.Channel == nil && own.Reason == state.NoSource:
			_, _ = n.Resilver("rejoin")
		case st.Channel != nil && !st.Channel.ReceiverRunning && n.showsStopWithoutHold():
			s.note("an operator starts replication on %s", n)
			n.mayAcknowledgeLate = true
			_ = n.SQL(s.Say("START REPLICA"))
		}
	}
}

// filterOverride captures the command with which an operator lets resilver replace a filtered replica's data.
var filterOverride = regexp.MustCompile("`resilver (\\w+ --override same-filters)`")

// overrideFilters runs that command where the status asks for it. The filter is the operator's own doing.
func (s *schedule) overrideFilters() {
	for _, n := range s.Nodes {
		if own := n.ownStatus(); own != nil {
			if match := filterOverride.FindStringSubmatch(own.Hint); match != nil {
				_, _ = n.Resilver(strings.Fields(match[1])...)
				s.Sleep(10 * time.Second)
			}
		}
	}
}

// checkLetsGo checks that resilver holds no thread while only an operator can help, because the manual tells the
// operator to leave a held thread alone.
func (s *schedule) checkLetsGo() {
	s.Sleep(10 * time.Second)
	s.Await("resilver leaves the threads to the operator", calmTime, func() string {
		if st, _ := s.Primary().Server(); !st.Writable || s.commands > 0 || slices.ContainsFunc(s.Nodes, (*Node).hasStoppedThread) {
			return ""
		}
		return s.whyThreadsAreHeld()
	})
}
