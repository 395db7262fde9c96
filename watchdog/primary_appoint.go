package watchdog

import (
	"fmt"
	"strings"
	"time"

	"resilver/config/quote"
)

// Appointable says whether an operator may make the node the primary on record, and what
// to do first where not: load balancers send all writes there from then on.
func Appointable(v View, node string, fresh time.Duration) error {
	n := v.Nodes[node]
	switch {
	case !n.Fresh(fresh):
		return fmt.Errorf("nothing is heard of %s: start its sidecar first (`systemctl start resilver` there)", node)
	case !n.Reachable || n.ServerUUID == "":
		return fmt.Errorf("the server of %s does not answer: start it first", node)
	case n.Channels > 0 && !n.Halted:
		return fmt.Errorf("%s replicates from %s; to make it the primary, run there first: %s; SET GLOBAL read_only=OFF", node, SourceName(v, node), detach(n))
	case !n.Writable:
		return fmt.Errorf("%s accepts no writes; to make it the primary, run there first: SET GLOBAL read_only=OFF", node)
	}
	return nil
}

// Beside are the ids of the servers that accept writes and follow nobody, beside a node's.
func (v View) Beside(node string, fresh time.Duration) (ids []string) {
	for _, name := range v.openBeside(node, fresh) {
		if id := v.Nodes[name].ServerUUID; id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

func (v View) openBeside(node string, fresh time.Duration) (names []string) {
	return v.which(func(name string, n NodeView) bool { return name != node && v.leads(n, fresh) })
}

// AwaitedText says who keeps the group from the rules of this release, and what ends that.
func AwaitedText(members []string) string {
	var remove []string
	for _, m := range members {
		remove = append(remove, "`resilver node remove "+quote.Shell(m)+"`")
	}
	return fmt.Sprintf("the sidecars go by older rules, and wait for %s: start or update the sidecar there, or run %s where a node is gone for good",
		strings.Join(members, ", "), strings.Join(remove, ", "))
}
