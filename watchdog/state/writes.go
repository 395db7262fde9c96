package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// Writes describes which node receives the cluster's writes. Its texts never quote a server.
type Writes struct {
	Node   string `json:"node" api:"always,public"`   // empty if no node accepts writes
	Reason string `json:"reason" api:"always,public"` // why writes are unavailable or at risk; empty if all is well
	Hint   string `json:"cure" api:"always,public"`
	// Starting is true if there is no primary yet because the cluster is new.
	Starting bool `json:"starting,omitempty"`
	// Isolated is true if this node was the primary and has lost the quorum. It takes no writes, and
	// cannot know whether another node does.
	Isolated bool `json:"isolated,omitempty"`
	// Blocked is true if Node accepts writes, but clients cannot commit there.
	Blocked bool `json:"blocked,omitempty"`
	// Unknown is true if clients may be committing, although Node is empty or Blocked is set.
	Unknown bool `json:"unknown,omitempty"`
}

// WritesOf returns which node load balancers send writes to. If there is none, or its writes are blocked or at risk,
// the result says why and how to fix that.
func WritesOf(v View, cluster ClusterRecord, maxAge time.Duration) Writes {
	if cluster.Removed {
		return Writes{
			Unknown: true,
			Reason:  v.Self + " is no longer a member of the cluster, so it cannot tell which node is the primary",
			Hint:    "run `resilver status` on another node",
		}
	}

	impaired := v.impairedWrites(maxAge)
	writers := v.NamesWhere(func(name string, n NodeView) bool {
		writable := n.Fresh(maxAge) && n.Writable
		presumedWritable := v.Primary.Matches(n) && n.ProbeInconclusive(maxAge) && !n.NotSeenWritable
		return (writable || presumedWritable) && RoleOf(v, name, maxAge).Role == RolePrimary
	})
	self := v.Nodes[v.Self]

	// If the sidecar's state directory is on the hung disk, this node drops out of Raft. That looks like a lost quorum,
	// but the disk is the problem to report.
	ownDiskHangs := impaired.Node == v.Self && self.ReportedState().Has(DiskHung)
	if impaired.Node != "" && (len(writers) == 0 || ownDiskHangs) {
		return impaired
	}
	if len(writers) == 0 && v.isolatedPrimary(cluster, maxAge) {
		return Writes{
			Isolated: true,
			Reason:   v.Self + " is fenced (read-only) because it cannot reach a quorum of sidecars; another node may be the primary by now, so check the status on the other nodes",
			Hint:     Condition{ID: Fenced}.HintOn(v.Self),
		}
	}
	if len(writers) == 0 {
		w := v.explainNoWrites(cluster, maxAge)
		w.Unknown = v.mayTakeWrites(cluster, maxAge)
		return w
	}

	w := Writes{Node: writers[0]}
	others := v.otherWriters(w.Node, maxAge)
	switch {
	case v.Primary == nil:
	case !cluster.Quorum:
		w.Reason = fmt.Sprintf("%s was the primary when quorum was lost; if another node has been promoted since, the cluster has a split brain", w.Node)
		w.Hint = v.NoQuorumHint(cluster.Members)
	case len(others) > 0:
		other := v.Nodes[others[0]] // any further writer is reported once this one is fixed
		w.Reason = other.Node + " is also writable (risk of split brain) and has no replicas"
		if replicas := v.liveReplicas(other, maxAge); len(replicas) > 0 {
			w.Reason = fmt.Sprintf("%s is also writable (risk of split brain) and is the source of %s", other.Node, strings.Join(replicas, ", "))
		}
		w.Hint = v.SecondWriterHint(other, maxAge)
	}
	if impaired.Node == w.Node {
		return impaired.withProblemOf(w)
	}
	return v.withFullDisk(v.withBlockedCommits(w, maxAge))
}

// withProblemOf returns w with other.Reason and other.Hint appended to its own. If other.Reason is empty, it returns w
// unchanged.
func (w Writes) withProblemOf(other Writes) Writes {
	if other.Reason != "" {
		w.Reason += "; " + other.Reason
		w.Hint += ". Also: " + other.Hint
	}
	return w
}

