//go:build simulation

package simulation

import (
	"hash/fnv"
	"math"
	"slices"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

// schedule injects random faults. Each run uses only some kinds of faults, and only some kinds of steps, so that these
// meet often. A run with all of them would rarely get far into any procedure.
type schedule struct {
	*Cluster
	kinds []faultKind
	// hotSteps is the fraction of the kinds of steps at which faults are injected, and salt selects them.
	hotSteps   float64
	salt       uint64
	stepBudget int // how many more faults the steps of this episode may get

	faultsEndAt time.Time
	commands    int      // the operators' commands that are still running
	undo        []func() // what the operators have to put right again
}

// runSchedule injects episodes of faults, and then checks that the cluster recovers.
func runSchedule(c *Cluster) {
	s := &schedule{Cluster: c, hotSteps: pick(c.rand, 0, 0.05, 0.15, 0.4), salt: c.rand.Uint64()}
	share := pick(c.rand, 0.15, 0.3, 0.6)
	for !slices.ContainsFunc(s.kinds, func(k faultKind) bool { return k.changesRole }) {
		s.kinds = slices.DeleteFunc(slices.Clone(faultKinds), func(faultKind) bool { return !chance(c.rand, share) })
	}

	c.OnStep = s.atStep
	for range 3 + c.rand.IntN(6) {
		s.runEpisode()
	}
	c.OnStep = nil
	s.recover()
}

// runEpisode injects a few faults close together, and then leaves resilver some time.
func (s *schedule) runEpisode() {
	s.stepBudget = s.rand.IntN(4)
	for range pick(s.rand, 1, 1, 2, 2, 3, 4) {
		s.inject(s.pickTarget(nil))
		s.Sleep(pick(s.rand, 0, s.between(0, time.Second), s.between(0, 5*time.Second), s.between(0, 20*time.Second)))
	}
	s.Sleep(s.between(5*time.Second, 40*time.Second))
}

// pickTarget prefers the primary, and the node that is taking a step, if there is one.
func (s *schedule) pickTarget(stepping *Node) *Node {
	if stepping != nil && chance(s.rand, 0.5) {
		return stepping
	}
	if chance(s.rand, 0.35) {
		return s.Primary()
	}
	return pick(s.rand, s.Members...)
}

func (s *schedule) inject(n *Node) {
	kind := pick(s.rand, s.kinds...)
	if s.Failed() || kind.needsServer && n.isArbiter {
		return
	}
	d := pick(s.rand, s.between(0, 3*time.Second), s.between(3*time.Second, 20*time.Second), s.between(15*time.Second, 90*time.Second))
	d = d.Round(time.Millisecond)
	if end := machine.Now().Add(d); end.After(s.faultsEndAt) {
		s.faultsEndAt = end
	}
	kind.inject(s, n, d)
}

// atStep interrupts a sidecar at the kinds of steps that this run has selected.
func (s *schedule) atStep(step *Step) {
	hash := fnv.New64a()
	hash.Write([]byte(step.Name))
	hot := s.hotSteps
	if step.CanFail { // there are fewer kinds of statements, and they matter more
		hot *= 2
	}
	if float64((hash.Sum64()^s.salt)*0x9e3779b97f4a7c15)/math.MaxUint64 >= hot || s.stepBudget == 0 || chance(s.rand, 0.5) {
		return
	}

	s.stepBudget--
	s.note("at the step: %s %s", step.Node, step.Name)
	switch {
	case step.CanFail && chance(s.rand, 0.4):
		step.Err = pick[error](s.rand, mysqlsim.ErrDisconnect, &mysqlsim.Error{Number: 1317, Message: "Query execution was interrupted"})
	case chance(s.rand, 0.4):
		step.Node.KillSidecar(s.between(0, 10*time.Second).Round(time.Millisecond))
	default:
		s.inject(s.pickTarget(step.Node))
	}
	if chance(s.rand, 0.5) {
		s.inject(s.pickTarget(step.Node))
	}
}

// operate runs an operator's work in the background.
func (s *schedule) operate(work func()) {
	s.commands++
	go func() {
		work()
		s.commands--
	}()
}

// recover waits for the end of the faults. The operators then only undo what they have done themselves.
func (s *schedule) recover() {
	s.Sleep(s.faultsEndAt.Sub(machine.Now()))
	s.note("the faults have ended")
	s.waitFor(operatorPatience, s.whyOperatorsAreBusy) // a scan, for one, waits for a stopped thread

	for _, undo := range s.undo {
		undo()
	}
	s.Await("the operators have started their threads again", recoveryTimeout, func() (reason string) {
		for _, n := range s.Nodes {
			if n.StartThread(); n.intent.stopped != "" {
				reason = "that is not possible on " + n.Name
			}
		}
		return reason
	})
	s.Await("the operators' commands have ended", recoveryTimeout, s.whyOperatorsAreBusy)
	s.AwaitHealthy()
}

func (s *schedule) whyOperatorsAreBusy() string {
	if s.commands > 0 {
		return "one is still running"
	}
	return ""
}
