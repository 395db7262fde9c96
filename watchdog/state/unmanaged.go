package state

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"

	"resilver/config/quote"
)

// An unmanaged replica has no sidecar. resilver sees it only while it is connected to a node, and cannot repoint it.

// maxUnmanagedNames bounds a list that is stored in Raft.
const maxUnmanagedNames = 8

// isUnmanaged reports whether the server with this UUID belongs to no node of the cluster, and so has no sidecar.
func (v View) isUnmanaged(uuid string) bool {
	return len(v.NamesWhere(func(_ string, n NodeView) bool { return n.ServerUUID == uuid })) == 0
}

// WithoutUnmanaged returns obs with only those attached replicas that have a sidecar.
func (v View) WithoutUnmanaged(obs Observation) Observation {
	obs.Attached = slices.DeleteFunc(slices.Clone(obs.Attached), v.isUnmanaged)
	return obs
}

// UnmanagedReplicas lists the observed server's replicas that have no sidecar, for display. It returns "" for none.
func (v View) UnmanagedReplicas(obs *Observation) string {
	var names []string
	for _, uuid := range obs.Attached {
		if v.isUnmanaged(uuid) {
			names = append(names, cmp.Or(obs.AttachedNames[uuid], uuid))
		}
	}

	slices.Sort(names)
	if more := len(names) - maxUnmanagedNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxUnmanagedNames], ", "), more)
	}
	return strings.Join(names, ", ")
}

// UnmanagedWarning returns a warning that tells operators how to repoint replicas without a sidecar to the new primary.
// replicas is their list from [View.UnmanagedReplicas]. It returns "" if either argument is empty.
func (v View) UnmanagedWarning(replicas, primary string) string {
	if replicas == "" || primary == "" {
		return ""
	}
	node := v.Nodes[primary]
	return fmt.Sprintf("resilver does not repoint replicas without a sidecar: %s. Fix: once %s is the primary, run `%s` on each.",
		replicas, primary, RepointStatement(node.Flavor, node.SQLAddress))
}

// RepointStatement returns the SQL that points a replica at address and keeps its account. It has placeholders if
// address is not a plain host:port.
func RepointStatement(flavor, address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil || quote.Shell(host+port) != host+port {
		host, port = "NEW_PRIMARY", "PORT"
	}

	change := "CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_PORT=%s, SOURCE_AUTO_POSITION=1"
	if flavor == mariadb {
		change = "CHANGE MASTER TO MASTER_HOST='%s', MASTER_PORT=%s, MASTER_USE_GTID=slave_pos"
	}
	return "STOP REPLICA; " + fmt.Sprintf(change, host, port) + "; START REPLICA"
}
