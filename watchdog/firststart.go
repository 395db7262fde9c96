package watchdog

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// FirstStart is what becomes of a node whose server has no data at all yet, or data that are not
// known to be the cluster's.
type FirstStart struct {
	As  state.Role `json:"as"`                   // primary: it makes or has the cluster's first data; replica: another has them; unknown: neither yet
	Why string     `json:"reason" tell:"always"` // what the role rests on, or what is waited for
}

// DataArrived is why a server does not start that has got data while it waited for some: nobody
// but their user knows when they are complete.
const DataArrived = "data were put into its datadir while it waited: once they are complete, restart this container"

// ByFirstStart has asked for the copy by which a new container becomes a replica. Its trigger is
// an operator's, as its guards are.
const ByFirstStart = "its container's first start"

// FirstStartOf decides that for this node. New data are made only where there cannot be any:
// the group never had a primary, and all its members, and all that a join list names, are
// there and say that they have none either. Unheard are those of the list that are not. The
// first of them by name makes the data; all others wait for them.
func FirstStartOf(v state.View, l LeaseState, unheard []string, fresh time.Duration) FirstStart {
	leaders := slices.DeleteFunc(v.Leaders(fresh), func(name string) bool { return name == v.Self })
	if len(leaders) == 1 {
		return FirstStart{state.RoleReplica, leaders[0] + " is the primary"}
	}
	wait := func(format string, args ...any) FirstStart {
		return FirstStart{state.RoleUnknown, fmt.Sprintf(format, args...)}
	}
	lacks := func(name string) bool { n := v.Nodes[name]; return n.Fresh(fresh) && n.NoData }
	starts := func(name string) bool { n := v.Nodes[name]; return n.Told().Has(state.Starting) }
	silent := silentOf(v, l, fresh)
	switch has := v.Which(func(name string, n state.NodeView) bool { return n.Fresh(fresh) && !n.NoData }); {
	case len(leaders) > 1:
		return wait("several nodes accept writes: %s; close all but the primary (`SET GLOBAL read_only=ON`)", strings.Join(leaders, ", "))
	case v.Primary != nil && len(has)+len(silent) == 0:
		return wait("no node has data any more: restore a backup into one volume, or remove the volumes of state_dir, too, to begin anew")
	case v.Primary != nil:
		return wait("the primary was %s: start it, or make a replica the primary (`SET GLOBAL read_only=OFF` there); nothing is made anew", v.Primary.Node)
	case len(has) == 1 && starts(has[0]):
		return wait("%s starts for the first time, and is not the primary yet", has[0])
	case len(has) > 0:
		return wait("%s may have the data, and is not the primary yet; where it does not become that, `resilver status` there says why", strings.Join(has, ", "))
	case len(silent)+len(unheard) > 0:
		return wait("the cluster's first data are made once all its nodes are there: %s", notYet(silent, unheard, l))
	case !l.Quorum || len(l.Members) == 0 || !slices.Contains(l.Members, v.Self):
		return wait(noGroup)
	case !lacks(v.Self):
		return wait("this node has data")
	}
	if first := v.Names()[0]; first != v.Self {
		return wait("%s makes the cluster's first data", first)
	}
	return FirstStart{state.RolePrimary, "no node of the cluster has data, and this is the first of them"}
}

// AdoptionOf decides that for a node with data from before there was a cluster: moved in by a
// user, or copied by Docker from the image into the new volume, as into those of all other nodes.
// They become the cluster's only where no other node may have such, too: whose server runs has
// none, as it would wait like this one. Which of several are wanted only a person knows.
func AdoptionOf(v state.View, l LeaseState, unheard []string, fresh time.Duration) FirstStart {
	leaders := slices.DeleteFunc(v.Leaders(fresh), func(name string) bool { return name == v.Self })
	silent := silentOf(v, l, fresh)
	rivals := v.Which(func(name string, n state.NodeView) bool {
		return name != v.Self && n.Fresh(fresh) && !n.NoData && !n.Reachable
	})
	switch {
	case len(leaders) > 0:
		return FirstStart{state.RoleReplica, strings.Join(leaders, ", ") + " accepts writes already"}
	case v.Primary != nil && v.Primary.Node != v.Self:
		return FirstStart{state.RoleReplica, "the primary was " + v.Primary.Node}
	case v.Primary != nil:
		return FirstStart{state.RolePrimary, "this node was the primary"}
	case len(rivals) > 0:
		return FirstStart{state.RoleUnknown, fmt.Sprintf("%s may have data, too, and no server is started before one node alone has some: "+
			"choose one, empty the datadir of the others (`find /var/lib/mysql -mindepth 1 -delete` in their containers), and restart these. "+
			"Docker copies what an image has there into every new volume", strings.Join(rivals, ", "))}
	case len(silent)+len(unheard) > 0:
		return FirstStart{state.RoleUnknown, "its data become the cluster's once all nodes are there, and none has other data: " + notYet(silent, unheard, l)}
	case !l.Quorum || !slices.Contains(l.Members, v.Self):
		return FirstStart{state.RoleUnknown, noGroup}
	}
	return FirstStart{state.RolePrimary, "no other node has data from before there was a cluster"}
}

// noGroup lasts where a node that is left belongs to a group whose majority is lost.
const noGroup = "the sidecars are about to form their group, which takes some seconds. It lasts only where most nodes of an older one lost their state_dir or are gone for good: " +
	"stop these, name them all in `resilver node remove NODE... --majority-lost` on a node that has its own still, and start those that are left"

// silentOf are the nodes that say nothing now, those among them that were never heard but are
// members of the group.
func silentOf(v state.View, l LeaseState, fresh time.Duration) []string {
	silent := v.Which(func(_ string, n state.NodeView) bool { return !n.Fresh(fresh) })
	for _, member := range l.Members {
		if _, known := v.Nodes[member]; !known {
			silent = append(silent, member)
		}
	}
	return silent
}

// notYet names the nodes that are waited for, and what ends that where one is lost for good: a
// member is taken out of the group, and any other out of the list that has it.
func notYet(silent, unheard []string, l LeaseState) string {
	way := "take it out of RESILVER_CLUSTER_JOIN on all others, and start these anew"
	if i := slices.IndexFunc(silent, func(name string) bool { return slices.Contains(l.Members, name) }); i >= 0 {
		way = "`resilver node remove " + quote.Shell(silent[i]) + "`"
	}
	return strings.Join(append(silent, unheard...), ", ") + " not yet; where one is lost for good: " + way
}
