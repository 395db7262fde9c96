package policy

import (
	"cmp"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// DrillBlocker returns why a drill (a test rebuild) may not start or continue, or "" if it may. A drill is refused if
// the local node is the primary or is not replicating, or if a node may need the cluster's rebuild lease for a real
// rebuild. isBackup says that the drill keeps its clone.
func DrillBlocker(view state.View, maxAge time.Duration, isBackup bool) string {
	if s := state.RoleOf(view, view.Self, maxAge); s.Role == state.RolePrimary {
		return view.Self + " is the primary: " + s.Why
	}

	self := view.Nodes[view.Self]
	if s := self.ReportedState(); !s.Replicates() {
		class := cmp.Or(string(self.Class), "not diagnosed yet")
		return fmt.Sprintf("%s is %s; a drill needs a replica with working replication", view.Self, class)
	}

	return leaseNeededReason(view, isBackup)
}

// backupYieldsFor is how long a node that needs a rebuild delays backups. After that it probably waits for an operator,
// which may take days.
const backupYieldsFor = 15 * time.Minute

// leaseNeededReason returns a message that names a node in need of a clone, or "" if there is none. Such a node may
// need the cluster's rebuild lease, which allows one rebuild at a time. The local node is ignored while it is itself
// running a rebuild or a drill (a test rebuild).
func leaseNeededReason(view state.View, isBackup bool) string {
	for _, name := range view.Names() {
		node := view.Nodes[name]
		ownJobRunning := name == view.Self && node.Progress != nil
		waitedEnough := isBackup && !node.Since.IsZero() && node.Time.Sub(node.Since.Time) > backupYieldsFor
		if node.Alive && view.NeedsClone(name) && !ownJobRunning && !waitedEnough {
			return fmt.Sprintf("%s is %s and may need the rebuild lease", name, node.Class)
		}
	}
	return ""
}

// checkDrill requires that nothing blocks a drill (a test rebuild). A drill runs on a healthy replica, so this check
// replaces those that require a fault.
func (e *evaluator) checkDrill() {
	reason := DrillBlocker(e.in.View, e.in.Policy.MaxReportAge, e.in.BackupTo != "" || e.in.BackupToStore)
	e.require("drill", reason == "", textOrNone(reason), reason)
}
