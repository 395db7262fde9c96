package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// Writes says where the cluster's writes go, in words that quote nobody.
type Writes struct {
	Node   string `json:"node" tell:"always,all"`   // that takes them; empty: none does
	Reason string `json:"reason" tell:"always,all"` // why none does, or why there may be another one, too; empty: all is well
	Hint   string `json:"cure" tell:"always,all"`
	// Starting says that none does because the cluster is new.
	Starting bool `json:"starting,omitempty"`
	// Isolated says that this node was the primary and has lost the quorum. It takes no writes, and
	// cannot know whether another node does.
	Isolated bool `json:"isolated,omitempty"`
	// Blocked says that Node accepts writes, but its commits wait for a semi-sync acknowledgement.
	Blocked bool `json:"blocked,omitempty"`
}

// WritesOf finds the node that load balancers send writes to.
func WritesOf(v View, l ClusterRecord, fresh time.Duration) Writes {
	takes := v.NamesWhere(func(name string, n NodeView) bool {
		return (n.Fresh(fresh) && n.Writable || v.Primary.Matches(n) && n.ProbeInconclusive(fresh)) && RoleOf(v, name, fresh).Role == RolePrimary
	})
	if len(takes) == 0 && v.isolatedPrimary(l, fresh) {
		return Writes{Isolated: true, Hint: Condition{ID: Fenced}.HintOn(v.Self),
			Reason: v.Self + " is fenced (read-only) because it cannot reach a quorum of sidecars; another node may be the primary by now, so check the status on the other nodes"}
	}
	if len(takes) == 0 {
		return v.noWrites(l.FormerPrimaries, fresh)
	}
	w := Writes{Node: takes[0]}
	beside := v.openBeside(w.Node, fresh)
	switch {
	case v.Primary == nil:
	case !l.Quorum:
		w.Reason = fmt.Sprintf("%s was the primary when quorum was lost; if another node has been promoted since, the cluster has a split brain", w.Node)
		w.Hint = "start the unreachable sidecars, or restore the network"
	case len(beside) > 0: // where there are more, the next is named after it
		n, followers := v.Nodes[beside[0]], v.followersNow(v.Nodes[beside[0]], fresh)
		w.Reason = n.Node + " is also writable (risk of split brain) and has no replicas"
		if len(followers) > 0 {
			w.Reason = fmt.Sprintf("%s is also writable (risk of split brain) and is the source of %s", n.Node, strings.Join(followers, ", "))
		}
		w.Hint = v.SecondWriterHint(n, fresh)
	}
	return v.withBlockedCommits(w, fresh)
}

// isolatedPrimary says that this node is the primary by its own copy of the record, and cannot renew
// its lease. The fence acts several seconds before Raft and gossip notice a partition.
func (v View) isolatedPrimary(l ClusterRecord, fresh time.Duration) bool {
	if v.Primary.CurrentLease() == nil || v.Primary.Node != v.Self {
		return false
	}
	self := v.Nodes[v.Self]
	return !l.Quorum || self.ReportedState().Has(Fenced) && v.whyNoFailover(fresh).ID == ""
}

// SecondWriterHint is what ends it that a node accepts writes beside the primary.
func (v View) SecondWriterHint(n NodeView, fresh time.Duration) string {
	c := Condition{ID: SecondWriter}
	if n.Promoted || len(v.followersNow(n, fresh)) > 0 {
		c.Object = n.Node
	}
	return c.HintOn(n.Node)
}

// accepting is the command by which an operator says who the primary is.
func accepting(node string) string {
	return "run `resilver accept --role-only " + quote.Shell(node) + "`"
}

