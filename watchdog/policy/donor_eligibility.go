package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restartGracePeriod is how long a server that went away is taken to be restarting.
const restartGracePeriod = time.Minute

// donorEvaluation collects what speaks against one candidate.
type donorEvaluation struct {
	in         Input
	now        time.Time
	primary    string // who that is
	reasons    []string
	persistent bool // one of the reasons does not pass by itself
}

// reject is a reason that lasts until somebody mends it, or for long.
func (w *donorEvaluation) reject(format string, args ...any) {
	w.rejectForNow(format, args...)
	w.persistent = true
}

// rejectForNow is a reason that passes by itself, and soon.
func (w *donorEvaluation) rejectForNow(format string, args ...any) {
	w.reasons = append(w.reasons, fmt.Sprintf(format, args...))
}

// checkBackoff: a donor by whose fault a copy came to nothing is left alone for a while.
func (w *donorEvaluation) checkBackoff(donor string) {
	if until, why := donorBackoff(w.in.Lease.History, donor); until.After(w.now) {
		w.reject("not used as a donor until %s: %s", state.StampOf(until), why)
	}
}

// evaluate applies the donor rule of docs/guards.md to one node. What the node says
// itself is newer than what gossip has of it.
func (w *donorEvaluation) evaluate(n state.NodeView, f DonorFacts) model.Candidate {
	c := model.Candidate{Name: n.Node}
	if f.State != nil && f.State.Report.Node == n.Node {
		n.Report, n.Age, n.HasReport = f.State.Report, 0, true
	}
	s := w.in.View.StateOf(n.Node, w.primary, w.in.Policy.MaxReportAge)
	switch w.checkReport(n); {
	case !n.Fresh(w.in.Policy.MaxReportAge):
	case w.in.Facts == nil: // gossip can only say no
		w.checkConditions(s)
	case w.checkResponded(f):
		s = f.State.State(n.Node, w.primary)
		w.checkResponse(n, s, f)
	}
	c.Reasons = append([]string{}, w.reasons...)
	c.Eligible = len(w.reasons) == 0
	c.TemporarilyIneligible = len(w.reasons) > 0 && !w.persistent
	if !c.Eligible || w.in.Facts == nil {
		return c
	}
	c.Score = donorScore(s, n.Zone != "" && n.Zone == w.in.View.Nodes[w.in.View.Self].Zone)
	if lastRebuildFailedWith(w.in, n.Node) {
		c.Score -= 1000
	}
	return c
}

// checkReport judges by what gossip and raft say.
func (w *donorEvaluation) checkReport(n state.NodeView) {
	if !n.Fresh(w.in.Policy.MaxReportAge) {
		w.reject("%s", state.Condition{ID: state.SidecarUnreachable}.Message())
		return
	}
	if !n.MayDonate {
		w.reject("configured never to be a donor")
	}
	if slices.Contains(w.in.Lease.Downgraded, n.Node) { // it cannot check the token
		w.reject("%s", state.OutdatedSidecarMessage(n.Node))
	}
	if busy := busyReason(w.in.Lease, n.Node); busy != "" {
		w.rejectForNow("%s", busy)
	}
}

// checkResponded says that the candidate has, and that there is something to hold its answer against.
func (w *donorEvaluation) checkResponded(f DonorFacts) bool {
	switch {
	case f.Err != "":
		w.reject("did not respond: %s", f.Err)
	case f.State == nil:
		w.reject("was not queried")
	case !w.in.Facts.serverKnown() || w.in.Facts.PrimaryErr != "":
		w.reject("cannot be evaluated until the other safety checks pass")
	default:
		return true
	}
	return false
}

// checkConditions notes the conditions that keep a node from giving a copy, of several of one kind the
// gravest. A server that is restarted is back in a moment, or not at all.
func (w *donorEvaluation) checkConditions(s state.State) {
	for _, c := range s.Blockers(state.Donate) {
		says := s.MessageFor(c)
		if c.Quoted != "" && !c.Is(state.ThreadFault|state.HostFault) { // which `status` has, and a record need not keep
			says += ": " + c.Quoted
		}
		switch soon := c.Is(state.Unresponsive|state.Temporary) && !c.Is(state.DataFault) && w.now.Sub(c.Since.Time) <= restartGracePeriod; {
		case c.ID == state.SecondHand, c.ID == state.NotReplicating && s.Is(state.ThreadFault), c.Is(state.ThreadFault) && c != s.Find(state.ThreadFault):
		case soon:
			w.rejectForNow("%s", says)
		default:
			w.reject("%s", says)
		}
	}
}

// checkResponse judges the candidate's own answer.
func (w *donorEvaluation) checkResponse(n state.NodeView, s state.State, f DonorFacts) {
	w.checkConditions(s)
	obs, contents := f.State.Observation, f.State.Contents
	if !obs.Reachable {
		w.persistent = w.persistent || s.Role != state.RolePrimary && n.Channels == 0 // a former primary would be no donor then either
		return
	}
	self := w.in.Facts.Self
	if obs.Executed == "" {
		w.reject("is empty: it has executed no transactions")
	}
	if obs.Flavor != self.Flavor || obs.VersionNumber/100 != self.VersionNumber/100 {
		w.reject("runs %s %s, but %s runs %s %s", obs.Flavor, obs.Version, w.in.View.Self, self.Flavor, self.Version)
	}
	switch m := w.in.cloneMethod(); {
	case s.Is(state.DataFault) && s.May(state.Donate) == state.No: // which it says here, too, for earlier releases
	case contents.Err != "":
		w.rejectForNow("its tables could not be inspected: %s", contents.Err)
	case m == "clone" || m == "mariabackup":
		for _, lack := range contents.MissingForClone {
			w.reject("%s", lack)
		}
	}
	if full := obs.WhyNoCloneConnections(); full != "" {
		w.rejectForNow("%s", full)
	}
	if held := contents.Engines; len(held) > 0 && !slices.Contains(w.in.Override, "engines") {
		w.reject("has tables that would be empty in a clone: %s", strings.Join(held, ", "))
	}
	switch most := w.in.Policy.Donor.MaxLag; {
	case s.Role == state.RolePrimary || s.May(state.Donate) != state.Yes:
	case !s.Lag.Known:
		w.reject("its replication lag is unknown")
	case s.Lag.Behind > most:
		w.reject("lags by %s; the limit is %s", s.Lag.Behind, most)
	}
	w.checkGTIDs(f)
}

// checkGTIDs judges what it has executed: it may only have to catch up.
func (w *donorEvaluation) checkGTIDs(f DonorFacts) {
	if !w.in.Drill { // which loses nothing
		w.applyResult(f.Missing, "lacks transactions that "+w.in.View.Self+" needs", w.rejectForNow)
	}
	if f.Node != w.primary {
		w.applyResult(f.Purged, "lacks transactions that the primary has purged", w.reject)
		w.applyResult(f.Errant, "has errant transactions", w.reject)
	}
}

func (w *donorEvaluation) applyResult(a CheckResult, what string, say func(string, ...any)) {
	if a.UnknownReason() != "" {
		w.reject("cannot tell whether it %s: %s", what, a.UnknownReason())
	} else if a.Problem != "" {
		say("%s: %s", what, a.Problem)
	}
}
