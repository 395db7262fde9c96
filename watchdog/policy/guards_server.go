package policy

import (
	"cmp"
	"fmt"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkServer requires that the local server's state is known, and checks its replication setup. If the state is
// unknown, the guards that depend on it are omitted, so that one cause is reported once.
func (e *evaluator) checkServer() {
	facts := e.in.Facts
	if facts == nil {
		return
	}

	const id = "server"
	suffix := ""
	down := facts.Down
	switch {
	case down == nil:
		e.pass(id, "responding")
	case down.Dead.UnknownReason() != "" && facts.Self.Failure.ServerResponded():
		reason, hint := facts.Self.ExplainFailure(e.node(), "")
		e.unknown(id, reason).Hint = hint
		return
	case down.Dead.UnknownReason() != "":
		guard := e.unknown(id, down.describe()+": "+down.Dead.UnknownReason())
		guard.Hint = cmp.Or(e.in.State.HostFaultHint(e.node()), facts.Self.Failure.Hint(e.node()))
		return
	case down.StopCauseUnknown && !e.in.Manual && e.in.Wiped == nil:
		e.require(id, false, down.describe(),
			down.describe()+", and the service manager cannot tell a crash from a deliberate stop; run `resilver rebuild` on "+e.node())
	default:
		guard := e.require(id, down.Dead.Problem == "", down.describe(), down.describe()+": "+down.Dead.Problem)
		if guard.Verdict != model.Pass {
			guard.Hint = cmp.Or(e.in.State.HostFaultHint(e.node()), state.FailureDown.Hint(e.node()))
		}
		suffix = ", as last seen"
	}

	if !facts.serverKnown() {
		return
	}

	e.checkChannels(suffix)
	e.checkNotDelayedOrFiltered(suffix)
}

// refuseUnreachableServer fails the check "server" for an operation that needs to query the local mysqld. ifDown is the
// advice for a mysqld that does not respond.
func (e *evaluator) refuseUnreachableServer(ifDown string) {
	reason, hint := e.in.Facts.Self.ExplainFailure(e.node(), ifDown)
	guard := e.require("server", false, "unreachable", reason)
	guard.Want, guard.Hint = "responding", hint
}

// checkNotDelayedOrFiltered requires that the replica is meant to have the primary's data. suffix is as for checkChannels.
func (e *evaluator) checkNotDelayedOrFiltered(suffix string) {
	if source := cmp.Or(e.in.Facts.Self.Source(), e.in.Facts.RemovedSource); source != nil {
		e.require("not-delayed", source.Delay == 0, formatDuration(source.Delay)+suffix,
			e.node()+" is a delayed replica (SOURCE_DELAY)")
		e.require("same-filters", source.Filters == "", textOrNone(source.Filters)+suffix,
			"a clone would include data that the replication filters on "+e.node()+" exclude")
	}
}

// checkChannels requires that the server has one replication channel, and is not a Group Replication or Galera member.
// Having no channel is allowed for a node that is to rejoin as a replica, and for an empty server (--provision).
// suffix, such as ", as last seen", is appended to the values that the checks show.
func (e *evaluator) checkChannels(suffix string) {
	facts := e.in.Facts
	channels := len(facts.Self.Sources)
	reason := e.node() + " has several replication channels, and a rebuild restores only one"
	if channels == 0 {
		reason = e.node() + " has no replication source and may have been promoted"
	}

	e.require("single-source", channels == 1 || channels == 0 && e.in.Rejoin, fmt.Sprint(channels)+suffix, reason)
	e.require("asynchronous", !facts.Self.GroupMember, fmt.Sprint(facts.Self.GroupMember)+suffix,
		e.node()+" is a Group Replication or Galera member")
}

// OfflineBlockers describes the sessions that would block taking the local server offline, or be interrupted by it.
type OfflineBlockers struct {
	CheckResult
	SessionIDs []uint64 // the blocking sessions, as far as they are known
}

// checkOfflineBlockers requires that no backup, lock or long statement would block taking the local server offline. The
// server thus stays in service until nothing blocks that step, and no clone is made that could not be swapped in.
func (e *evaluator) checkOfflineBlockers() {
	blockers := e.in.Facts.OfflineBlockers
	guard := e.fromResult("closable", blockers.CheckResult)
	if guard.Verdict != model.Fail {
		return
	}

	if len(blockers.SessionIDs) == 0 {
		guard.Hint = "wait for the backup on " + e.node() + " to finish, or stop it; mysqld does not report which session holds the lock, so do not kill sessions by guessing"
		return
	}

	kills := make([]string, len(blockers.SessionIDs))
	for i, id := range blockers.SessionIDs {
		kills[i] = fmt.Sprintf("`KILL %d`", id)
	}

	guard.Hint = "wait for it to finish, or run " + strings.Join(kills, ", ") + " on " + e.node()
}
