package policy

import (
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// GuardSpec is what is fixed about a guard, whatever it finds.
type GuardSpec struct {
	ID              string
	Want            string     // what it asks for; a decision that knows the limit says that instead
	Overridable     bool       // an operator may let it fail
	SkippedIfManual bool       // his rebuild passes it without that
	Cheap           bool       // gossip and raft answer it: while it fails, no server is asked
	CheckedAt       GuardStage // when
	InvalidatesCopy bool       // where it fails, a finished copy is of no use any more
	OnlyForCopy     bool       // about what a copy takes: room, a donor that has all of it, a server that can be exchanged
	Clears          resolution // of a refusal
	PassesIf        string     // when it lets a rebuild begin, for the manual
	Hint            string     // what ends a refusal, for the manual; an override is said by itself
}

// GuardStage is when a guard is asked; several of them are a set.
type GuardStage uint8

// The moments, in their order.
const (
	AtPlan        GuardStage = 1 << iota // before a lease is asked for
	AtPreflight                          // in preflight
	AtResume                             // before a lease is asked for again, for a copy that has waited
	BeforeOffline                        // the live server, maybe hours after preflight
	AfterOffline                         // when nothing can change there any more

	atStart = AtPlan | AtPreflight
)

// String lists them, for the manual.
func (m GuardStage) String() string {
	var out []string
	for i, name := range []string{"plan", "lease", "after a wait", "before going offline", "offline"} {
		if m&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return strings.Join(out, ", ")
}

// resolution says what a guard's refusal waits for.
type resolution int

const (
	byOperator    resolution = iota // somebody has to act
	sometimesSoon                   // some of what the guard names passes shortly by itself, the rest does not
	soon                            // passes by itself, and is worth waiting for
	withinSeconds                   // is about sets that move on other nodes, and may need a moment to fit
	onSchedule                      // passes by itself, at its time
)

// SpecOf is the guard's row; of an unknown one, a row that allows nothing.
func SpecOf(id string) GuardSpec {
	for _, r := range guardTable {
		if r.ID == id {
			return r
		}
	}
	return GuardSpec{ID: id}
}

func idsWhere(is func(GuardSpec) bool) []string {
	var out []string
	for _, r := range guardTable {
		if is(r) {
			out = append(out, r.ID)
		}
	}
	return out
}

// GuardIDs are the names of all guards.
func GuardIDs() []string { return idsWhere(func(GuardSpec) bool { return true }) }

// Overridable are the names of the guards that an operator may let fail.
func Overridable() []string { return idsWhere(func(r GuardSpec) bool { return r.Overridable }) }

// InvalidatingGuard is the first of these guards for which a finished copy is of no use any more; nil: none is.
// What is merely not known costs no copy.
func InvalidatingGuard(gs []model.Guard) *model.Guard {
	if i := slices.IndexFunc(gs, func(g model.Guard) bool { return g.Verdict == model.Fail && SpecOf(g.ID).InvalidatesCopy }); i >= 0 {
		return &gs[i]
	}
	return nil
}

// GuardRetryTimeout is how long a job asks what is not known, or may pass by itself soon.
const GuardRetryTimeout = 30 * time.Second

// RetryTimeout returns how long a job re-evaluates a guard that does not pass.
func RetryTimeout(g model.Guard) time.Duration {
	switch {
	case WorthWaiting(g):
		return GuardRetryTimeout
	case SpecOf(g.ID).Clears == withinSeconds:
		return 5 * time.Second
	}
	return 0
}

// WorthWaiting says that a guard which does not pass may do so in a while by itself.
func WorthWaiting(g model.Guard) bool {
	ends := SpecOf(g.ID).Clears
	return g.Verdict == model.Unknown || ends == sometimesSoon || ends == soon
}

// ClearsAutomatically says that a guard's refusal needs nobody to end it.
func ClearsAutomatically(g model.Guard) bool {
	ends := SpecOf(g.ID).Clears
	return g.Verdict == model.Fail && (ends == soon || ends == onSchedule)
}

// GuardDoc is what the manual says of a guard.
type GuardDoc struct {
	ID, PassesWhen, Hint string
	Overridable          bool
	Stages               GuardStage
}

// GuardDocs are the manual's rows, in the order of `plan`.
func GuardDocs() []GuardDoc {
	var out []GuardDoc
	for _, r := range guardTable {
		out = append(out, GuardDoc{r.ID, r.PassesIf, withNode(r.Hint, model.AffectedNode), r.Overridable, r.CheckedAt})
	}
	return out
}
