package policy

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// decideRestore decides whether the local node may receive a backup and become the primary, after which all other nodes
// are rebuilt from it. An operator has agreed to discard the current data, so no check protects that. The checks ensure
// that the primary can be fenced, and that this node can take its place. Replication need not work.
func decideRestore(in Input, now time.Time) model.Decision {
	e := evaluator{in: in, now: now}
	e.checkPaused()
	e.checkRestoreRole()
	e.checkLease()
	e.checkRestoreCluster()

	d := model.Decision{Remedy: state.RemedyRestore, FullyEvaluated: in.Facts != nil, Bytes: in.Restore.Bytes}
	switch facts := in.Facts; {
	case facts == nil, in.View.Primary != nil && in.View.Primary.Node == in.View.Self: // no other check matters on the primary
	case facts.Down != nil:
		e.refuseUnreachableServer("start mysqld on " + e.node() + ", or run the restore on another replica")
	default:
		e.checkRestoreFacts()
	}

	d.Guards = applyOverrides(e.results, in.Override)
	d.WouldAct = in.Facts != nil && len(model.Failing(d.Guards)) == 0
	return d
}

// checkRestoreRole requires that the local server is read-only, and that Raft names another node as the primary
// (invariant 1 in docs/architecture.md). That primary may be down.
func (e *evaluator) checkRestoreRole() {
	view := e.in.View
	writable := view.Nodes[view.Self].Writable
	if e.in.Recheck != nil {
		writable = e.in.Recheck.Self.Writable()
	}

	switch {
	case view.Primary == nil:
		e.unknown("not-primary", "the cluster has not agreed on a primary yet").Hint = "fix what `resilver status` reports"
	case view.Primary.Node == view.Self:
		replicas := view.NamesWhere(func(name string, n state.NodeView) bool { return name != view.Self && n.Alive })
		guard := e.require("not-primary", false, string(state.RolePrimary), e.node()+" is the primary, and a backup is restored on a replica")
		guard.Hint = "run `" + e.in.operatorRequest().QuotedCommand() + "` on a replica: " + listOrNone(replicas)
	case writable:
		guard := e.require("not-primary", false, "writable", e.node()+" is writable and may have been promoted")
		guard.Hint = "if it was not promoted, set `read_only` on " + e.node()
	default:
		e.pass("not-primary", string(state.RoleReplica))
	}
}

// checkRestoreCluster requires that the primary's sidecar can fence the primary, that all sidecars know what a restore
// is, and that the other nodes can be rebuilt from this one.
func (e *evaluator) checkRestoreCluster() {
	const id = "restore"
	view := e.in.View
	otherRelease := e.onOtherRelease()
	refuse := func(reason, hint string) { e.require(id, false, "refused", reason).Hint = hint }

	if view.Primary == nil {
		return
	}
	primary := view.Nodes[view.Primary.Node]
	switch {
	case len(otherRelease) > 0:
		refuse("these sidecars run another release of resilver: "+listOrNone(otherRelease), sameReleaseHint)
	case view.WasRemoved(view.Primary.Node, e.in.Lease.Members):
		refuse("the primary "+view.Primary.Node+" was removed, so it cannot be fenced", "first promote a replica; `resilver status` names the command")
	case !primary.Fresh(e.in.Policy.MaxReportAge) && !e.fencedForOwnRestore():
		refuse("the sidecar of the primary "+view.Primary.Node+" is unreachable, so the primary cannot be fenced",
			fmt.Sprintf("run `systemctl start resilver` on %s; if that node is lost, first fail over with `resilver switch`", view.Primary.Node))
	case view.Primary.AwaitsReplica():
		refuse("the last restore is not finished, because "+view.Primary.Node+" has no replica yet",
			"wait for the first rebuild; `resilver status` shows how to do without it")
	case !view.Nodes[view.Self].MayDonate:
		refuse("node.donor is false on "+e.node()+", so the other nodes could not be rebuilt from it",
			"run `"+e.in.operatorRequest().QuotedCommand()+"` on another replica")
	default:
		e.pass(id, "the sidecar of "+view.Primary.Node+" fences the primary")
	}
}

