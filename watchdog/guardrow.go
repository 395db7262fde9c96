package watchdog

// guardRow is what is fixed about a guard, whatever it finds.
type guardRow struct {
	id          string
	want        string // what it asks for; a decision that knows the limit says that instead
	overridable bool   // an operator may let it fail
	byHand      bool   // his rebuild passes it without that
	cheap       bool   // gossip and raft answer it: while it fails, no server is asked
	beforeStop  bool   // asked once more when the copy is ready, maybe hours after preflight
	ofCopy      bool   // about what a copy takes: room, a donor that has all of it, a server that can be exchanged
	ends        ending // of a refusal
	passes      string // when it lets a rebuild begin, for the manual
	cure        string // what ends a refusal, for the manual; an override is said by itself
}

// ending says what a guard's refusal waits for.
type ending int

const (
	whenMended ending = iota // somebody has to act
	partly                   // some of what the guard names passes shortly by itself, the rest does not
	shortly                  // passes by itself, and is worth waiting for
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

// AskedBeforeStop says that a guard must hold once more before the live server
// is closed.
func AskedBeforeStop(id string) bool { return rowOf(id).beforeStop }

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
}

// GuardTexts are the manual's rows, in the order of `plan`.
func GuardTexts() []GuardText {
	var out []GuardText
	for _, r := range guardTable {
		out = append(out, GuardText{r.id, r.passes, r.cure, r.overridable})
	}
	return out
}
