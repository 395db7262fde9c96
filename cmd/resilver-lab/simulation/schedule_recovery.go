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
		s.Sleep(100 * time.Millisecond) // nobody types two commands at the same instant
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
	for range time.Tick(15 * time.Second) {
		for _, n := range s.Nodes {
			switch guard := n.blockingGuard(); {
			case s.Ended():
			case s.isCalm() && n.refusesAccount: // the lock has come back with a clone
				_ = n.AlterReplicationAccount("ACCOUNT UNLOCK")
			case s.isCalm() && n.isKeptReadOnly():
				_, _ = n.Resilver("open")
			case s.isCalm() && n.shows(state.RowsExtra) && s.Primary().lastServer.HasRow(s.strayRow): // a repair has copied it since
				_, _ = n.Resilver("scan")
			case s.cannotReplicateAfterHealing(n):
				s.leaveToOperator(n, "breaker")
			case s.isCalm() && n.Source() == s.Primary() && n.shows(state.ErrantTransactions) && n.isReplicating():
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

// isKeptReadOnly reports whether the primary stays read-only because an operator has set it so.
func (n *Node) isKeptReadOnly() bool {
	own := n.ownStatus()
	return n == n.c.Primary() && n.operatorSetReadOnly && own != nil && own.Role == state.RolePrimary && own.Reason == state.NoSource
}

// cannotReplicateAfterHealing reports whether an operator has spoiled a rebuild or a flashback, which then opens the
// circuit breaker: by purging binary logs meanwhile, or by a changed row that a flashback leaves as it is.
func (s *schedule) cannotReplicateAfterHealing(n *Node) bool {
	st, _ := n.Server()
	own := n.ownStatus()
	if own == nil || own.Rebuild == nil || own.Rebuild.Step != state.StepVerify || st.Channel == nil {
		return false
	}
	return s.hasPurged && own.Reason == state.Purged && !st.Channel.ReceiverRunning && st.Channel.ReceiverErrno != 0 ||
		s.strayRow != 0 && own.Rebuild.Method == model.MethodFlashback && st.Channel.ApplierErrno != 0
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
		acknowledgers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return !n.Acknowledges(s.Primary()) })
		return s.commitsNeedAReplica() && len(acknowledgers) < 2
	case "donor": // its commits wait for replicas that all need a clone
		st, _ := s.Primary().Server()
		return st.Waiting > 0 && (s.needsOnlyAcknowledger() || s.hasPurged && s.commitsNeedAReplica())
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