// isolatedPrimary reports whether this node is the primary by its own copy of the Raft record, but cannot reach a
// quorum to renew its lease. Being fenced counts as evidence of that, because fencing happens several seconds before
// Raft and gossip notice a network partition.
func (v View) isolatedPrimary(cluster ClusterRecord, maxAge time.Duration) bool {
	if v.Primary.CurrentLease() == nil || v.Primary.Node != v.Self {
		return false
	}
	self := v.Nodes[v.Self]
	return !cluster.Quorum || self.ReportedState().Has(Fenced) && v.whyNoFailover(maxAge).ID == ""
}

// SecondWriterHint returns the fix for a node that is writable in addition to the primary: set it read-only. If the
// node was promoted or has replicas, the hint also offers to accept it as the primary.
func (v View) SecondWriterHint(n NodeView, maxAge time.Duration) string {
	c := Condition{ID: SecondWriter}
	if n.Promoted || len(v.liveReplicas(n, maxAge)) > 0 {
		c.Object = n.Node // makes the hint include the offer
	}
	return c.HintOn(n.Node)
}

// acceptHint returns the instruction for declaring node the primary.
func acceptHint(node string) string {
	return "run `resilver accept --role-only " + quote.Shell(node) + "`"
}

// explainNoWrites explains why no node receives writes, and how to get a primary.
func (v View) explainNoWrites(cluster ClusterRecord, maxAge time.Duration) Writes {
	writable := v.NamesWhere(func(_ string, n NodeView) bool { return v.isWritableRoot(n, maxAge) })
	readOnlySources := v.NamesWhere(func(_ string, n NodeView) bool {
		return !v.Primary.Matches(n) && n.readOnlyWithoutSource(maxAge) && len(v.liveReplicas(n, maxAge)) > 0
	})

	if v.Primary == nil {
		return v.explainUnknownPrimary(writable, readOnlySources, maxAge)
	}
	if c := v.whyNoFailover(maxAge); c.ID != "" {
		return Writes{Reason: c.Message(), Hint: c.Hint()}
	}

	// The primary's own sidecar completes a switchover or promotion, which a removed node never will.
	needsPrimary := v.Primary.Stage() != StageLeaseExpiring && v.Primary.Restoring() == nil
	abandoned := needsPrimary && v.WasRemoved(v.Primary.Node, cluster.Members)
	if w := v.explainPrimaryNotYetWritable(maxAge); w.Reason != "" && !abandoned {
		return w
	}
	return v.explainFailedPrimary(writable, readOnlySources, cluster, maxAge)
}

// explainUnknownPrimary explains why no node receives writes in a cluster without a recorded primary. writableNodes are
// the nodes that are writable and do not replicate. readOnlySources are the read-only nodes that have replicas but no
// source.
func (v View) explainUnknownPrimary(writableNodes, readOnlySources []string, maxAge time.Duration) Writes {
	switch {
	case len(writableNodes) > 1:
		return Writes{
			Reason: strings.Join(writableNodes, " and ") + " are writable (risk of split brain), and the primary is unknown",
			Hint:   "run `SET GLOBAL read_only=ON` on every node except the primary",
		}
	case len(writableNodes) == 0 && len(readOnlySources) == 1:
		return Writes{
			Reason: "the primary is unknown; " + readOnlySources[0] + " has replicas, but is read-only",
			Hint:   "run `resilver open` on " + readOnlySources[0],
		}
	case v.isNewCluster(maxAge):
		return Writes{Reason: "the cluster is new, and has no primary yet", Starting: true}
	}
	return Writes{Reason: "the primary is unknown", Hint: "run `resilver plan` on a replica to see why"}
}

