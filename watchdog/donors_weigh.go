package watchdog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// restartTime is how long a server that went away is taken to be restarting.
const restartTime = time.Minute

// weighing collects what speaks against one candidate.
type weighing struct {
	in      Input
	now     time.Time
	primary bool // the candidate is the primary
	reasons []string
	lasts   bool // one of the reasons does not pass by itself
}

// no is a reason that lasts until somebody mends it, or for long.
func (w *weighing) no(format string, args ...any) {
	w.yet(format, args...)
	w.lasts = true
}

// yet is a reason that passes by itself, and soon.
func (w *weighing) yet(format string, args ...any) {
	w.reasons = append(w.reasons, fmt.Sprintf(format, args...))
}

// earlier: a donor by whose fault a copy came to nothing is left alone for a while.
func (w *weighing) earlier(donor string) {
	if until, why := leftAlone(w.in.Lease.History, donor); until.After(w.now) {
		w.no("left alone until %s: %s", StampOf(until), why)
	}
}

// judge applies the donor rule of docs/guards.md to one node. What the node says
// itself is newer than what gossip has of it.
func (w *weighing) judge(n NodeView, f DonorFacts) Candidate {
	c := Candidate{Name: n.Node}
	if f.State != nil && f.State.Report.Node == n.Node {
		n.Report, n.Age, n.Heard = f.State.Report, 0, true
	}
	if w.node(n); w.in.Facts != nil && n.Fresh(w.in.Policy.Fresh) {
		w.answer(n, f)
	}
	c.Reasons = append([]string{}, w.reasons...)
	c.Fit = len(w.reasons) == 0 && (w.in.Facts != nil || n.Reachable)
	c.Wait = len(w.reasons) > 0 && !w.lasts
	if !c.Fit || w.in.Facts == nil {
		return c
	}
	c.Score = donorScore(f, w.primary, n.Zone != "" && n.Zone == w.in.View.Nodes[w.in.View.Self].Zone)
	if failedLast(w.in, n.Node) {
		c.Score -= 1000
	}
	return c
}

// node judges by what gossip and raft say.
func (w *weighing) node(n NodeView) {
	if !n.Fresh(w.in.Policy.Fresh) {
		w.no("no fresh report")
		return
	}
	if !n.MayDonate {
		w.no("configured never to be a donor")
	}
	if busy := backuping(w.in.Lease, n.Node); busy != "" {
		w.yet("%s", busy)
	}
	// What is left to a drill then is to remove its copy, without the lease.
	if n.Progress != nil && !(n.Progress.Drill() && n.Progress.Step == StepSettle) {
		w.no("is being rebuilt")
	}
}

// answer judges the candidate's own answer.
func (w *weighing) answer(n NodeView, f DonorFacts) {
	switch {
	case f.Err != "":
		w.no("did not answer: %s", f.Err)
		return
	case f.State == nil:
		w.no("was not asked")
		return
	case !w.in.Facts.known() || w.in.Facts.PrimaryErr != "":
		w.no("nothing to compare it with (see the guards)")
		return
	}
	obs, contents := f.State.Observation, f.State.Contents
	if !obs.Reachable {
		w.unreachable(n, f.State)
		return
	}
	self := w.in.Facts.Self
	if obs.Executed == "" {
		w.no("is empty: it has executed nothing")
	}
	if obs.Flavor != self.Flavor || obs.VersionNumber/100 != self.VersionNumber/100 {
		w.no("runs %s %s, this node %s %s", obs.Flavor, obs.Version, self.Flavor, self.Version)
	}
	if d := f.State.Diagnosis; !FlawOf(d.Reason).MayGive() && !w.primary {
		w.no("%s", cmp.Or(d.Detail, FlawOf(d.Reason).Words))
	} else if contents.Err != "" {
		w.yet("what it holds is not known: %s", contents.Err)
	} else if m := w.in.method(); m == "clone" || m == "mariabackup" {
		for _, lack := range contents.Lacks {
			w.no("%s", lack)
		}
	}
	if full := obs.NoRoomForCopy(); full != "" {
		w.yet("%s", full)
	}
	if held := contents.Engines; len(held) > 0 && !slices.Contains(w.in.Override, "engines") {
		w.no("has tables that a copy would bring over empty: %s", strings.Join(held, ", "))
	}
	if obs.OfflineMode {
		w.no("is offline (offline_mode)")
	}
	if !w.primary {
		w.replicates(f.State)
	}
	w.sets(f)
}

// unreachable: a server that is restarted is back in a moment, or not at all. A former
// primary follows nobody, and would be no donor then either.
func (w *weighing) unreachable(n NodeView, s *PeerState) {
	say := w.yet
	if d := s.Diagnosis; !w.primary && n.Channels == 0 || (d.Class == ClassUnreachable || d.Class == ClassUnknown || d.Class == ClassResource) && w.now.Sub(d.Since.Time) > restartTime {
		say = w.no
	}
	say("its mysqld does not answer: %s", s.Observation.Err)
}

// replicates judges the replication of a replica.
func (w *weighing) replicates(s *PeerState) {
	src, lag := s.Observation.Source(), s.lag()
	switch {
	case src == nil:
		w.no("is neither the primary nor a replica of one source")
	case src.Delay > 0:
		w.no("is delayed by %s", src.Delay)
	case src.Filters != "":
		w.no("has replication filters (%s), so its data is not whole", src.Filters)
	case src.Receiver.Running != ThreadRunning || src.Applier.Running != ThreadRunning || s.Diagnosis.Reason == ReasonStalled:
		w.no("its replication does not run (%s)", s.Diagnosis.Class)
	case !lag.Known:
		w.no("its lag is unknown")
	case lag.Behind > w.in.Policy.Donor.MaxLag:
		w.no("lags %s, more than %s", lag.Behind, w.in.Policy.Donor.MaxLag)
	}
}

// sets judges what it has executed: it may only have to catch up.
func (w *weighing) sets(f DonorFacts) {
	if !w.in.Drill { // which loses nothing
		w.holds(f.Missing, "lacks what this node needs", w.yet)
	}
	if !w.primary {
		w.holds(f.Purged, "lacks what the primary has purged", w.no)
		w.holds(f.Errant, "has transactions that the primary does not have", w.no)
	}
}

func (w *weighing) holds(a Answer, what string, say func(string, ...any)) {
	if a.Open() != "" {
		w.no("%s? unknown: %s", what, a.Open())
	} else if a.Text != "" {
		say("%s: %s", what, a.Text)
	}
}
