package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// DrillBlocker is why no drill may begin or go on: this node is the primary or does
// not replicate, or another node needs the lease for a rebuild. Empty where none
// of that is so.
func DrillBlocker(v state.View, fresh time.Duration) string {
	if s := state.RoleOf(v, v.Self, fresh); s.Role == state.RolePrimary {
		return v.Self + " is the primary: " + s.Why
	}
	self := v.Nodes[v.Self]
	if s := self.ReportedState(); !s.Replicates() {
		return fmt.Sprintf("%s is %s; a drill needs a replica with working replication", v.Self, cmp.Or(string(self.Class), "not diagnosed yet"))
	}
	return leaseNeededReason(v)
}

// leaseNeededReason names a node that may need the lease for a rebuild, empty for none;
// this one does not count where it is being rebuilt.
func leaseNeededReason(v state.View) string {
	for _, name := range v.Names() {
		if n := v.Nodes[name]; n.Alive && v.NeedsCopy(name) && (name != v.Self || n.Progress == nil) {
			return fmt.Sprintf("%s is %s and may need the rebuild lease", name, n.Class)
		}
	}
	return ""
}

// checkDrill replaces the guards about the fault.
func (g *evaluator) checkDrill() {
	why := DrillBlocker(g.in.View, g.in.Policy.MaxReportAge)
	g.require("drill", why == "", textOrNone(why), why)
}