// noWrites is why no node takes writes, and who can be made the primary. One
// that was it before lacks what the present one has written: it is not to be opened while that
// may come back.
func (v View) noWrites(former []string, fresh time.Duration) Writes {
	open := v.NamesWhere(func(_ string, n NodeView) bool { return v.leads(n, fresh) })
	closed := v.NamesWhere(func(_ string, n NodeView) bool {
		return !v.Primary.Matches(n) && n.Fresh(fresh) && n.Reachable && !n.Writable && n.Channels == 0 && len(v.followersNow(n, fresh)) > 0
	})
	switch {
	case v.Primary == nil && len(open) > 1:
		return Writes{Reason: strings.Join(open, " and ") + " are writable (risk of split brain), and the primary is unknown",
			Hint: "run `SET GLOBAL read_only=ON` on every node except the primary"}
	case v.Primary == nil && len(open) == 0 && len(closed) == 1:
		return Writes{Reason: "the primary is unknown; " + closed[0] + " has replicas, but is read-only", Hint: "run `resilver open` on " + closed[0]}
	case v.Primary == nil && v.isNew(fresh):
		return Writes{Reason: "the cluster is new, and has no primary yet", Starting: true}
	case v.Primary == nil:
		return Writes{Reason: "the primary is unknown", Hint: "run `resilver plan` on a replica to see why"}
	}
	if c := v.whyNoFailover(fresh); c.ID != "" {
		return Writes{Reason: c.Message(), Hint: c.Hint()}
	}
	if w := v.aboutToOpen(fresh); w.Reason != "" {
		return w
	}
	w := Writes{Reason: fmt.Sprintf("the primary %s %s", v.Primary.Node, v.ails(fresh))}
	back := v.back(fresh)
	closed = slices.DeleteFunc(closed, func(name string) bool { return back != "" && slices.Contains(former, v.Nodes[name].ServerUUID) })
	switch {
	case len(closed) == 1 && v.Primary.Lease == nil: // with a lease, a promotion by SQL does not change the record
		w.Reason += fmt.Sprintf("; %s has replicas, but is read-only", closed[0])
		w.Hint, back = "run `SET GLOBAL read_only=OFF` on "+closed[0], ""
	case len(open) == 1:
		w.Reason += fmt.Sprintf("; %s is writable, but %s", open[0], v.unproven(v.Nodes[open[0]], fresh))
		w.Hint = accepting(open[0]) + " on any node if that server has the right data"
	case len(open) > 1:
		w.Reason += "; " + strings.Join(open, " and ") + " are writable"
		w.Hint, back = accepting(open[0])+" on any node, or name whichever of them has the right data", ""
	case v.Primary.Lease != nil:
		w.Hint = fmt.Sprintf("wait for the automatic failover, which starts after %s without a response and needs a quorum of sidecars", FormatDuration(v.Primary.Lease.FailoverAfter))
	default:
		w.Hint = "promote a replica manually or with your failover tool; automatic failover is not active (docs/failover.md)"
	}
	if back != "" {
		w.Hint = back + ", or " + w.Hint
	}
	return w
}

// isNew says that all nodes are heard, and in their first start. One that is not may have data.
func (v View) isNew(fresh time.Duration) bool {
	old := v.NamesWhere(func(_ string, n NodeView) bool {
		return !n.Fresh(fresh) || !n.NoData && !n.ReportedState().Has(Starting)
	})
	return len(v.Nodes) > 0 && len(old) == 0
}

// aboutToOpen is what the recorded primary's sidecar waits for, where that is to open it.
func (v View) aboutToOpen(fresh time.Duration) Writes {
	n := v.Nodes[v.Primary.Node]
	told := n.ReportedState()
	if c := cmp.Or(told.Get(PrimaryBehind), told.Get(CrashCheck), told.Get(KeptReadOnly), told.Get(Fenced), told.Get(AwaitingQuorum)); c.ID != "" && n.Fresh(fresh) {
		return Writes{Reason: "the primary " + n.Node + " is read-only: " + c.Message(), Hint: c.HintOn(n.Node)}
	}
	if reported := v.Primary.Stage() == "" || !n.Fresh(fresh) || n.Epoch >= v.Primary.Epoch; reported && !v.Primary.ChangeInProgress() {
		return Writes{}
	}
	if v.Primary.Stage() == StageLeaseExpiring {
		return Writes{Reason: v.Primary.RoleChange.Condition().Message(), Hint: "wait: the failover completes once the new primary has applied everything that the replicas received, provided that quorum holds"}
	}
	return Writes{Reason: v.Primary.RoleChange.Condition().Message(), Hint: fmt.Sprintf("wait: it completes as long as the sidecar and mysqld of %s are running and quorum holds; "+
		"if that node is lost, promote another manually and run `resilver accept --role-only NODE` on any node", v.Primary.Node)}
}

// back is what has the recorded primary take writes again; empty where it has left for good.
func (v View) back(fresh time.Duration) string {
	switch n, member := v.Nodes[v.Primary.Node]; {
	case !member, !v.Primary.Matches(n):
		return ""
	case !n.Fresh(fresh), !n.Reachable:
		return "start " + n.Node
	case n.Channels == 0:
		return "run `resilver open` on " + n.Node // unlike SQL, it checks that no other node was promoted
	}
	return ""
}

// ails is why the recorded primary takes no writes.
func (v View) ails(fresh time.Duration) string {
	switch n, member := v.Nodes[v.Primary.Node]; {
	case !member:
		return "was removed"
	case !n.Fresh(fresh):
		return "is unreachable"
	case !n.Reachable:
		return "is not responding"
	case !v.Primary.Matches(n):
		return "was replaced by a different server"
	case n.Channels > 0 && !n.BothStopped:
		return "was made a replica of " + SourceName(v, n.Node)
	}
	return "is read-only"
}

// unproven is why a server that accepts writes is not taken for the new primary.
func (v View) unproven(n NodeView, fresh time.Duration) string {
	if !n.Promoted && n.WritableSeconds > 0 {
		return "it may have been made writable before the last promotion"
	}
	if !n.Promoted {
		return "it started that way, so it may be a former primary"
	}
	if len(v.followersNow(n, fresh)) == 0 {
		return "it has no replicas"
	}
	return "it is not yet recorded as the primary"
}
