package checkup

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
func (f *Findings) failover(is Failover, durable bool) {
	const id = "failover"
	switch l := is.Lease; {
	case !is.Auto && len(is.Marks) > 0:
		f.Pass(id, "policy.failover is never, as it has to be beside another tool that promotes: %s", list(is.Marks))
	case !is.Auto:
		f.Pass(id, "policy.failover is never: where the primary dies, you or a tool promote another")
	case len(is.Marks) > 0:
		f.Warn(id, "policy.failover is auto, and another tool may promote here, too: "+list(is.Marks), "let one of the two do it: `resilver config set policy.failover=never`, or turn that tool's failover off")
	case is.Unleased.ID != "":
		f.Warn(id, "the primary: "+is.Unleased.Words(), is.Unleased.Cure())
	case l == nil:
		f.Warn(id, "policy.failover is auto here, and the primary has not taken its lease", "`resilver config set policy.failover=auto` sets it for all nodes; `resilver status` says what else is amiss")
	case l.SemiSync == nil:
		f.Pass(id, "a dead primary is failed over after %s; without semi-sync what it had not sent is missing then, and kept when it is back", state.Took(l.After))
	case !l.Holds(0):
		f.Warn(id, fmt.Sprintf("semi-sync stops waiting for replicas before the primary's lease of %s ends: a failover may lose acknowledged writes", state.Took(l.TTL())),
			fmt.Sprintf("on the primary set semi-sync's time-out above %d ms, and leave its wait_no_replica on", l.TTL()/time.Millisecond))
	case !durable:
		f.Pass(id, "resilver fails over %s after the primary fails; acknowledged writes may be lost, see the semi-sync and durability warnings", state.Took(l.After))
	default:
		f.Pass(id, "resilver fails over %s after the primary fails, and no acknowledged write is lost", state.Took(l.After))
	}
	if is.Auto && !is.StandsBy {
		f.Warn("fence", "no process stands by for this sidecar: as the primary this node is not failed over", state.StartsFence)
	}
	if is.Auto && is.Lease != nil && len(is.Lease.Events) > 0 && is.Grant != "" {
		f.Warn("failover-events", "the primary's events would not run here after a failover", "run as root at the primary: "+is.Grant)
	}
}
