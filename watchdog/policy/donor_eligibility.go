package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restartTime is how long a server that went away is taken to be restarting.
const restartTime = time.Minute

// donorEvaluation collects what speaks against one candidate.
type donorEvaluation struct {
	in      Input
	now     time.Time
	primary string // who that is
	reasons []string
	lasts   bool // one of the reasons does not pass by itself
}

// no is a reason that lasts until somebody mends it, or for long.
func (w *donorEvaluation) no(format string, args ...any) {
	w.yet(format, args...)
	w.lasts = true
}

// yet is a reason that passes by itself, and soon.
func (w *donorEvaluation) yet(format string, args ...any) {
	w.reasons = append(w.reasons, fmt.Sprintf(format, args...))
}

// earlier: a donor by whose fault a copy came to nothing is left alone for a while.
func (w *donorEvaluation) earlier(donor string) {
	if until, why := leftAlone(w.in.Lease.History, donor); until.After(w.now) {
		w.no("not used as a donor until %s: %s", state.StampOf(until), why)
	}
}

// judge applies the donor rule of docs/guards.md to one node. What the node says
// itself is newer than what gossip has of it.
func (w *donorEvaluation) judge(n state.NodeView, f DonorFacts) model.Candidate {
	c := model.Candidate{Name: n.Node}
	if f.State != nil && f.State.Report.Node == n.Node {
		n.Report, n.Age, n.HasReport = f.State.Report, 0, true
	}
	s := w.in.View.StateOf(n.Node, w.primary, w.in.Policy.MaxReportAge)
	switch w.node(n); {
	case !n.Fresh(w.in.Policy.MaxReportAge):
	case w.in.Facts == nil: // gossip can only say no
		w.unfit(s)
	case w.answered(f):
		s = f.State.State(n.Node, w.primary)
		w.answer(n, s, f)
	}
	c.Reasons = append([]string{}, w.reasons...)
	c.Eligible = len(w.reasons) == 0
	c.TemporarilyIneligible = len(w.reasons) > 0 && !w.lasts
	if !c.Eligible || w.in.Facts == nil {
		return c
	}
	c.Score = donorScore(s, n.Zone != "" && n.Zone == w.in.View.Nodes[w.in.View.Self].Zone)
	if failedLast(w.in, n.Node) {
		c.Score -= 1000
	}
	return c
}

// node judges by what gossip and raft say.
func (w *donorEvaluation) node(n state.NodeView) {
	if !n.Fresh(w.in.Policy.MaxReportAge) {
		w.no("%s", state.Condition{ID: state.SidecarUnreachable}.Message())
		return
	}
	if !n.MayDonate {
		w.no("configured never to be a donor")
	}
	if slices.Contains(w.in.Lease.Downgraded, n.Node) { // it cannot check the token
		w.no("%s", state.OutdatedSidecarMessage(n.Node))
	}
	if busy := backuping(w.in.Lease, n.Node); busy != "" {
		w.yet("%s", busy)
	}
}

// answered says that the candidate has, and that there is something to hold its answer against.
func (w *donorEvaluation) answered(f DonorFacts) bool {
	switch {
	case f.Err != "":
		w.no("did not respond: %s", f.Err)
	case f.State == nil:
		w.no("was not queried")
	case !w.in.Facts.known() || w.in.Facts.PrimaryErr != "":
		w.no("cannot be evaluated until the other safety checks pass")
	default:
		return true
	}
	return false
}

// unfit notes the conditions that keep a node from giving a copy, of several of one kind the
// gravest. A server that is restarted is back in a moment, or not at all.
func (w *donorEvaluation) unfit(s state.State) {
	for _, c := range s.Blockers(state.Donate) {
		says := s.MessageFor(c)
		if c.Quoted != "" && !c.Is(state.ThreadFault|state.HostFault) { // which `status` has, and a record need not keep
			says += ": " + c.Quoted
		}
		switch soon := c.Is(state.Unresponsive|state.Temporary) && !c.Is(state.DataFault) && w.now.Sub(c.Since.Time) <= restartTime; {
		case c.ID == state.SecondHand, c.ID == state.NotReplicating && s.Is(state.ThreadFault), c.Is(state.ThreadFault) && c != s.Find(state.ThreadFault):
		case soon:
			w.yet("%s", says)
		default:
			w.no("%s", says)
		}
	}
}

// answer judges the candidate's own answer.
func (w *donorEvaluation) answer(n state.NodeView, s state.State, f DonorFacts) {
	w.unfit(s)
	obs, contents := f.State.Observation, f.State.Contents
	if !obs.Reachable {
		w.lasts = w.lasts || s.Role != state.RolePrimary && n.Channels == 0 // a former primary would be no donor then either
		return
	}
	self := w.in.Facts.Self
	if obs.Executed == "" {
		w.no("is empty: it has executed no transactions")
	}
	if obs.Flavor != self.Flavor || obs.VersionNumber/100 != self.VersionNumber/100 {
		w.no("runs %s %s, but %s runs %s %s", obs.Flavor, obs.Version, w.in.View.Self, self.Flavor, self.Version)
	}
	switch m := w.in.method(); {
	case s.Is(state.DataFault) && s.May(state.Donate) == state.No: // which it says here, too, for earlier releases
	case contents.Err != "":
		w.yet("its tables could not be inspected: %s", contents.Err)
	case m == "clone" || m == "mariabackup":
		for _, lack := range contents.MissingForClone {
			w.no("%s", lack)
		}
	}
	if full := obs.WhyNoCloneConnections(); full != "" {
		w.yet("%s", full)
	}
	if held := contents.Engines; len(held) > 0 && !slices.Contains(w.in.Override, "engines") {
		w.no("has tables that would be empty in a clone: %s", strings.Join(held, ", "))
	}
	switch most := w.in.Policy.Donor.MaxLag; {
	case s.Role == state.RolePrimary || s.May(state.Donate) != state.Yes:
	case !s.Lag.Known:
		w.no("its replication lag is unknown")
	case s.Lag.Behind > most:
		w.no("lags by %s; the limit is %s", s.Lag.Behind, most)
	}
	w.sets(f)
}

// sets judges what it has executed: it may only have to catch up.
func (w *donorEvaluation) sets(f DonorFacts) {
	if !w.in.Drill { // which loses nothing
		w.holds(f.Missing, "lacks transactions that "+w.in.View.Self+" needs", w.yet)
	}
	if f.Node != w.primary {
		w.holds(f.Purged, "lacks transactions that the primary has purged", w.no)
		w.holds(f.Errant, "has errant transactions", w.no)
	}
}

func (w *donorEvaluation) holds(a CheckResult, what string, say func(string, ...any)) {
	if a.UnknownReason() != "" {
		w.no("cannot tell whether it %s: %s", what, a.UnknownReason())
	} else if a.Problem != "" {
		say("%s: %s", what, a.Problem)
	}
}
