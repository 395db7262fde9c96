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
	// Silent is why that is not known; then neither is what rests on it.
	Silent error
	// UUID and Source are what it was found with, the latter an address, empty for none; Primary
	// is the node that was that.
	UUID, Source, Primary string
	Wanted                bool // although its replication runs, or did when it was last seen
	Needless              bool // by the node's present state, which is asked for a copy that has waited

	Copy     Answer // why the copy cannot be used, whatever the cluster does
	Changed  Answer // in what else the server is not as it was found
	Replaced Answer // by which node the primary was; not known while that does not answer
	Unfit    Answer // why the data that are to come do not fit the primary's
	Lost     Answer // the transactions that would be gone with the server's data; asked once it is closed
}

// Ask returns the guards that are asked at these moments. Without Facts they are those that
// Recheck, gossip and raft answer.
func Ask(at Moment, in Input, now time.Time) []model.Guard {
	g := guards{in: in, now: now, ownRole: in.LocalRole()}
	if in.Recheck != nil {
		g.recheck()
	}
	switch {
	case in.Facts != nil, at&Waited != 0:
		g.out = append(g.out, Decide(in, now).Guards...)
	case !in.Provision: // which has no role
		g.role()
	}
	if s := in.Recheck; in.Provision && s != nil && len(s.Self.Attached) > 0 { // the facts are older, and closing drops them
		g.add("provision", false, "refused", "other servers replicate from "+g.node()+": "+model.Few(s.Self.Attached))
	}
	return slices.DeleteFunc(overridden(g.out, in.Overrides()), func(g model.Guard) bool { return SpecOf(g.ID).CheckedAt&at == 0 })
}

func (g *guards) recheck() {
	s := g.in.Recheck
	g.answer("copy", s.Copy)
	primary := s.Replaced
	if primary == AnswerOf("", nil) && g.ownRole.Primary != s.Primary {
		primary.Err = "cannot tell which node " + g.node() + " should replicate from: " + cmp.Or(g.ownRole.Why, "it may be "+g.ownRole.Primary)
	}
	if s.Silent != nil {
		g.add("server", false, "not responding", s.Silent.Error())
		g.answer("same-primary", primary)
		return
	}
	g.answer("same-server", s.otherServer())
	if runs := s.Self.BothRun(); s.Needless && !s.Wanted && !runs {
		g.unknown("still-broken", g.node()+" currently has no fault that a rebuild would fix").Cure = "wait for the fault to recur, for example after `START REPLICA`; or, on " + g.node() + ", " + WaitingWays
	} else {
		g.add("still-broken", s.Wanted || !runs, fmt.Sprint(!runs), RunsAgain)
	}
	if g.answer("same-primary", primary); s.Replaced != AnswerOf("", nil) {
		return // there is nothing to hold the sets against
	}
	g.answer("copy-fits", s.Unfit)
	if lost := g.answer("nothing-lost", s.Lost); lost.Verdict == model.Fail {
		lost.Reason = g.node() + " has transactions that neither the clone nor the primary has: " + lost.Reason
		lost.Cure = CureOn("errant", g.node())
	}
}

// WaitingWays is what an operator can do about a copy that waits.
const WaitingWays = "run `resilver rebuild` to swap the clone in, or `resilver cancel` to discard it"

// RunsAgain is why a rebuild is given up that nobody has asked for.
const RunsAgain = "replication is running again"

// otherServer is how the server is not the one that was found.
func (s *Recheck) otherServer() Answer {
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
		return AnswerOf(why, nil)
	}
	return s.Changed
}
