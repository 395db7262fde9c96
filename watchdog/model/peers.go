package model

import (
	"context"

	"resilver/watchdog/state"
)

// PeerState is a node's answer to a direct question: probed for the asker,
// never from memory.
type PeerState struct {
	Report      state.Report      `json:"report"`
	Observation state.Observation `json:"observation"`
	Diagnosis   state.Diagnosis   `json:"diagnosis"`
	Contents    Contents          `json:"contents"`
	Remedies    RemedyHistory     `json:"cures,omitempty"`
	Dataless    DatalessGTIDs     `json:"dataless,omitzero"`
}

// State is that of the node with that name, for one who takes that node for the primary.
func (p *PeerState) State(name, primary string) state.State {
	return state.FromPeer(p.Report, p.Diagnosis, &p.Observation, name, primary)
}

// Contents is what a server holds that bears on how it can be copied.
type Contents struct {
	Bytes               int64    `json:"bytes"`     // data and indexes; 0: unknown
	Encrypted           []string `json:"encrypted"` // encrypted tablespaces
	ExternalTablespaces []string `json:"scattered"` // tablespaces and tables at paths of their own
	Engines             []string `json:"engines"`   // user tables of other engines than InnoDB, as schema.table (engine)
	MissingForClone     []string `json:"lacks"`     // what it lacks to be cloned, one line each
	Err                 string   `json:"err"`       // why it is not known
	// MemoryTables are the user tables of engine MEMORY; nil: its sidecar is of an older release.
	MemoryTables []TableName `json:"memory"`
}

// Cluster is the gossip around this node.
type Cluster interface {
	View() state.View
	Publish(state.Report)
}

// Peers asks other sidecars directly, over the mutual TLS port.
type Peers interface {
	// State asks the named node to probe its mysqld now.
	State(ctx context.Context, node string) (PeerState, error)
	// Objects asks the named node for the names of all that was made by SQL on its
	// server.
	Objects(ctx context.Context, node string) ([]string, error)
	// Structure asks the named node how all of that is defined; ErrOlderRelease where its
	// sidecar cannot say.
	Structure(ctx context.Context, node string) (SchemaSnapshot, error)
	// GTIDSubtract asks the named node's server for a minus b.
	GTIDSubtract(ctx context.Context, node, a, b string) (string, error)
	// ErrantGTIDs asks the named node's server what of set, held by the server
	// with that id, is not in what primary has.
	ErrantGTIDs(ctx context.Context, node, set string, id uint32, primary state.Observation) (string, error)
}
