package watchdog

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Whether a node is healthy is judged in this order, the first two by Loop.judge:
//
//  1. What its server shows gets a class and a reason (diagnose_verdict.go). A fault lasts until
//     it is proven over (diagnose.go); who replicates too far behind is lagging (lag.go).
//  2. What was found in its data, such as a table that is missing, replaces the reason (doubt.go).
//     So does having been left behind by a change of the primary (rejoin.go).
//  3. The table flaws, here, says what a node with that reason is still fit for.
//  4. Of class and flaw comes Health, here: the word that `status` shows while the node's report is
//     fresh, and by which the other nodes count it (NodeView.counts).
//
// Load balancers are not told that word, but have their own questions: serving.go.

// Health is one word for the status table.
type Health string

// The words of the status table.
const (
	HealthHealthy     Health = "healthy"
	HealthLagging     Health = "lagging"
	HealthBroken      Health = "broken"
	HealthRebuilding  Health = "rebuilding"
	HealthCatchingUp  Health = "catching-up"
	HealthUnreachable Health = "unreachable"
	HealthUnknown     Health = "unknown"
)

// health is the one word of the status table.
func (l *Loop) health(progress *Progress) Health {
	switch {
	case progress != nil && !progress.Drill():
		return HealthRebuilding
	case l.catchingUp && (l.diag.Class == ClassLagging || l.diag.Class == ClassUnknown):
		return HealthCatchingUp
	}
	switch l.diag.Class {
	case ClassHealthy:
		if !FlawOf(l.diag.Reason).Counts() {
			return HealthBroken // it replicates, but is closed, lacks tables, or does not follow the primary
		}
		return HealthHealthy
	case ClassLagging:
		return HealthLagging
	case ClassUnreachable:
		return HealthUnreachable
	case ClassUnknown, "":
		return HealthUnknown
	}
	return HealthBroken
}

// Flaw is what the reason of a diagnosis says of a node's data, held against the primary's,
// and what the node is not fit for while that is so. Whether its server answers, replicates
// and is in time is for the methods below, and for who asks them.
type Flaw struct {
	// Words say what the node does or has, and quote nobody; empty: nothing is wrong.
	Words string
	unfit use
}

// use is what a node may be wanted for.
type use uint8

const (
	toServe    use = 1 << iota // clients read from it
	toCount                    // it is one of those that keep the service up
	toGive                     // others are copied from it
	toRely                     // data elsewhere are removed, because it has them
	toLead                     // it becomes the primary
	toBeChosen                 // it becomes the primary though another replica could
)

// flaws are of nodes that replicate, or are the primary. A replica whose rows differ goes on
// serving, as others may be no better; one that lacks a table, too, as it may only be altered
// before the primary. What it has beyond the primary's data keeps no node from leading. What it
// lacks does so only while another replica has it: without a primary there are no writes. But
// where leading would lose what no operator has given up yet, it has to wait for his word.
var flaws = map[string]Flaw{
	"":               {},
	ReasonLag:        {},
	ReasonSourceLeft: {},
	ReasonNoProgress: {"has applied nothing for a while", toRely},

	ReasonRowsSurplus:    {"has rows that the primary does not have", toGive},
	ReasonRowsAlike:      {"has rows that are not the primary's, as other replicas do", toGive | toRely},
	ReasonErrant:         {"has transactions of its own", toRely}, // a donor's are asked for when it is weighed
	ReasonRowsUnproven:   {"has tables that are still being compared with the primary's", toGive | toRely},
	ReasonRowsDiffer:     {"has rows that are not the primary's", toGive | toRely | toBeChosen},
	ReasonObjectsMissing: {"lacks tables, indexes or routines of the primary", toCount | toGive | toRely | toBeChosen},
	ReasonHistoryLost:    {"is of another history than the primary, and an operator has to say which data count", toGive | toRely | toLead},
	ReasonOtherHistory:   {"is of a history that an operator has given up", toGive | toRely | toLead},
	ReasonHalfRepaired:   {"has rows that an older release has left half repaired", toServe | toGive | toRely | toLead},

	ReasonFormerPrimary: {"was the primary before, and does not follow the present one", toCount | toGive | toRely | toLead},
	ReasonOtherSource:   {"follows another server than the primary", toRely | toLead},
	ReasonLeftClosed:    {"was left closed to clients by a rebuild that failed", toCount | toRely | toLead},
	ReasonWiped:         {"has no data", toServe | toCount | toGive | toRely | toLead},

	doubtFiltered: {"has replication filters, so its data are not whole", toRely | toBeChosen},
	doubtDelayed:  {"is behind on purpose", toBeChosen},
}

