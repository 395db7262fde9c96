package doctor

import (
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// Failover is what is known of a node's part in one.
type Failover struct {
	Auto             bool                // policy.failover
	Primary          string              // the recorded primary; empty: there is no record
	Lease            *state.PrimaryLease // of the primary, on record
	NoLeaseCondition state.Condition     // what that says where it has none
	Exceptions       state.Exceptions    // of the primary
	Suspended        bool                // managed semi-sync does not protect writes
	StandbyRunning   bool                // a process does for this node's sidecar
	OtherTools       []string            // of another tool that promotes
	MissingGrant     string              // without which events are not moved to this node
}

// checkFailover says what becomes of a dead primary, and what of its last writes. durable is the result of
// the durability checks.
func (f *Findings) checkFailover(node string, is Failover, durable bool) {
	const id = "failover"
	switch l := is.Lease; {
	case !is.Auto && len(is.OtherTools) > 0:
		f.Pass(id, "automatic failover is off (policy.failover is never), which is correct because another failover tool is in use: %s", joinNames(is.OtherTools))
	case !is.Auto:
		f.Pass(id, "automatic failover is off (policy.failover is never): if the primary fails, you or another tool must promote a replica")
	case len(is.OtherTools) > 0:
		f.Warn(id, "policy.failover is auto, but another failover tool may also promote a replica: "+joinNames(is.OtherTools), "use only one: run `resilver config set policy.failover=never`, or turn off failover in the other tool")
	case is.NoLeaseCondition.ID != "":
		f.Warn(id, "the primary: "+is.NoLeaseCondition.Message(), is.NoLeaseCondition.HintOn(is.Primary))
	case l == nil:
		f.Warn(id, "policy.failover is auto on "+node+", but the primary has not acquired the primary lease", "run `resilver config set policy.failover=auto` to set it on all nodes, then check `resilver status` for other problems")
	case is.Suspended: // the semi-sync check has warned
	case l.SemiSync == nil:
		f.Pass(id, "resilver fails over %s after the primary fails; without semi-sync, the new primary lacks any transactions that no replica received, and resilver preserves them when the former primary returns", state.FormatDuration(l.FailoverAfter))
	case !l.SemiSyncOutlasts(0):
		f.Warn(id, fmt.Sprintf("semi-sync stops waiting for replicas before the primary lease (%s) expires: a failover may lose acknowledged writes", state.FormatDuration(l.TTL())),
			fmt.Sprintf("on the primary, set the semi-sync timeout above %d ms and keep wait_no_replica on", l.TTL()/time.Millisecond))
	case !durable:
		f.Pass(id, "resilver fails over %s after the primary fails; acknowledged writes may be lost, see the semi-sync and durability warnings", state.FormatDuration(l.FailoverAfter))
	default:
		f.Pass(id, "resilver fails over %s after the primary fails, and no acknowledged write is lost%s", state.FormatDuration(l.FailoverAfter), is.Exceptions.Caveat())
	}
	if is.Auto && !is.StandbyRunning {
		f.Warn("fence", "no fence process is running on "+node+", so there is no automatic failover while it is the primary", state.StartFenceHint(node))
	}
	if is.Auto && is.Lease != nil && len(is.Lease.Events) > 0 && is.MissingGrant != "" {
		f.Warn("failover-events", "the primary's scheduled events would not run on "+node+" after a failover", "run as root on the primary: "+is.MissingGrant)
	}
}

// checkDurabilityExceptions warns about the writes that no role change keeps. The primary's come first. This node's matter once it is
// promoted, and are usually the same.
func (f *Findings) checkDurabilityExceptions(facts Facts) {
	said := map[string]bool{}
	for _, w := range append(facts.Failover.Exceptions.Warnings(facts.primary()), facts.Exceptions.Warnings(facts.Node)...) {
		if !said[w.ID] {
			f.Warn(w.ID, w.Text, w.Fix)
		}
		said[w.ID] = true
	}
}

// checkUnmanagedReplicas warns about this server's replicas that no role change repoints.
func (f *Findings) checkUnmanagedReplicas(facts Facts) {
	if facts.Unmanaged == "" {
		return
	}

	when := "to repoint them to the primary"
	if facts.PrimaryAddress == "" {
		when = "after a switchover or failover"
	}
	f.Warn("unmanaged-replicas", facts.Node+" has replicas without a sidecar, which resilver does not repoint: "+facts.Unmanaged,
		when+", run `"+state.RepointStatement(facts.Server.Flavor, facts.PrimaryAddress)+"` on each")
}
