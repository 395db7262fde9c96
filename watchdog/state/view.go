package state

import (
	"time"
)

// Role is a node's replication role.
type Role string

// A role that cannot be established is unknown. Such a node is protected like a primary: resilver does not
// touch it.
const (
	RolePrimary Role = "primary"
	RoleReplica Role = "replica"
	RoleUnknown Role = "unknown"
)

// NodeView is a node as this sidecar sees it.
type NodeView struct {
	Report
	Address   string        // gossip address, host:port
	Alive     bool          // gossip considers the node alive
	GoneSince Stamp         // when it stopped being alive, if known
	Age       time.Duration // time since its report arrived, if there is one
	HasReport bool          // at least one report has arrived
}

// Fresh reports whether the node is alive and its report no older than max.
func (n *NodeView) Fresh(max time.Duration) bool { return n.Alive && n.HasReport && n.Age <= max }

// View is the cluster as this sidecar sees it, its own node included.
type View struct {
	Self  string
	Nodes map[string]NodeView
	// Primary is this sidecar's copy of the Raft record, or nil if no primary is recorded yet.
	Primary *PrimaryRecord
}
