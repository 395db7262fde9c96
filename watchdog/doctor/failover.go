package doctor

import (
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// Failover is what is known of a node's part in one.
type Failover struct {
	Auto     bool              // policy.failover
	Primary  string            // the recorded primary; empty: there is no record
	Lease    *state.WriteLease // of the primary, on record
	Unleased state.Condition   // what that says where it has none
	StandsBy bool              // a process does for this node's sidecar
	Marks    []string          // of another tool that promotes
	Grant    string            // without which events are not moved to this node
}

// failover says what becomes of a dead primary, and what of its last writes. durable is the result of
// the durability checks.
func (f *Findings) failover(node string, is Failover, durable bool) {
	const id = "failover"
	switch l := is.Lease; {
	case !is.Auto && len(is.Marks) > 0:
		f.Pass(id, "automatic failover is off (policy.failover is never), which is correct because another failover tool is in use: %s", list(is.Marks))
	case !is.Auto:
		f.Pass(id, "automatic failover is off (policy.failover is never): if the primary fails, you or another tool must promote a replica")
	case len(is.Marks) > 0:
		f.Warn(id, "policy.failover is auto, but another failover tool may also promote a replica: "+list(is.Marks), "use only one: run `resilver config set policy.failover=never`, or turn off failover in the other tool")
	case is.Unleased.ID != "":
		f.Warn(id, "the primary: "+is.Unleased.Words(), is.Unleased.CureOn(is.Primary))
	case l == nil:
		f.Warn(id, "policy.failover is auto on "+node+", but the primary has not acquired the primary lease", "run `resilver config set policy.failover=auto` to set it on all nodes, then check `resilver status` for other problems")
	case l.SemiSync == nil:
		f.Pass(id, "resilver fails over %s after the primary fails; without semi-sync, the new primary lacks any transactions that no replica received, and resilver preserves them when the former primary returns", state.Took(l.After))
	case !l.Holds(0):
		f.Warn(id, fmt.Sprintf("semi-sync stops waiting for replicas before the primary lease (%s) expires: a failover may lose acknowledged writes", state.Took(l.TTL())),
			fmt.Sprintf("on the primary, set the semi-sync timeout above %d ms and keep wait_no_replica on", l.TTL()/time.Millisecond))
	case !durable:
		f.Pass(id, "resilver fails over %s after the primary fails; acknowledged writes may be lost, see the semi-sync and durability warnings", state.Took(l.After))
	default:
		f.Pass(id, "resilver fails over %s after the primary fails, and no acknowledged write is lost", state.Took(l.After))
	}
	if is.Auto && !is.StandsBy {
		f.Warn("fence", "no fence process is running on "+node+", so there is no automatic failover while it is the primary", state.StartsFence(node))
	}
	if is.Auto && is.Lease != nil && len(is.Lease.Events) > 0 && is.Grant != "" {
		f.Warn("failover-events", "the primary's scheduled events would not run on "+node+" after a failover", "run as root on the primary: "+is.Grant)
	}
}
