//go:build simulation

package simulation

import (
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql/mysqlsim"
	"resilver/watchdog/state"
)

// This file checks that the cluster recovers, and holds everything that an operator may do for that.

// calmTime is how long after the last fault resilver may still be busy with it.
const calmTime = 45 * time.Second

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
	s.AwaitHealthy()
	s.note("the cluster is healthy")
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

// attend does what the manual leaves to an operator by design, until the run ends. Any other safety check must pass in
// the end.
func (s *schedule) attend() {
	wasChained := map[*Node]bool{}
	for range time.Tick(15 * time.Second) {
		for _, n := range s.Nodes {
			switch guard := n.blockingGuard(); {
			case s.Ended():
			case s.isCalm() && n.refusesAccount: // the lock has come back with a clone
				_ = n.AlterReplicationAccount("ACCOUNT UNLOCK")
			case s.isCalm() && n.waitsForAWrongTime():
				s.leaveToOperator(n, "broken-long-enough")
			case s.strayRow != 0 && n.isStuckAfterFlashback():
				s.leaveToOperator(n, "breaker")
			case s.isLeftInSourceChange(n):
				n.resumeReplication()
			case s.isLeftInChain(n):
				s.note("an operator points %s at the primary", n)
				_ = n.ReplicateFrom(s.Primary())
				wasChained[n] = true
			case s.isCalm() && n.Source() == s.Primary() && n.shows(state.ErrantTransactions) && (wasChained[n] || n.isReplicating()):
				s.heal(n, "rejoin")
			case (guard == "not-delayed" || guard == "same-filters") && s.Replicas[n.Name] != (ReplicaSettings{}):
				s.heal(n, n.healingCommand())
			case s.needsOperator(guard):
				s.leaveToOperator(n, guard)
			case s.isCalm() && n != s.Primary() && n.status != nil && n.status.Backups.IsFailing():
				_, _ = n.Resilver("backup") // resilver's own next attempt comes too late for a run
			}
		}
	}
}

// isCalm reports whether the faults have ended a while ago, and the operators have finished.
func (s *schedule) isCalm() bool {
	return machine.Now().Sub(s.faultsEndAt) > 20*time.Second && s.commands == 0 && len(s.undo) == 0
}

func (s *schedule) leaveToOperator(n *Node, guard string) {
	s.note("%s needs an operator because of the safety check %s, which ends this run", n, guard)
	s.leftToOperator = guard
}

// isLeftInSourceChange reports whether resilver has given up a change of the source in the middle, because the primary
// has refused the login or has purged binary logs that the replica needs.
func (s *schedule) isLeftInSourceChange(n *Node) bool {
	st, _ := n.Server()
	own := n.ownStatus()
	switch {
	case !s.isCalm(), own == nil, n == s.Primary(), n.hasStoppedThread(), !n.wasRefused && !s.hasPurged:
		return false
	case st.Channel == nil:
		return own.Reason == state.NoSource
	}
	return !st.Channel.ReceiverRunning && st.Channel.ReceiverErrno == 0 && n.showsStopWithoutHold()
}

// resumeReplication does what `resilver status` advises.
func (n *Node) resumeReplication() {
	if st, _ := n.Server(); st.Channel == nil {
		_, _ = n.Resilver("rejoin")
		return
	}
	n.c.note("an operator starts replication on %s", n)
	n.mayAcknowledgeLate = true
	_ = n.SQL(n.c.Say("START REPLICA"))
}

// isStuckAfterFlashback reports whether a flashback has met rows that differ for another reason. It then fails.
func (n *Node) isStuckAfterFlashback() bool {
	st, _ := n.Server()
	own := n.ownStatus()
	return own != nil && own.Rebuild != nil && own.Rebuild.Method == model.MethodFlashback && own.Rebuild.Step == state.StepVerify &&
		st.Channel != nil && st.Channel.ApplierErrno != 0
}

// waitsForAWrongTime reports whether the node's fault is dated in the future, by a clock that has been set back since.
func (n *Node) waitsForAWrongTime() bool {
	own := n.ownStatus()
	return own != nil && slices.ContainsFunc(own.Conditions, func(c state.Condition) bool { return c.Since.Sub(machine.Now()) > time.Minute })
}

// isLeftInChain reports whether a replica that could not be repointed still replicates through its former source.
func (s *schedule) isLeftInChain(n *Node) bool {
	st, _ := n.Server()
	primary, _ := s.Primary().Server()
	isChained := n != s.Primary() && n.Source() != s.Primary() && st.Channel != nil && st.Channel.Connected && st.Channel.ApplierRunning
	return s.isCalm() && primary.Writable && isChained && (n.mayHaveMissedChange || n.wasRefused)
}

func (n *Node) isReplicating() bool { return n.servedSince(machine.Now().Add(-time.Second)) }

// shows reports whether the node's own status has a condition.
func (n *Node) shows(id state.ID) bool {
	own := n.ownStatus()
	return own != nil && slices.ContainsFunc(own.Conditions, func(c state.Condition) bool { return c.ID == id })
}

// needsOperator reports whether this run has the cause for which the manual lets a safety check block for good.
func (s *schedule) needsOperator(guard string) bool {
	if machine.Now().Sub(s.faultsEndAt) < calmTime {
		return false
	}
	switch guard {
	case "errant": // they cannot be archived
		return s.hasPurged || s.Engine == mysqlsim.MariaDB && slices.ContainsFunc(s.Nodes, (*Node).wasPrimaryTwice)
	case "semi-sync": // no other replica acknowledges
		return s.SemiSync == Strict || s.SemiSync == OptionFiles
	case "donor": // its commits wait for the replica that needs the clone
		st, _ := s.Primary().Server()
		return st.Waiting > 0 && s.needsOnlyAcknowledger()
	}
	return false
}

// blockingGuard returns the safety check that keeps resilver from healing the node, according to its status, or "".
func (n *Node) blockingGuard() string {
	if own := n.ownStatus(); own != nil {
		for _, c := range own.Outlook {
			if slices.Contains([]state.ID{state.RecoveryBlocked, state.RejoinBlocked, state.RebuildBlocked, state.SwapBlocked}, c.ID) {
				return c.Object
			}
		}
	}
	return ""
}

// healingCommand returns the command that the node's status calls for.
func (n *Node) healingCommand() string {
	if own := n.ownStatus(); own != nil && slices.ContainsFunc(own.Outlook, func(c state.Condition) bool { return c.ID == state.RejoinBlocked }) {
		return "rejoin"
	}
	return "rebuild"
}

// heal runs rebuild or rejoin, and lets it keep the replica's delay and filter.
func (s *schedule) heal(n *Node, command string) {
	output, _ := n.Resilver(command, "--override", "not-delayed", "--override", "same-filters")
	for _, guard := range []string{"errant", "semi-sync", "donor"} {
		if strings.Contains(output, "FAIL  "+guard+":") && s.needsOperator(guard) {
			s.leaveToOperator(n, guard)
		}
	}
}
