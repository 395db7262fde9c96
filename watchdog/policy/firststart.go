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

// FirstStart is what becomes of a node whose server has no data at all yet, or data that are not
// known to be the cluster's.
type FirstStart struct {
	Role   state.Role `json:"as"`                   // primary: it makes or has the cluster's first data; replica: another has them; unknown: neither yet
	Reason string     `json:"reason" tell:"always"` // what the role rests on, or what is waited for
}

// ReasonDataAppeared is why a server does not start that has got data while it waited for some: nobody
// but their user knows when they are complete.
const ReasonDataAppeared = "files appeared in its datadir while it was waiting; restart its container once they are complete"

// ByFirstStart has asked for the copy by which a new container becomes a replica. Its trigger is
// an operator's, as its guards are.
const ByFirstStart = "its container's first start"

// FirstStartOf decides that for this node. New data are made only where there cannot be any:
// the group never had a primary, and all its members, and all that a join list names, are
// there and say that they have none either. Unheard are those of the list that are not. The
// first of them by name makes the data; all others wait for them.
func FirstStartOf(v state.View, l model.LeaseState, unheard []string, fresh time.Duration) FirstStart {
	leaders := slices.DeleteFunc(v.WritablePrimaries(fresh), func(name string) bool { return name == v.Self })
	if len(leaders) == 1 {
		return FirstStart{state.RoleReplica, leaders[0] + " is the primary"}
	}
	wait := func(format string, args ...any) FirstStart {
		return FirstStart{state.RoleUnknown, fmt.Sprintf(format, args...)}
	}
	lacks := func(name string) bool { n := v.Nodes[name]; return n.Fresh(fresh) && n.NoData }
	starts := func(name string) bool { n := v.Nodes[name]; return n.ReportedState().Has(state.Starting) }
	silent := unreachableNodes(v, l, fresh)
	switch has := v.NamesWhere(func(name string, n state.NodeView) bool { return n.Fresh(fresh) && !n.NoData }); {
	case len(leaders) > 1:
		return wait("several nodes are writable: %s; run `SET GLOBAL read_only=ON` on all but the primary", strings.Join(leaders, ", "))
	case v.Primary != nil && len(has)+len(silent) == 0:
		return wait("no node has data any more; restore a backup into one volume, or also remove the state_dir volumes to start from scratch")
	case v.Primary != nil:
		return wait("the primary was %s; start it, or promote a replica by running `SET GLOBAL read_only=OFF` on it; resilver does not initialize a new database", v.Primary.Node)
	case len(has) == 1 && starts(has[0]):
		return wait("%s is starting for the first time and is not the primary yet", has[0])
	case len(has) > 0:
		return wait("%[1]s may have the data but is not the primary yet; if this persists, run `resilver status` on %[1]s to see why", strings.Join(has, ", "))
	case len(silent)+len(unheard) > 0:
		return wait("the database is initialized once all nodes are up: %s", describeMissingNodes(silent, unheard, l))
	case !l.Quorum || len(l.Members) == 0 || !slices.Contains(l.Members, v.Self):
		return wait(reasonRaftForming)
	case !lacks(v.Self):
		return wait("%s already has data", v.Self)
	}
	if first := v.Names()[0]; first != v.Self {
		return wait("%s initializes the database", first)
	}
	return FirstStart{state.RolePrimary, "no node has data, and " + v.Self + " is first in name order"}
}

// AdoptionOf decides that for a node with data from before there was a cluster: moved in by a
// user, or copied by Docker from the image into the new volume, as into those of all other nodes.
// They become the cluster's only where no other node may have such, too: whose server runs has
// none, as it would wait like this one. Which of several are wanted only a person knows.
func AdoptionOf(v state.View, l model.LeaseState, unheard []string, fresh time.Duration) FirstStart {
	leaders := slices.DeleteFunc(v.WritablePrimaries(fresh), func(name string) bool { return name == v.Self })
	silent := unreachableNodes(v, l, fresh)
	rivals := v.NamesWhere(func(name string, n state.NodeView) bool {
		return name != v.Self && n.Fresh(fresh) && !n.NoData && !n.Reachable
	})
	switch {
	case len(leaders) > 0:
		return FirstStart{state.RoleReplica, strings.Join(leaders, ", ") + " is already writable"}
	case v.Primary != nil && v.Primary.Node != v.Self:
		return FirstStart{state.RoleReplica, "the primary was " + v.Primary.Node}
	case v.Primary != nil:
		return FirstStart{state.RolePrimary, v.Self + " was the primary"}
	case len(rivals) > 0:
		return FirstStart{state.RoleUnknown, fmt.Sprintf("%s may also have data, and mysqld starts only when exactly one node has data. "+
			"Choose one node, empty the datadirs of the others (run `find /var/lib/mysql -mindepth 1 -delete` in their containers) and restart those containers. "+
			"Note that Docker copies the image's datadir into every new volume", strings.Join(rivals, ", "))}
	case len(silent)+len(unheard) > 0:
		return FirstStart{state.RoleUnknown, "the cluster adopts the data of " + v.Self + " once all nodes are up and no other has data: " + describeMissingNodes(silent, unheard, l)}
	case !l.Quorum || !slices.Contains(l.Members, v.Self):
		return FirstStart{state.RoleUnknown, reasonRaftForming}
	}
	return FirstStart{state.RolePrimary, "no other node has pre-existing data"}
}

// reasonRaftForming lasts where a node that is left belongs to a group whose majority is lost.
const reasonRaftForming = "the sidecars are forming the Raft cluster, which takes a few seconds. If this persists, most nodes of an earlier cluster have lost their state_dir or are permanently gone: " +
	"stop those nodes, list them all in `resilver node remove NODE... --majority-lost` on a node that still has its state_dir, then start the remaining nodes"

// unreachableNodes are the nodes that say nothing now, those among them that were never heard but are
// members of the group.
func unreachableNodes(v state.View, l model.LeaseState, fresh time.Duration) []string {
	silent := v.NamesWhere(func(_ string, n state.NodeView) bool { return !n.Fresh(fresh) })
	for _, member := range l.Members {
		if _, known := v.Nodes[member]; !known {
			silent = append(silent, member)
		}
	}
	return silent
}

// describeMissingNodes names the nodes that are waited for, and what ends that where one is lost for good: a
// member is taken out of the group, and any other out of the list that has it.
func describeMissingNodes(silent, unheard []string, l model.LeaseState) string {
	way := "remove it from RESILVER_CLUSTER_JOIN on all other nodes and restart them"
	if i := slices.IndexFunc(silent, func(name string) bool { return slices.Contains(l.Members, name) }); i >= 0 {
		way = "run `resilver node remove " + quote.Shell(silent[i]) + "`"
	}
	return strings.Join(append(silent, unheard...), ", ") + " not up yet; if a node is permanently lost, " + way
}
