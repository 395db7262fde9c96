package watchdog

import (
	"slices"
	"strings"
	"time"
)

// guardRow is what is fixed about a guard, whatever it finds.
type guardRow struct {
	id          string
	want        string // what it asks for; a decision that knows the limit says that instead
	overridable bool   // an operator may let it fail
	byHand      bool   // his rebuild passes it without that
	cheap       bool   // gossip and raft answer it: while it fails, no server is asked
	asked       Moment // when
	voids       bool   // where it fails, a finished copy is of no use any more
	ofCopy      bool   // about what a copy takes: room, a donor that has all of it, a server that can be exchanged
	ends        ending // of a refusal
	passes      string // when it lets a rebuild begin, for the manual
	cure        string // what ends a refusal, for the manual; an override is said by itself
}

// Moment is when a guard is asked; several of them are a set.
type Moment uint8

// The moments, in their order.
const (
	AtPlan        Moment = 1 << iota // before a lease is asked for
	UnderLease                       // in preflight
	Waited                           // before a lease is asked for again, for a copy that has waited
	BeforeClosing                    // the live server, maybe hours after preflight
	Closed                           // when nothing can change there any more

	first = AtPlan | UnderLease
)

// String lists them, for the manual.
func (m Moment) String() string {
	var out []string
	for i, name := range []string{"plan", "lease", "after a wait", "before going offline", "offline"} {
		if m&(1<<i) != 0 {
			out = append(out, name)
		}
	}
	return strings.Join(out, ", ")
}

// ending says what a guard's refusal waits for.
type ending int

const (
	whenMended ending = iota // somebody has to act
	partly                   // some of what the guard names passes shortly by itself, the rest does not
	shortly                  // passes by itself, and is worth waiting for
	atOnce                   // is about sets that move on other nodes, and may need a moment to fit
	someday                  // passes by itself, at its time
)

// rowOf is the guard's row; of an unknown one, a row that allows nothing.
func rowOf(id string) guardRow {
	for _, r := range guardTable {
		if r.id == id {
			return r
		}
	}
	return guardRow{id: id}
}

func idsWhere(is func(guardRow) bool) []string {
	var out []string
	for _, r := range guardTable {
		if is(r) {
			out = append(out, r.id)
		}
	}
	return out
}

// GuardIDs are the names of all guards.
func GuardIDs() []string { return idsWhere(func(guardRow) bool { return true }) }

// Overridable are the names of the guards that an operator may let fail.
func Overridable() []string { return idsWhere(func(r guardRow) bool { return r.overridable }) }

// Voiding is the first of these guards for which a finished copy is of no use any more; nil: none is.
// What is merely not known costs no copy.
func Voiding(gs []Guard) *Guard {
	if i := slices.IndexFunc(gs, func(g Guard) bool { return g.Verdict == Fail && rowOf(g.ID).voids }); i >= 0 {
		return &gs[i]
	}
	return nil
}

// Patience is how long a job asks what is not known, or may pass by itself soon.
const Patience = 30 * time.Second

// Patience is how long a job asks again for a guard that does not pass.
func (g Guard) Patience() time.Duration {
	switch {
	case g.WorthWaiting():
		return Patience
	case rowOf(g.ID).ends == atOnce:
		return 5 * time.Second
	}
	return 0
}

// WorthWaiting says that a guard which does not pass may do so in a while by itself.
func (g Guard) WorthWaiting() bool {
	ends := rowOf(g.ID).ends
	return g.Verdict == Unknown || ends == partly || ends == shortly
}

// PassesByItself says that a guard's refusal needs nobody to end it.
func (g Guard) PassesByItself() bool {
	ends := rowOf(g.ID).ends
	return g.Verdict == Fail && (ends == shortly || ends == someday)
}

// GuardText is what the manual says of a guard.
type GuardText struct {
	ID, Passes, Cure string
	Overridable      bool
	Asked            Moment
}

// GuardTexts are the manual's rows, in the order of `plan`.
func GuardTexts() []GuardText {
	var out []GuardText
	for _, r := range guardTable {
		out = append(out, GuardText{r.id, r.passes, withNode(r.cure, affectedNode), r.overridable, r.asked})
	}
	return out
}
