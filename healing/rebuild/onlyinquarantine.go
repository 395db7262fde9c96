package rebuild

import (
	"cmp"
	"slices"

	"resilver/watchdog"
)

// looseGuards are those that keep data from being lost with a swap; where an
// operator lets one fail, some may exist in the old datadir alone.
var looseGuards = []string{"local-objects", "not-systemic", "engines", "same-filters", "not-delayed"}

// existsOnlyThere is what, as far as can be known, exists in the old datadir alone, empty
// for nothing. It decides whether that may be let go while it is the newest.
func (r *Rebuild) existsOnlyThere() string {
	f, cause := r.facts, r.j.Record.Cause
	switch {
	case !r.replaces() || !f.Local.Asked:
		return "it was not looked for"
	case r.givesUp():
		return "transactions that an operator has given up"
	case r.j.Record.OnlyHere != nil && r.j.Record.OnlyHere.Unread != "":
		return "rows that the primary lacked"
	case r.j.Record.Archive != nil || f.Errant.Open() != "" || f.Errant.Text != "":
		return "transactions that the primary lacked"
	case f.Local.Err != "" || len(f.Local.Objects) > 0:
		return "objects made there alone: " + cmp.Or(f.Local.Err, watchdog.Few(f.Local.Objects))
	case !cause.State().OnlyLacks():
		return "rows or objects of its own, as its fault was " + string(cause.Reason)
	}
	for _, id := range looseGuards {
		if slices.Contains(r.j.Override, id) {
			return "what guard " + id + " protects, which was overridden"
		}
	}
	return ""
}
