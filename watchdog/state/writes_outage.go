package state

import (
	"time"

	"resilver/config/quote"
)

// This file says what is known about a recorded primary that is not seen to take writes, and what would help.

// outage is why the recorded primary is not seen to take writes.
type outage int

const (
	outageRemoved     outage = iota // it is no longer a member
	outageHostDown                  // neither its sidecar nor its mysqld can be reached
	outageSidecarDown               // its sidecar is unreachable, and mysqld may be running
	outageServerDown                // its sidecar reports that mysqld is down
	outageSocketLost                // its sidecar cannot connect, but a replica is connected
	outageProbeFails                // mysqld accepts connections, but the probe fails
	outageOtherServer               // the node runs a server with another UUID
	outageReplica                   // it replicates from another node
	outageReadOnly
)

// primaryOutage classifies why the recorded primary is not seen to take writes.
func (v View) primaryOutage(cluster ClusterRecord, maxAge time.Duration) outage {
	n := v.Nodes[v.Primary.Node]
	reported := n.ReportedState()
	connected, disconnected := v.replicaConnections(maxAge)
	mayBeRunning := reported.Has(NotListening) || reported.Has(ServerDown)

	switch {
	case v.WasRemoved(v.Primary.Node, cluster.Members):
		return outageRemoved
	case !n.Fresh(maxAge) && disconnected && !connected:
		return outageHostDown
	case !n.Fresh(maxAge):
		return outageSidecarDown
	case mayBeRunning && connected:
		return outageSocketLost
	case reported.Is(Dead):
		return outageServerDown
	case !n.Reachable:
		return outageProbeFails
	case !v.Primary.Matches(n):
		return outageOtherServer
	case n.Channels > 0 && !n.BothStopped:
		return outageReplica
	}
	return outageReadOnly
}

// replicaConnections reports whether any replica is connected to the recorded primary, and whether any is failing to
// connect to it. A connection is weak evidence that the primary is alive: by default a replica takes a minute to notice
// a dead host.
func (v View) replicaConnections(maxAge time.Duration) (connected, disconnected bool) {
	primary := v.Nodes[v.Primary.Node]
	if !primary.HasReport {
		primary = NodeView{HasReport: true, Report: Report{Node: v.Primary.Node, ServerUUID: v.Primary.ServerUUID}}
	}

	for _, name := range v.liveReplicas(primary, maxAge) {
		replica := v.Nodes[name]
		fault := replica.ReportedState().first(func(c Condition) bool { return c.Thread == receiver || c.Is(sourceLost) })
		connected = connected || fault.ID == ""
		disconnected = disconnected || fault.Is(sourceLost)
	}
	return connected, disconnected
}

// mayTakeWrites reports whether clients may be committing although no primary is confirmed as writable.
func (v View) mayTakeWrites(cluster ClusterRecord, maxAge time.Duration) bool {
	if len(v.otherWriters("", maxAge)) > 0 {
		return true
	}
	if v.Primary == nil {
		return false
	}
	if !cluster.Quorum && v.Primary.Node != v.Self { // the others may have a primary
		return true
	}
	if v.Primary.Stage() == StageLeaseExpiring || v.whyNoFailover(maxAge).ID != "" {
		// A failover has begun or is blocked. Either way, the sidecars have already found that the primary has failed.
		return false
	}

	outage := v.primaryOutage(cluster, maxAge)
	return outage == outageSidecarDown || outage == outageSocketLost || outage == outageProbeFails
}

// primaryProblem says why the recorded primary is not seen to take writes. The text continues a sentence that begins
// with the primary's name.
func (v View) primaryProblem(cluster ClusterRecord, maxAge time.Duration) string {
	switch v.primaryOutage(cluster, maxAge) {
	case outageRemoved:
		return "was removed"
	case outageHostDown:
		return "is unreachable"
	case outageSidecarDown:
		return "is unreachable through its sidecar, but its mysqld may still be running"
	case outageServerDown:
		return "is not responding"
	case outageSocketLost:
		return "is not responding on its Unix socket, but replicas are still connected to it"
	case outageProbeFails:
		return "fails its sidecar's health check, and may be read-only"
	case outageOtherServer:
		return "was replaced by a different server"
	case outageReplica:
		return "was made a replica of " + SourceName(v, v.Primary.Node)
	}
	return "is read-only"
}

// restorePrimaryHint says how to make the recorded primary accept writes again, or returns "" if it is gone
// for good.
func (v View) restorePrimaryHint(cluster ClusterRecord, maxAge time.Duration) string {
	name := v.Primary.Node
	n := v.Nodes[name]
	if n.HasReport && !v.Primary.Matches(n) {
		return ""
	}

	switch v.primaryOutage(cluster, maxAge) {
	case outageHostDown, outageServerDown:
		return "start " + name
	case outageSidecarDown:
		return "start " + name + " or its resilver service"
	case outageSocketLost:
		return "restart mysqld on " + name + " if its socket file was deleted"
	case outageProbeFails:
		return "fix the error that `resilver status` shows for " + name
	case outageReadOnly:
		if n.Channels == 0 {
			return "run `resilver open` on " + name // unlike SQL, it checks that no other node was promoted
		}
	}
	return ""
}

// replacePrimaryHint returns the advice on how to make another server the primary. It advises waiting only if an
// automatic failover will start. No failover starts while the primary's mysqld responds.
func (v View) replacePrimaryHint(cluster ClusterRecord, maxAge time.Duration) string {
	const promoteManually = "promote a replica manually or with your failover tool; automatic failover is not active (docs/failover.md)"

	name := v.Primary.Node
	removed := v.WasRemoved(name, cluster.Members)
	switch {
	case !cluster.Quorum && v.Primary.Lease == nil:
		return promoteManually + "; " + v.removeLostHint(cluster.Members)
	case !cluster.Quorum:
		return "restore the network and start the other sidecars; a failover needs a quorum of them; " + v.removeLostHint(cluster.Members)
	case removed && v.Primary.Lease == nil:
		return v.ManualPromotionHint()
	case removed:
		return "run `resilver switch` on a replica"
	case v.Primary.Lease == nil:
		return promoteManually
	}

	hintIfDown := "wait for the automatic failover, which starts after " + FormatDuration(v.Primary.Lease.FailoverAfter) + " without a response"
	hintIfRunning := "stop mysqld on " + name + " to cause a failover; there is none while it responds"
	if managed := v.Primary.SemiSync; managed != nil && !managed.Protected() {
		hintIfDown = "run `resilver switch` on a replica; automatic failover is suspended, because semi-sync did not protect the last commits"
	}
	if cluster.Paused {
		hintIfDown = "run `resilver switch` on a replica, because a pause holds the automatic failover"
		hintIfRunning = "stop mysqld on " + name + " and " + hintIfDown
	}

	switch v.primaryOutage(cluster, maxAge) {
	case outageHostDown, outageServerDown:
		return hintIfDown
	case outageSocketLost:
		return "run `" + ForceCommand + "` on any data node to promote a replica"
	case outageOtherServer:
		return "to keep the replicas' data, " + hintIfRunning + ". To keep that of " + name + " instead, as after a restore, " +
			"run `SET GLOBAL read_only=OFF` on " + name + ", then `resilver accept " + quote.Shell(name) + "`"
	case outageReplica:
		return "finish the manual promotion (docs/failover.md), then " + acceptHint("NODE") + " on any node"
	}
	return hintIfRunning
}
