package model

import (
	"context"
	"time"

	"resilver/watchdog/state"
)

// Cluster is the local node's access to gossip.
type Cluster interface {
	View() state.View
	Publish(state.Report)
}

// Peers queries other sidecars directly, over the mutual TLS port.
type Peers interface {
	// State makes the node probe its mysqld now.
	State(ctx context.Context, node string) (PeerState, error)
	// Objects returns the names of all database objects on the node.
	Objects(ctx context.Context, node string) ([]string, error)
	// Structure returns the definitions of those objects.
	Structure(ctx context.Context, node string) (SchemaSnapshot, error)
}

// PeerState is a node's response to a direct query. It comes from a new probe, never from a cache.
type PeerState struct {
	Report      state.Report      `json:"report"`
	Observation state.Observation `json:"observation"`
	Diagnosis   state.Diagnosis   `json:"diagnosis"`
	Contents    Contents          `json:"contents"`
	Remedies    RemedyHistory     `json:"cures,omitempty"`
	Dataless    DatalessGTIDs     `json:"dataless,omitzero"`
	// AccountVerifiedAt is when the node found that its replication account had received the password that is derived
	// from the cluster secret. It is zero unless resilver manages that account. Only older releases read it.
	AccountVerifiedAt time.Time `json:"account_verified_at,omitzero"`
	// History is set only in the answers for a role change.
	History *HistoryStatus `json:"history,omitempty"`
}

// AccountVersion changes when a server may accept a login that it has refused. The zero value is unknown.
type AccountVersion struct {
	state.Run        // a restart resets the count of failed logins
	Digest    string `json:"digest"` // of the account's rows in the grant tables
}

// IsKnown reports whether the server's sidecar has answered.
func (v AccountVersion) IsKnown() bool { return v.Digest != "" }

// Equal reports whether the server has neither restarted nor changed the account in between.
func (v AccountVersion) Equal(other AccountVersion) bool {
	return v.Digest == other.Digest && v.Same(other.Run)
}

// State converts a node's answer to a direct query into a [state.State], which has its role and faults. name is that
// node's name, and primary is the node that the caller regards as the primary.
func (p *PeerState) State(name, primary string) state.State {
	return state.FromPeer(p.Report, p.Diagnosis, &p.Observation, name, primary)
}

// SkippableGTIDs returns this node's errant GTIDs that change no data. A replica of this node commits empty
// transactions with those GTIDs instead of replicating them. The result is "" for MariaDB, which cannot skip a GTID in
// this way.
func (p *PeerState) SkippableGTIDs() string {
	if p.Observation.Flavor == "mariadb" {
		return ""
	}
	return p.Dataless.GTIDs
}

// Contents describes the data on a server, as far as it affects cloning.
type Contents struct {
	Bytes               int64    `json:"bytes"`     // data and indexes; 0 if unknown
	Encrypted           []string `json:"encrypted"` // encrypted tablespaces
	ExternalTablespaces []string `json:"scattered"` // tablespaces and tables with their own paths
	Engines             []string `json:"engines"`   // non-InnoDB user tables, as "schema.table (engine)"
	MissingForClone     []string `json:"lacks"`     // unmet prerequisites for cloning, one line each
	Err                 string   `json:"err"`       // why the contents are unknown
	// MemoryTables lists the user tables with the MEMORY engine.
	MemoryTables []TableName `json:"memory"`
}
