package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// FirstStart is the decision for a node that has no data yet, or data that is not known to belong to the cluster.
type FirstStart struct {
	// Role is primary if the node creates or provides the cluster's initial data, replica if another node has the
	// data, and unknown while the node must wait.
	Role state.Role `json:"as"`
	// Reason explains the role, or what the node is waiting for.
	Reason string `json:"reason" api:"always"`
}

// ReasonDataAppeared explains why mysqld is not started on files that appeared while the node was waiting. Only the
// user knows when they are complete.
const ReasonDataAppeared = "files appeared in its datadir while it was waiting; restart its container once they are complete"

// ByFirstStart is the requester of the clone that turns a new container into a replica. That rebuild has the
// trigger and guards of a manual one.
const ByFirstStart = "its container's first start"

// ByInstallation is the same for an empty server that `resilver install` has added to a cluster.
const ByInstallation = "its installation"

// FirstStartOf decides the role of a local node that has no data. notJoined lists the entries of the join list that
// have not responded.
//
// A new database is initialized only if no data can exist: the cluster never had a primary, and every member and
// every node in a join list is up and reports no data. The first node in name order initializes it, and the others
// wait.
func FirstStartOf(view state.View, raft model.ConsensusState, notJoined []string, maxAge time.Duration) FirstStart {
	writable := slices.DeleteFunc(view.WritablePrimaries(maxAge), func(name string) bool { return name == view.Self })
	if len(writable) == 1 {
		return FirstStart{Role: state.RoleReplica, Reason: writable[0] + " is the primary"}
	}

	wait := func(format string, args ...any) FirstStart {
		return FirstStart{Role: state.RoleUnknown, Reason: fmt.Sprintf(format, args...)}
	}

	isEmpty := func(name string) bool {
		n := view.Nodes[name]
		return n.Fresh(maxAge) && n.NoData
	}
	isStarting := func(name string) bool {
		n := view.Nodes[name]
		return n.ReportedState().Has(state.Starting)
	}
	unreachable := unreachableNodes(view, raft, maxAge)
	withData := view.NamesWhere(func(name string, n state.NodeView) bool { return n.Fresh(maxAge) && !n.NoData })

	switch {
	case len(writable) > 1:
		return wait("several nodes are writable: %s; run `SET GLOBAL read_only=ON` on all but the primary", strings.Join(writable, ", "))
	case view.Primary != nil && len(withData)+len(unreachable) == 0:
		return wait("no node has data any more; restore a backup into one volume, or also remove the state_dir volumes to start from scratch")
	case view.Primary != nil && view.WasRemoved(view.Primary.Node, raft.Members):
		return wait("the primary %s was removed; promote a replica, as `resilver status` there says; resilver does not initialize a new database", view.Primary.Node)
	case view.Primary != nil:
		return wait("the primary was %s; start it, or promote a replica by running `SET GLOBAL read_only=OFF` on it; resilver does not initialize a new database", view.Primary.Node)
	case len(withData) == 1 && isStarting(withData[0]):
		return wait("%s is starting for the first time and is not the primary yet", withData[0])
	case len(withData) > 0:
		return wait("%[1]s may have the data but is not the primary yet; if this persists, run `resilver status` on %[1]s to see why", strings.Join(withData, ", "))
	case len(unreachable)+len(notJoined) > 0:
		return wait("the database is initialized once all nodes are up: %s", describeMissingNodes(unreachable, notJoined, raft))
	case !raft.Quorum || len(raft.Members) == 0 || !slices.Contains(raft.Members, view.Self):
		return wait(reasonRaftForming)
	case !isEmpty(view.Self):
		return wait("%s already has data", view.Self)
	}

	if first := view.Names()[0]; first != view.Self {
		return wait("%s initializes the database", first)
	}

	return FirstStart{Role: state.RolePrimary, Reason: "no node has data, and " + view.Self + " is first in name order"}
}