// Doubts that are no diagnosis: an operator wants it so.
const (
	doubtFiltered = "filtered"
	doubtDelayed  = "delayed"
)

// doubtOf is the reason to doubt a node's data, by what was found in them and by how they
// come from its source, nil where it has none.
func doubtOf(found string, src *SourceStatus) string {
	switch {
	case src == nil || !FlawOf(found).MayLead():
		return found
	case src.Filters != "":
		return doubtFiltered
	case src.Delay > 0:
		return doubtDelayed
	}
	return found
}

// OfRows says of a reason that comparisons have found rows which are not the primary's.
func OfRows(reason string) bool {
	return slices.Contains([]string{ReasonRowsDiffer, ReasonRowsSurplus, ReasonRowsAlike}, reason)
}

// FlawOf is what a reason comes to. Where replication stands still, its threads say what the
// node is fit for, but nobody relies on it; a reason that only a later release knows is taken
// for the worst that leaves the node in service.
func FlawOf(reason string) Flaw {
	f, known := flaws[reason]
	switch {
	case known:
		return f
	case gravity(reason) >= 0 || serverWays[reason] != "":
		return Flaw{"is not well", toRely}
	}
	return Flaw{"is in a state that this release does not know", toGive | toRely | toLead}
}

// MayServe says that clients may read these data.
func (f Flaw) MayServe() bool { return f.unfit&toServe == 0 }

// Counts says that the node is one of those that keep the service up, if it is in service.
func (f Flaw) Counts() bool { return f.unfit&toCount == 0 }

// MayGive says that other nodes may get a copy of these data.
func (f Flaw) MayGive() bool { return f.unfit&toGive == 0 }

// Reliable says that data elsewhere may be removed because the node has these; see NotWhole.
func (f Flaw) Reliable() bool { return f.unfit&toRely == 0 }

// MayLead says that these data may become the primary's, and so everybody's, whatever other
// replicas have.
func (f Flaw) MayLead() bool { return f.unfit&(toLead|toBeChosen) == 0 }

// MayStepIn says that they may where no other replica has better ones.
func (f Flaw) MayStepIn() bool { return f.unfit&toLead == 0 }

// counts says that another node may take this one for one of those that policy.keep_serving asks for.
func (n *NodeView) counts(fresh time.Duration) bool {
	return n.Fresh(fresh) && n.Reachable && !n.Offline && n.Health == HealthHealthy && FlawOf(n.Reason).Counts() && (n.Progress == nil || n.Progress.Drill())
}

// NotWhole says why data may not be removed elsewhere because this node has them, in words
// that go on from its name; empty: they may. A replica that is merely behind is whole.
func NotWhole(obs *Observation, d *Diagnosis) string {
	f := FlawOf(d.Reason)
	switch {
	case !obs.Reachable:
		return "does not answer"
	case obs.OfflineMode:
		return "is closed to clients (offline_mode)"
	case !f.Reliable():
		return fmt.Sprintf("%s (%s)", f.Words, d.Reason)
	case !d.Class.Replicates():
		return "is " + cmp.Or(string(d.Class), "not diagnosed yet")
	}
	return ""
}

// notRelied is NotWhole of a node that was asked before the only other data are removed: it
// must have all of the primary's now.
func (s *PeerState) notRelied() string {
	src, p := s.Observation.Source(), s.Report.Progress
	switch why := NotWhole(&s.Observation, &s.Diagnosis); {
	case why != "":
		return why
	case p != nil && !p.Drill():
		return "is being rebuilt"
	case s.Diagnosis.Class != ClassHealthy:
		return "is behind"
	case src != nil && src.Filters != "":
		return FlawOf(doubtFiltered).Words
	}
	return ""
}