const sameReleaseHint = "install the same release on all nodes, or remove one that is lost with `resilver node remove`"

// onOtherRelease returns the members whose sidecars run another release than this one.
func (e *evaluator) onOtherRelease() (names []string) {
	for name, n := range e.in.View.Members() {
		// Even one that is down may become the Raft leader. If gossip never saw it alive, only its report tells its release.
		if n.Protocol != 0 && n.Protocol != state.CurrentProtocol || n.HasReport && !n.SameConditionTable() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// ownRestoreRecorded reports whether the role change in progress is the restore that is being evaluated.
func (e *evaluator) ownRestoreRecorded() bool {
	step := e.in.Lease.Primary.Restoring()
	return step != nil && step.ID == e.in.OwnRebuildID
}

func (e *evaluator) fencedForOwnRestore() bool {
	return e.ownRestoreRecorded() && e.in.Lease.Primary.Restoring().Fenced
}

// checkRestoreFacts evaluates the safety checks of a restore that need answers from the local server and its disks.
func (e *evaluator) checkRestoreFacts() {
	facts := e.in.Facts
	e.pass("server", "responding").Want = "responding"
	e.require("asynchronous", !facts.Self.GroupMember, fmt.Sprint(facts.Self.GroupMember), e.node()+" is a Group Replication or Galera member")
	e.checkNotDelayedOrFiltered("")

	e.fromResult("backup", facts.Backup)
	e.checkBackupComplete()
	e.fromResult("staging-place", facts.Staging)
	e.fromResult("starts-read-only", facts.StartsReadOnly)
	if guard := e.fromResult("encryption", facts.Encrypted); guard.Verdict != model.Pass {
		guard.Hint = "run the restore on " + e.in.Restore.Node + ", which made the backup, or on a new node that was given its key file (docs/restore.md)"
	}
	e.fromResult("service", facts.Service)
	e.checkServerID()
	e.checkOfflineBlockers()
	e.checkDiskSpace()
	e.fromResult("memory", facts.Memory)
}

// checkBackupComplete refuses to replace the cluster's data with a backup that lacks the rows of some tables.
func (e *evaluator) checkBackupComplete() {
	const id = "engines"
	incomplete := e.in.Restore.Incomplete
	if incomplete == nil {
		e.pass(id, "the backup is complete").Want = "a complete backup"
		return
	}

	guard := e.require(id, false, incomplete.String(), "backup "+e.in.Restore.ID+" is incomplete: it lacks the rows of "+incomplete.String())
	guard.Want = "a complete backup"
	guard.Hint = "choose a complete backup from `resilver backup list`, or restore without these rows with `" +
		e.in.operatorRequest().overriding(id).QuotedCommand() + "` on " + e.node() + "; for complete backups in future, " + incomplete.Conversion()
}

// recheckRestore requires that the local server is still the one that the backup was prepared for. Its replication and
// its primary do not matter.
func (e *evaluator) recheckRestore() {
	latest := e.in.Recheck
	switch {
	case latest.ObserveErr != nil:
		e.require("server", false, "not responding", latest.ObserveErr.Error())
	case latest.Self.ServerUUID != latest.UUID:
		e.require("same-server", false, latest.Self.ServerUUID, "a different mysqld is now listening on the socket")
	default:
		e.fromResult("same-server", latest.Changed)
	}
}

// predatesRestore reports whether the node is to be rebuilt because a restore has replaced its data. The operator who
// confirmed the restore has asked for that rebuild.
func (in Input) predatesRestore() bool {
	return in.State.Has(state.PredatesRestore) || in.Facts != nil && in.Facts.PredatesRestore
}

// overriddenAfterRestore are the safety checks that would keep a cluster with one good node from getting replicas.
var overriddenAfterRestore = []string{"keep-serving", "no-replicas-attached", "size"}
