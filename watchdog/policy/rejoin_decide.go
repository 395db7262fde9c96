package policy

import (
	"fmt"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Rejoining are the facts of a node that is to follow the primary.
type Rejoining struct {
	Lacks Answer // what it lacks, and the primary has purged
	Crash Answer // why its tables may not be what it has executed
	Undo  Answer // why its own transactions cannot be taken back; asked where it has some
}

// AvoidsCopy says that a copy is made only where nothing less does.
func (w Wish) AvoidsCopy() bool { return w.Rejoin && (!w.Manual || w.Archive) }

// own says that this node has transactions that the primary lacks, with data or without.
func (f *Facts) own() bool { return f.Errant.Text != "" || f.Strays.GTIDs != "" }

// wayBack is how this node comes to follow the primary: it simply does, or it is rebuilt.
func (in Input) wayBack() state.Rung {
	if f := in.Facts; f != nil && f.Errant.Open() == "" && (f.own() || f.Rejoin.Lacks.Text != "" || f.Rejoin.Crash.Text != "") {
		return state.RungRebuild
	}
	return state.RungFollow
}

// rewinds says whether the rebuild copies nothing, but takes back what only this node has, and
// if not, why.
func (in Input) rewinds() (yes bool, whyNot string) {
	f := in.Facts
	if f == nil || !in.AvoidsCopy() || f.Errant.Open() != "" {
		return false, ""
	}
	j := f.Rejoin
	switch last := slices.IndexFunc(in.Lease.History, func(r model.Record) bool { return r.Node == in.View.Self && r.ID != in.Holding && r.Rebuilds() }); {
	case j.Lacks.Text != "":
		return false, fmt.Sprintf("%s has purged binary logs that %s needs: %s", in.LocalRole().Primary, in.View.Self, j.Lacks.Text)
	case j.Crash.Text != "":
		return false, j.Crash.Text
	case !f.own():
		return false, ""
	case j.Crash.Open() != "":
		return false, j.Crash.Open()
	case j.Undo.Open() != "":
		return false, j.Undo.Open()
	case j.Undo.Text != "":
		return false, "the errant transactions cannot be rolled back: " + j.Undo.Text
	case last >= 0 && in.Lease.History[last].Method == model.MethodRewind && in.Lease.History[last].Outcome != model.Healed && !in.Lease.History[last].Untouched:
		return false, "an earlier rollback of the errant transactions failed: " + state.Short(in.Lease.History[last].Error)
	}
	return true, ""
}

// withoutCopy is the way home of a server whose tables are in doubt, and that cannot be given a copy.
const withoutCopy = "if encryption prevents a clone, point {node} at the primary manually, then compare its rows with `resilver scan`"

// follows are the guards of a node that simply follows the primary from now on.
func (g *guards) follows() {
	f := g.in.Facts
	if f == nil || g.ownRole.Role == state.RoleUnknown { // of which nothing else can be said
		return
	}
	g.primaryAlive()
	for _, a := range []Answer{f.Errant, f.Rejoin.Lacks, f.Rejoin.Crash} {
		if open := a.Open(); open != "" {
			switch guard := g.unknown("errant", open); a {
			case f.Rejoin.Lacks:
				guard.Cure = "run `resilver rebuild` on " + g.node() + " for a full rebuild"
			case f.Errant:
			default:
				guard.Cure = "run `resilver rebuild` on " + g.node() + " for a full rebuild; " + withNode(withoutCopy, g.node())
			}
			break
		}
	}
	g.answer("source-account", f.Account)
}
