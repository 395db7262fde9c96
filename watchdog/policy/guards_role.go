package policy

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkRole requires that the local node is a replica and has no replicas itself.
func (e *evaluator) checkRole() {
	e.checkIsReplica()
	if e.localRole.Role == state.RolePrimary {
		return // a primary is never rebuilt, so its replicas do not matter
	}

	attached := e.attachedReplicas()
	guard := e.require("no-replicas-attached", len(attached) == 0, listOrNone(attached),
		"rebuilding "+e.node()+" would disconnect its replicas: "+strings.Join(attached, ", "))
	if guard.Verdict == model.Pass || !e.in.Rejoin {
		return
	}

	// In a rejoin, replicas that have a sidecar are repointed to the primary first.
	if replica, ok := e.in.View.Nodes[attached[0]]; ok && replica.Alive {
		guard.Hint = fmt.Sprintf("wait until %s replicates from %s, or run `resilver rejoin` on %[1]s to repoint it", attached[0], e.localRole.Primary)
	}
}

// checkIsReplica requires that the local node's role is known, and that it is a replica rather than the primary
// (invariant 1 in docs/architecture.md).
func (e *evaluator) checkIsReplica() {
	role := e.localRole
	// Gossip may not show yet that the server has become writable.
	if recheck := e.in.Recheck; recheck != nil && recheck.Self.Writable() {
		guard := e.require("not-primary", false, "writable", e.node()+" is writable and may have been promoted")
		guard.Hint = "if it was not promoted, set `read_only` on " + e.node()
		return
	}

	if role.Role == state.RoleUnknown {
		hint := GuardHintForNode("role-known", e.node())
		self := e.in.View.Nodes[e.in.View.Self]
		maxAge := e.in.Policy.MaxReportAge
		if self.Writable && e.in.View.PrimaryAvailable(maxAge) && !e.in.View.Primary.Matches(self) {
			hint = e.in.View.SecondWriterHint(self, maxAge)
		}
		e.unknown("role-known", role.Why).Hint = hint
		e.unknown("not-primary", role.Why).Hint = hint
		return
	}

	e.pass("role-known", string(role.Role))
	e.require("not-primary", role.Role == state.RoleReplica, string(role.Role), e.node()+" is the primary: "+role.Why)
}

// attachedReplicas returns the servers that replicate from the local node, according to their own reports or to the
// local mysqld's list of connected replicas.
func (e *evaluator) attachedReplicas() []string {
	replicas := state.ReplicasOf(e.in.View, e.in.View.Self)
	if e.in.Facts != nil {
		replicas = append(replicas, state.ConnectedReplicas(e.in.View, e.withOnlyBlockingReplicas(e.in.Facts.Self), e.in.Policy.MaxReportAge)...)
	}

	// e.in.Recheck is a last probe, taken just before the data is replaced. Its list of connected replicas is based on
	// their direct responses.
	if recheck := e.in.Recheck; recheck != nil && len(replicas) == 0 {
		replicas = append(replicas, e.withOnlyBlockingReplicas(recheck.Self).Attached...)
	}

	slices.Sort(replicas)
	return slices.Compact(replicas)
}

// withOnlyBlockingReplicas returns self, the local server's observation, without the connected replicas that should not
// block a rebuild. Those are the replicas without a sidecar, and only in two cases. In a row repair, they are not
// disconnected. In a rejoin, they get no new transactions until the local node replicates from the primary, so refusing
// would not help them.
func (e *evaluator) withOnlyBlockingReplicas(self state.Observation) state.Observation {
	if repairs, _ := e.in.canRepairRows(); repairs || e.in.Rejoin {
		return e.in.View.WithoutUnmanaged(self)
	}
	return self
}
