package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// YieldReason returns why an operation that yields to rebuilds, such as a drill or a backup, may not start or continue,
// or "" if it may. It is refused if the local node is the primary or is not replicating, or if a node may need the
// cluster's rebuild lease.
func YieldReason(kind state.Kind, view state.View, maxAge time.Duration) string {
	if s := state.RoleOf(view, view.Self, maxAge); s.Role == state.RolePrimary {
		return view.Self + " is the primary: " + s.Why
	}

	self := view.Nodes[view.Self]
	if s := self.ReportedState(); !s.Replicates() {
		class := cmp.Or(string(self.Class), "not diagnosed yet")
		return fmt.Sprintf("%s is %s; a %s needs a replica with working replication", view.Self, class, kind)
	}

	return leaseNeededReason(kind, view)
}

// backupYieldsFor is how long a node that needs a rebuild delays backups. After that it probably waits for an operator,
// which may take days.
const backupYieldsFor = 15 * time.Minute

// leaseNeededReason returns a message that names a node in need of a clone, or "" if there is none. Such a node may
// need the cluster's rebuild lease, which allows one rebuild at a time. The local node is ignored while it is itself
// running a rebuild or a drill (a test rebuild).
func leaseNeededReason(kind state.Kind, view state.View) string {
	for _, name := range view.Names() {
		node := view.Nodes[name]
		ownJobRunning := name == view.Self && node.Progress != nil
		waitedEnough := kind.Yielding() == state.YieldsToNewRebuilds && !node.Since.IsZero() && node.Time.Sub(node.Since.Time) > backupYieldsFor
		if node.Alive && view.NeedsClone(name) && !ownJobRunning && !waitedEnough {
			return fmt.Sprintf("%s is %s and may need the rebuild lease", name, node.Class)
		}
	}
	return ""
}

// checkDrill requires that nothing blocks a drill, a backup or a restore test. These run on a healthy replica, so this
// check replaces those that require a fault.
func (e *evaluator) checkDrill() {
	reason := YieldReason(e.in.Kind, e.in.View, e.in.Policy.MaxReportAge)
	e.require("drill", reason == "", textOrNone(reason), reason)
}
