package state

import (
	"time"
)

// Role is what a node is in the cluster.
type Role string

// The roles. Everything that cannot be established is unknown, and an unknown
// node is treated like a primary: nothing is done to it.
const (
	RolePrimary Role = "primary"
	RoleReplica Role = "replica"
	RoleUnknown Role = "unknown"
)

// NodeView is a node as this sidecar sees it.
type NodeView struct {
	Report
	Address   string        // gossip address, host:port
	Alive     bool          // a live member by gossip
	GoneSince Stamp         // since when it is none, where that is known
	Age       time.Duration // since its report arrived; only meaningful where Heard
	HasReport bool          // a report has arrived at all
}

// Fresh says that the node is alive and its report no older than max.
func (n *NodeView) Fresh(max time.Duration) bool { return n.Alive && n.HasReport && n.Age <= max }

// View is the cluster as this sidecar sees it, its own node included.
type View struct {
	Self  string
	Nodes map[string]NodeView
	// Primary is the server that the group holds for the primary, as this sidecar knows
	// it; nil where the group has not agreed on one yet.
	Primary *PrimaryRecord
}