// explainFailedPrimary explains why the recorded primary receives no writes, and how to restore or replace it.
// writableNodes are the nodes that are writable and do not replicate. readOnlySources are the nodes, other than the
// primary, that are read-only and have replicas but no source.
func (v View) explainFailedPrimary(writableNodes, readOnlySources []string, cluster ClusterRecord, maxAge time.Duration) Writes {
	w := Writes{Reason: fmt.Sprintf("the primary %s %s", v.Primary.Node, v.primaryProblem(cluster, maxAge))}

	// A former primary lacks the current one's writes, so do not suggest it while the current one may return.
	restoreHint := v.restorePrimaryHint(cluster, maxAge)
	readOnlySources = slices.DeleteFunc(readOnlySources, func(name string) bool {
		return restoreHint != "" && slices.Contains(cluster.FormerPrimaries, v.Nodes[name].ServerUUID)
	})

	switch {
	case len(readOnlySources) == 1 && v.Primary.Lease == nil: // automatic failover would ignore this promotion
		w.Reason += fmt.Sprintf("; %s has replicas, but is read-only", readOnlySources[0])
		w.Hint = "run `SET GLOBAL read_only=OFF` on " + readOnlySources[0]
		return w
	case len(writableNodes) == 1:
		w.Reason += fmt.Sprintf("; %s is writable, but %s", writableNodes[0], v.whyNotAccepted(v.Nodes[writableNodes[0]], maxAge))
		w.Hint = acceptHint(writableNodes[0]) + " on any node if that server has the right data"
	case len(writableNodes) > 1:
		w.Reason += "; " + strings.Join(writableNodes, " and ") + " are writable"
		w.Hint = acceptHint(writableNodes[0]) + " on any node, or name whichever of them has the right data"
		return w
	default:
		w.Hint = v.replacePrimaryHint(cluster, maxAge)
	}

	if restoreHint != "" {
		w.Hint = restoreHint + ", or " + w.Hint
	}
	return w
}

// isNewCluster reports whether the cluster is being set up: every node has no data yet, or is a container that starts
// for the first time. It is false if any node lacks a fresh report, because that node may have data.
func (v View) isNewCluster(maxAge time.Duration) bool {
	mayHaveData := v.NamesWhere(func(_ string, n NodeView) bool {
		return !n.Fresh(maxAge) || !n.NoData && !n.ReportedState().Has(Starting)
	})
	return len(v.Nodes) > 0 && len(mayHaveData) == 0
}

// explainPrimaryNotYetWritable explains what the primary's sidecar is waiting for before it makes mysqld writable. The
// result is zero if it waits for nothing.
func (v View) explainPrimaryNotYetWritable(maxAge time.Duration) Writes {
	n := v.Nodes[v.Primary.Node]
	if n.Fresh(maxAge) {
		reported := n.ReportedState()
		for _, id := range []ID{PrimaryBehind, CrashCheck, AwaitingReplica, KeptReadOnly, Fenced, AwaitingQuorum} {
			if c := reported.Get(id); c.ID != "" {
				return Writes{Reason: "the primary " + n.Node + " is read-only: " + c.Message(), Hint: c.HintOn(n.Node)}
			}
		}
	}

	reportPredatesChange := v.Primary.Stage() != "" && n.Fresh(maxAge) && n.Epoch < v.Primary.Epoch
	if !reportPredatesChange && !v.Primary.ChangeInProgress() {
		return Writes{}
	}

	w := Writes{Reason: v.Primary.RoleChange.Condition().Message()}
	if v.Primary.Restoring() != nil {
		w.Hint = fmt.Sprintf("wait: writes resume on %[1]s once it has started on the backup; if that node is lost, run `resilver cancel` on another "+
			"data node, which aborts the restore", v.Primary.RoleChange.To)
	} else if v.Primary.Stage() == StageLeaseExpiring {
		self := v.Nodes[v.Self]
		if progress := self.ReportedState().Get(FailingOver); progress.ID != "" {
			w.Reason = progress.Message()
		}
		w.Hint = "wait: the failover completes once the new primary has applied everything that the replicas received, provided that quorum holds"
	} else {
		w.Hint = fmt.Sprintf("wait: it completes as long as the sidecar and mysqld of %s are running and quorum holds; "+
			"if that node is lost, promote another manually and run `resilver accept --role-only NODE` on any node", v.Primary.Node)
	}
	return w
}

// whyNotAccepted says why the writable node n is not recognised as the new primary.
func (v View) whyNotAccepted(n NodeView, maxAge time.Duration) string {
	if !n.Promoted && n.WritableSeconds > 0 {
		return "it may have been made writable before the last promotion"
	}
	if !n.Promoted {
		return "it started that way, so it may be a former primary"
	}
	if len(v.liveReplicas(n, maxAge)) == 0 {
		return "it has no replicas"
	}
	return "it is not yet recorded as the primary"
}