// AdoptionOf decides the local node's role if its datadir has data from before the cluster existed. A user may have
// moved that data in. Or Docker may have copied it from the image, as it does into every node's new volume.
//
// The node becomes the first primary only if no other node may have such data, because only a person can choose between
// two datadirs. Another node may have such data if its datadir is not empty and its mysqld is not running. A running
// mysqld rules that out, because a node with such data does not start mysqld before this decision.
func AdoptionOf(view state.View, raft model.ConsensusState, notJoined []string, maxAge time.Duration) FirstStart {
	writable := slices.DeleteFunc(view.WritablePrimaries(maxAge), func(name string) bool { return name == view.Self })
	unreachable := unreachableNodes(view, raft, maxAge)
	othersWithData := view.NamesWhere(func(name string, n state.NodeView) bool {
		return name != view.Self && n.Fresh(maxAge) && !n.NoData && !n.Reachable
	})

	switch {
	case len(writable) > 0:
		return FirstStart{Role: state.RoleReplica, Reason: strings.Join(writable, ", ") + " is already writable"}
	case view.Primary != nil && view.Primary.Node != view.Self:
		return FirstStart{Role: state.RoleReplica, Reason: "the primary was " + view.Primary.Node}
	case view.Primary != nil:
		return FirstStart{Role: state.RolePrimary, Reason: view.Self + " was the primary"}
	case len(othersWithData) > 0:
		return FirstStart{Role: state.RoleUnknown, Reason: fmt.Sprintf("%s may also have data, and mysqld starts only when exactly one node has data. "+
			"Choose one node, empty the datadirs of the others (run `find /var/lib/mysql -mindepth 1 -delete` in their containers) and restart those containers. "+
			"Note that Docker copies the image's datadir into every new volume", strings.Join(othersWithData, ", "))}
	case len(unreachable)+len(notJoined) > 0:
		return FirstStart{Role: state.RoleUnknown, Reason: "the cluster adopts the data of " + view.Self + " once all nodes are up and no other has data: " +
			describeMissingNodes(unreachable, notJoined, raft)}
	case !raft.Quorum || !slices.Contains(raft.Members, view.Self):
		return FirstStart{Role: state.RoleUnknown, Reason: reasonRaftForming}
	}

	return FirstStart{Role: state.RolePrimary, Reason: "no other node has pre-existing data"}
}

// reasonRaftForming is normally brief. It persists if a surviving node belongs to a Raft cluster that has lost its
// quorum for good.
const reasonRaftForming = "the sidecars are forming the Raft cluster, which takes a few seconds. If this persists, most nodes of an earlier cluster have lost their state_dir or are permanently gone: " +
	"stop those nodes, list them all in `resilver node remove NODE... --majority-lost` on a node that still has its state_dir, then start the remaining nodes"

// unreachableNodes returns the nodes without a recent report, including Raft members that gossip has never seen. It
// leaves out arbiters, which only vote and cannot have data.
func unreachableNodes(view state.View, raft model.ConsensusState, maxAge time.Duration) []string {
	unreachable := view.NamesWhere(func(_ string, n state.NodeView) bool { return !n.Fresh(maxAge) })
	for _, member := range raft.DataNodes() {
		if _, known := view.Nodes[member]; !known {
			unreachable = append(unreachable, member)
		}
	}
	return unreachable
}

// describeMissingNodes lists the nodes that are awaited, and says what to do if one is permanently lost: remove a
// Raft member from the cluster, and any other node from the join list.
func describeMissingNodes(unreachable, notJoined []string, raft model.ConsensusState) string {
	hint := "remove it from RESILVER_CLUSTER_JOIN on all other nodes and restart them"
	isMember := func(name string) bool { return slices.Contains(raft.Members, name) }
	if i := slices.IndexFunc(unreachable, isMember); i >= 0 {
		hint = "run `resilver node remove " + quote.Shell(unreachable[i]) + "`"
	}
	return strings.Join(append(unreachable, notJoined...), ", ") + " not up yet; if a node is permanently lost, " + hint
}
