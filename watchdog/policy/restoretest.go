package policy

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// RestoreTestYields returns the more important work that needs the rebuild lease, or "" if there is none. A restore
// test does not start then, and one that is running is cancelled at once.
func RestoreTestYields(view state.View, cluster model.ConsensusState, now time.Time) string {
	if due := cluster.Backups.Due(cluster.Members, now); !due.IsZero() && !now.Before(due.Time) {
		return "a backup is due"
	}
	if view.NeedsClone(view.Self) {
		return view.Self + " needs a rebuild"
	}
	return leaseNeededReason(state.KindRestoreTest, view)
}

// decideRestoreTest decides whether the local node may run a restore test. That changes no server and needs no donor.
func decideRestoreTest(in Input, now time.Time) model.Decision {
	e := evaluator{in: in, now: now, localRole: state.RoleOf(in.View, in.View.Self, in.Policy.MaxReportAge)}
	e.checkIsReplica()
	if e.localRole.Role != state.RolePrimary { // no other check matters on the primary
		e.checkPaused()
		e.checkDrill()
		e.checkLease()
		e.checkRestoreTest()
		e.checkRestoreTestFacts()
	}

	d := model.Decision{Remedy: state.RemedyRestore, FullyEvaluated: in.Facts != nil, Bytes: in.Restore.Bytes}
	d.Guards = applyOverrides(e.results, in.Override)
	d.WouldAct = in.Facts != nil && len(model.Failing(d.Guards)) == 0
	return d
}

// checkRestoreTest requires that the test delays no backup, and that no sidecar would take it for a rebuild.
func (e *evaluator) checkRestoreTest() {
	const id = "restore-test"
	if others := e.onOtherRelease(); len(others) > 0 {
		e.require(id, false, "refused", "these sidecars run another release of resilver: "+listOrNone(others)).Hint = sameReleaseHint
		return
	}
	reason := RestoreTestYields(e.in.View, e.in.Lease, e.now)
	e.require(id, reason == "", textOrNone(reason), reason)
}

// checkCanTestBackup also keeps a node from replaying the logs of a later series. Its failure would count against them.
func (e *evaluator) checkCanTestBackup() {
	primary := e.localRole.Primary
	own, ofPrimary := series.Of(e.in.Facts.Self.Version), series.Of(e.in.View.Nodes[primary].Version)
	if own >= ofPrimary {
		e.fromResult("backup", e.in.Facts.Backup)
		return
	}
	reason := fmt.Sprintf("%s runs %s, and the primary %s already %s", e.node(), series.Format(own), primary, series.Format(ofPrimary))
	e.require("backup", false, "refused", reason).Hint = "upgrade " + e.node() + ", or run `resilver backup test` on an upgraded replica"
}

func (e *evaluator) checkRestoreTestFacts() {
	facts := e.in.Facts
	if facts == nil {
		return
	}
	if facts.Down != nil {
		e.refuseUnreachableServer("start mysqld on " + e.node())
		return
	}

	e.pass("server", "responding").Want = "responding"
	e.checkCanTestBackup()
	e.fromResult("staging-place", facts.Staging)
	if guard := e.fromResult("encryption", facts.Encrypted); guard.Verdict != model.Pass {
		guard.Hint = "run `resilver backup test` on " + e.in.Restore.Node + ", which made the backup, while that is a replica"
	}
	e.checkDiskSpace()
	e.fromResult("memory", facts.Memory)
}
