package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Recheck compares the local server and its primary with what a rebuild found at its start, just before the rebuild
// replaces the data. It is small and quick to gather, because the server may be offline meanwhile.
type Recheck struct {
	// Self is the server's response or last known state. It omits replicas that report that they have left the
	// server.
	Self state.Observation
	// ObserveErr is why Self is unknown. Everything that depends on Self is then unknown too.
	ObserveErr error

	UUID        string // the server's UUID at the start
	Source      string // its source's address at the start; empty for none
	Primary     string // the primary's node name; a clone follows a role change
	Forced      bool   // rebuild even if replication is running, or was when last seen
	Unnecessary bool   // the node's current state needs no rebuild; only checked for a pending clone

	Copy             CheckResult // why the clone is unusable, regardless of the cluster
	Changed          CheckResult // how else the server has changed
	PrimaryChanged   CheckResult // how the primary has changed; unknown while it does not respond
	Incompatible     CheckResult // why the new data is incompatible with the primary's
	LostTransactions CheckResult // what would be lost with the old data; checked once the server is offline
}

// EvaluateGuards evaluates the safety checks that apply at the given stages of a rebuild. in.Facts holds the results of
// querying the servers. in.Recheck holds a last, quick probe from just before the data is replaced. If in.Facts is nil,
// the result has only the checks that in.Recheck, gossip and Raft can answer.
func EvaluateGuards(stages GuardStage, in Input, now time.Time) []model.Guard {
	e := evaluator{in: in, now: now, localRole: in.LocalRole()}
	if in.Recheck != nil {
		e.recheck()
	}

	switch {
	case in.Facts != nil, stages&AtResume != 0:
		e.results = append(e.results, Decide(in, now).Guards...)
	case in.Restore != nil:
		e.checkRestoreRole()
	case !in.provisions(): // an empty server has no role
		e.checkRole()
	}

	// A replica may have connected since in.Facts was gathered. Check again, because going offline would disconnect it.
	recheck := in.Recheck
	if in.provisions() && recheck != nil && len(recheck.Self.Attached) > 0 {
		e.require("provision", false, "refused",
			"other servers replicate from "+e.node()+": "+model.AbbreviateList(recheck.Self.Attached))
	}

	guards := applyOverrides(e.results, in.Overrides())
	return slices.DeleteFunc(guards, func(guard model.Guard) bool { return SpecOf(guard.ID).CheckedAt&stages == 0 })
}

// recheck evaluates the safety checks that run just before a rebuild replaces the data. The local mysqld and its
// primary must not have changed since the rebuild began. The rebuild must still be needed, the clone must be usable,
// and no transaction may be lost.
func (e *evaluator) recheck() {
	latest := e.in.Recheck
	e.fromResult("copy", latest.Copy)
	if e.in.Restore != nil {
		e.recheckRestore()
		return
	}

	primary := latest.PrimaryChanged
	if primary == CheckResultOf("", nil) && e.localRole.Primary != latest.Primary {
		primary.Err = "cannot tell which node " + e.node() + " should replicate from: " +
			cmp.Or(e.localRole.Why, "it may be "+e.localRole.Primary)
	}

	if latest.ObserveErr != nil {
		e.require("server", false, "not responding", latest.ObserveErr.Error())
		e.fromResult("same-primary", primary)
		return
	}

	e.fromResult("same-server", latest.serverChange())

	running := latest.Self.BothThreadsRunning()
	if latest.Unnecessary && !latest.Forced && !running {
		guard := e.unknown("still-broken", e.node()+" currently has no fault that a rebuild would fix")
		guard.Hint = "wait for the fault to recur, for example after `START REPLICA`; or, on " + e.node() + ", " + PendingCopyHint
	} else {
		e.require("still-broken", latest.Forced || !running, fmt.Sprint(!running), ReasonReplicationResumed)
	}

	e.fromResult("same-primary", primary)
	if latest.PrimaryChanged != CheckResultOf("", nil) {
		return // there is no primary to compare the GTID sets with
	}

	e.fromResult("copy-fits", latest.Incompatible)
	if lost := e.fromResult("nothing-lost", latest.LostTransactions); lost.Verdict == model.Fail {
		lost.Reason = e.node() + " has transactions that neither the clone nor the primary has: " + lost.Reason
		lost.Hint = GuardHintForNode("errant", e.node())
		if e.in.Policy.ArchivesErrant() {
			lost.Hint = "stop whatever writes to " + e.node() + ", then run `resilver rebuild` on " + e.node() + " to archive these transactions too"
		}
	}
}

// PendingCopyHint tells the operator what to do with a finished clone that is waiting to be swapped in.
const PendingCopyHint = "run `resilver rebuild` to swap the clone in, or `resilver cancel` to discard it"

// ReasonReplicationResumed is why an automatic rebuild is abandoned when the fault has cleared.
const ReasonReplicationResumed = "replication is running again"

// serverChange checks that the local mysqld and its replication source are the same as at the start of the rebuild. If
// not, the result's Problem describes the change. If so, it returns r.Changed, the result of checking the server for
// other changes.
func (r *Recheck) serverChange() CheckResult {
	change := ""
	source := r.Self.Source()
	switch {
	case r.Self.ServerUUID != r.UUID:
		change = "a different mysqld is now listening on the socket"
	case r.Source == "" && len(r.Self.Sources) > 0:
		change = fmt.Sprintf("mysqld now replicates from %s", r.Self.Sources[0].Address())
	case r.Source == "": // it had no source and still has none
	case source == nil:
		change = fmt.Sprintf("mysqld now has %d replication sources instead of one and may have been promoted", len(r.Self.Sources))
	case source.Address() != r.Source:
		change = fmt.Sprintf("the replication source is now %s instead of %s", source.Address(), r.Source)
	}

	if change != "" {
		return CheckResultOf(change, nil)
	}

	return r.Changed
}
