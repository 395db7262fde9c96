package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// DrillBlocker returns why a drill (a test rebuild) may not start or continue, or "" if it may. A drill is refused if
// the local node is the primary or is not replicating, or if a node may need the cluster's rebuild lease for a real
// rebuild.
func DrillBlocker(view state.View, maxAge time.Duration) string {
	if s := state.RoleOf(view, view.Self, maxAge); s.Role == state.RolePrimary {
		return view.Self + " is the primary: " + s.Why
	}

	self := view.Nodes[view.Self]
	if s := self.ReportedState(); !s.Replicates() {
		class := cmp.Or(string(self.Class), "not diagnosed yet")
		return fmt.Sprintf("%s is %s; a drill needs a replica with working replication", view.Self, class)
	}

	return leaseNeededReason(view)
}

// leaseNeededReason returns a message that names a node in need of a clone, or "" if there is none. Such a node may
// need the cluster's rebuild lease, which allows one rebuild at a time. The local node is ignored while it is itself
// running a rebuild or a drill (a test rebuild).
func leaseNeededReason(view state.View) string {
	for _, name := range view.Names() {
		node := view.Nodes[name]
		ownJobRunning := name == view.Self && node.Progress != nil
		if node.Alive && view.NeedsClone(name) && !ownJobRunning {
			return fmt.Sprintf("%s is %s and may need the rebuild lease", name, node.Class)
		}
	}
	return ""
}

// checkDrill requires that nothing blocks a drill (a test rebuild). A drill runs on a healthy replica, so this check
// replaces those that require a fault.
func (e *evaluator) checkDrill() {
	reason := DrillBlocker(e.in.View, e.in.Policy.MaxReportAge)
	e.require("drill", reason == "", textOrNone(reason), reason)
}
