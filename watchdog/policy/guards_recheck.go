package policy

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Recheck is how a server and its primary stand by what a rebuild has found, once that is about to
// replace the server's data. It is little, and quickly asked: the server may be closed meanwhile.
type Recheck struct {
	// Self is the server as it answers, or as it was last seen, without the replicas that say
	// themselves that they have left it.
	Self state.Observation
	// ObserveErr is why that is not known; then neither is what rests on it.
	ObserveErr error
	// UUID and Source are what it was found with, the latter an address, empty for none; Primary
	// is the node that was that.
	UUID, Source, Primary string
	Forced                bool // although its replication runs, or did when it was last seen
	Unnecessary           bool // by the node's present state, which is asked for a copy that has waited

	Copy             CheckResult // why the copy cannot be used, whatever the cluster does
	Changed          CheckResult // in what else the server is not as it was found
	PrimaryChanged   CheckResult // by which node the primary was; not known while that does not answer
	Incompatible     CheckResult // why the data that are to come do not fit the primary's
	LostTransactions CheckResult // the transactions that would be gone with the server's data; asked once it is closed
}

// EvaluateGuards returns the guards that are asked at these moments. Without Facts they are those that
// Recheck, gossip and raft answer.
func EvaluateGuards(at GuardStage, in Input, now time.Time) []model.Guard {
	g := evaluator{in: in, now: now, localRole: in.LocalRole()}
	if in.Recheck != nil {
		g.recheck()
	}
	switch {
	case in.Facts != nil, at&AtResume != 0:
		g.results = append(g.results, Decide(in, now).Guards...)
	case !in.Provision: // which has no role
		g.checkRole()
	}
	if s := in.Recheck; in.Provision && s != nil && len(s.Self.Attached) > 0 { // the facts are older, and closing drops them
		g.require("provision", false, "refused", "other servers replicate from "+g.node()+": "+model.AbbreviateList(s.Self.Attached))
	}
	return slices.DeleteFunc(applyOverrides(g.results, in.Overrides()), func(g model.Guard) bool { return SpecOf(g.ID).CheckedAt&at == 0 })
}

func (g *evaluator) recheck() {
	s := g.in.Recheck
	g.fromResult("copy", s.Copy)
	primary := s.PrimaryChanged
	if primary == CheckResultOf("", nil) && g.localRole.Primary != s.Primary {
		primary.Err = "cannot tell which node " + g.node() + " should replicate from: " + cmp.Or(g.localRole.Why, "it may be "+g.localRole.Primary)
	}
	if s.ObserveErr != nil {
		g.require("server", false, "not responding", s.ObserveErr.Error())
		g.fromResult("same-primary", primary)
		return
	}
	g.fromResult("same-server", s.serverChange())
	if runs := s.Self.BothThreadsRunning(); s.Unnecessary && !s.Forced && !runs {
		g.unknown("still-broken", g.node()+" currently has no fault that a rebuild would fix").Hint = "wait for the fault to recur, for example after `START REPLICA`; or, on " + g.node() + ", " + PendingCopyHint
	} else {
		g.require("still-broken", s.Forced || !runs, fmt.Sprint(!runs), ReasonReplicationResumed)
	}
	if g.fromResult("same-primary", primary); s.PrimaryChanged != CheckResultOf("", nil) {
		return // there is nothing to hold the sets against
	}
	g.fromResult("copy-fits", s.Incompatible)
	if lost := g.fromResult("nothing-lost", s.LostTransactions); lost.Verdict == model.Fail {
		lost.Reason = g.node() + " has transactions that neither the clone nor the primary has: " + lost.Reason
		lost.Hint = GuardHintForNode("errant", g.node())
	}
}

// PendingCopyHint is what an operator can do about a copy that waits.
const PendingCopyHint = "run `resilver rebuild` to swap the clone in, or `resilver cancel` to discard it"

// ReasonReplicationResumed is why a rebuild is given up that nobody has asked for.
const ReasonReplicationResumed = "replication is running again"

// serverChange is how the server is not the one that was found.
func (s *Recheck) serverChange() CheckResult {
	why, src := "", s.Self.Source()
	switch {
	case s.Self.ServerUUID != s.UUID:
		why = "a different mysqld is now listening on the socket"
	case s.Source == "" && len(s.Self.Sources) > 0:
		why = fmt.Sprintf("mysqld now replicates from %s", s.Self.Sources[0].Address())
	case s.Source == "":
	case src == nil:
		why = fmt.Sprintf("mysqld now has %d replication sources instead of one and may have been promoted", len(s.Self.Sources))
	case src.Address() != s.Source:
		why = fmt.Sprintf("the replication source is now %s instead of %s", src.Address(), s.Source)
	}
	if why != "" {
		return CheckResultOf(why, nil)
	}
	return s.Changed
}
