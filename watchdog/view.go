package watchdog

import (
	"context"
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

// Progress is a rebuild under way.
type Progress struct {
	ID         string   `json:"id"`
	Trigger    string   `json:"trigger"`
	Step       Step     `json:"step"`
	Method     string   `json:"method"`
	Donor      string   `json:"donor"`
	Bytes      int64    `json:"bytes"`
	BytesTotal int64    `json:"bytes_total"`
	Rate       float64  `json:"rate"` // bytes per second
	ETASeconds *float64 `json:"eta_seconds"`
	// Waits names what the rebuild waits for now, empty where it gets on.
	Waits string `json:"waits,omitempty"`
	// Cure is what ends that, where it does not pass by itself.
	Cure string `json:"cure,omitempty"`
}

// NodeView is a node as this sidecar sees it.
type NodeView struct {
	Report
	Address string        // gossip address, host:port
	Alive   bool          // a live member by gossip
	Gone    Stamp         // since when it is none, where that is known
	Age     time.Duration // since its report arrived; only meaningful where Heard
	Heard   bool          // a report has arrived at all
}

// Fresh says that the node is alive and its report no older than max.
func (n *NodeView) Fresh(max time.Duration) bool { return n.Alive && n.Heard && n.Age <= max }

// View is the cluster as this sidecar sees it, its own node included.
type View struct {
	Self  string
	Nodes map[string]NodeView
	// Primary is the server that the group holds for the primary, as this sidecar knows
	// it; nil where the group has not agreed on one yet.
	Primary *PrimaryRecord
}

// PeerState is a node's answer to a direct question: probed for the asker,
// never from memory.
type PeerState struct {
	Report      Report      `json:"report"`
	Observation Observation `json:"observation"`
	Diagnosis   Diagnosis   `json:"diagnosis"`
	Contents    Contents    `json:"contents"`
	Cures       Cures       `json:"cures,omitempty"`
}

// Contents is what a server holds that bears on how it can be copied.
type Contents struct {
	Bytes     int64    `json:"bytes"`     // data and indexes; 0: unknown
	Encrypted []string `json:"encrypted"` // encrypted tablespaces
	Scattered []string `json:"scattered"` // tablespaces and tables at paths of their own
	Engines   []string `json:"engines"`   // user tables of other engines than InnoDB, as schema.table (engine)
	Lacks     []string `json:"lacks"`     // what it lacks to be cloned, one line each
	Err       string   `json:"err"`       // why it is not known
	// Memory are the user tables of engine MEMORY; nil: its sidecar is of an older release.
	Memory []TableName `json:"memory"`
}

// Cluster is the gossip around this node.
type Cluster interface {
	View() View
	Publish(Report)
}

// Peers asks other sidecars directly, over the mutual TLS port.
type Peers interface {
	// State asks the named node to probe its mysqld now.
	State(ctx context.Context, node string) (PeerState, error)
	// Objects asks the named node for the names of all that was made by SQL on its
	// server.
	Objects(ctx context.Context, node string) ([]string, error)
	// Structure asks the named node how all of that is defined; ErrOlder where its
	// sidecar cannot say.
	Structure(ctx context.Context, node string) (Structure, error)
	// GTIDSubtract asks the named node's server for a minus b.
	GTIDSubtract(ctx context.Context, node, a, b string) (string, error)
	// GTIDBeyond asks the named node's server what of set, held by the server
	// with that id, is not in what primary has.
	GTIDBeyond(ctx context.Context, node, set string, id uint32, primary Observation) (string, error)
}
