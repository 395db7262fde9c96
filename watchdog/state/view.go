package state

import (
	"maps"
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
	// RoleArbiter is only displayed. [RoleOf] never returns it.
	RoleArbiter Role = "arbiter"
)

// NodeView is a node as this sidecar sees it.
type NodeView struct {
	Report
	Address   string        // gossip address, host:port
	Alive     bool          // gossip considers the node alive
	GoneSince Stamp         // when it stopped being alive, if known
	Age       time.Duration // time since its report arrived, if there is one
	HasReport bool          // at least one report has arrived
	// Protocol tells the release of the node's sidecar; see [CurrentProtocol]. It is 0 if gossip has never seen the
	// node alive.
	Protocol int
	HeardRun HeardRun // outlasts the reports that name it
}

// Fresh reports whether the node is alive in gossip and its report is no older than maxAge.
func (n *NodeView) Fresh(maxAge time.Duration) bool { return n.Alive && n.HasReport && n.Age <= maxAge }

// AgeOf returns how long ago the node's own clock showed t. It compares no clocks of different hosts.
func (n *NodeView) AgeOf(t Stamp) time.Duration { return n.Age + n.Time.Sub(t.Time) }

// View is the cluster as this sidecar sees it, its own node included.
type View struct {
	Self string
	// Nodes are the data nodes. On an arbiter they do not include Self.
	Nodes map[string]NodeView
	// Arbiters are the nodes that only vote. They are listed apart, so that nothing can take one for a donor, a
	// candidate or a failed replica.
	Arbiters map[string]NodeView
	// Primary is this sidecar's copy of the Raft record, or nil if no primary is recorded yet.
	Primary *PrimaryRecord
}

// Member returns the data node or arbiter with this name, or the zero NodeView if it is unknown.
func (v View) Member(name string) NodeView {
	if arbiter, ok := v.Arbiters[name]; ok {
		return arbiter
	}
	return v.Nodes[name]
}

// Members returns all data nodes and arbiters, by name.
func (v View) Members() map[string]NodeView {
	members := make(map[string]NodeView, len(v.Nodes)+len(v.Arbiters))
	maps.Copy(members, v.Nodes)
	maps.Copy(members, v.Arbiters)
	return members
}

// IsArbiter reports whether the node is known to be an arbiter.
func (v View) IsArbiter(name string) bool {
	_, ok := v.Arbiters[name]
	return ok
}

// SeparateArbiters moves the arbiters from Nodes, which it modifies in place, to Arbiters.
func (v View) SeparateArbiters() View {
	for name, n := range v.Nodes {
		if !n.Arbiter {
			continue
		}
		if v.Arbiters == nil {
			v.Arbiters = map[string]NodeView{}
		}
		v.Arbiters[name] = n
		delete(v.Nodes, name)
	}
	return v
}

// AllOfThisRelease reports whether every sidecar that is alive runs the same release as this one.
func (v View) AllOfThisRelease() bool {
	for _, n := range v.Members() {
		if n.Alive && n.Protocol != CurrentProtocol {
			return false
		}
	}
	return true
}

// WithOwnReport returns a copy of the view with the report that this node has just published.
func (v View) WithOwnReport(report Report) View {
	self := v.Nodes[v.Self]
	self.Report, self.Age, self.HasReport = report, 0, true

	nodes := map[string]NodeView{}
	maps.Copy(nodes, v.Nodes)
	nodes[v.Self] = self
	v.Nodes = nodes
	return v
}
