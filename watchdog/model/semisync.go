package model

import (
	"context"
	"errors"

	"resilver/watchdog/state"
)

// SemiSyncRequest asks a node about its part in managed semi-sync. The zero request changes nothing.
type SemiSyncRequest struct {
	// Epoch, if set, makes the node first configure its server from a primary record that is at least this new.
	Epoch uint64 `json:"epoch,omitempty"`
	// Position, if set, is a position of the primary. The node waits briefly until it has received that far.
	Position string `json:"position,omitempty"`
	// LoadPlugins makes the node load the semi-sync plugins that its server lacks.
	LoadPlugins bool `json:"load_plugins,omitempty"`
	// OldNames is the primary's [state.SemiSync.OldNames].
	OldNames bool `json:"old_names,omitempty"`
	// ListObstacles asks for [SemiSyncStatus.Obstacles].
	ListObstacles bool `json:"list_obstacles,omitempty"`
	// Mode, if set, makes a node that is configured with another mode list that as an obstacle.
	Mode state.SemiSyncMode `json:"mode,omitempty"`
	// KnowsLastResort is set because release 0.6 reads it. Without it, 0.6 presents a last resort as eligible.
	KnowsLastResort bool `json:"knows_last_resort,omitempty"`
	// StartRound makes the primary ask its replicas now. The answer is then empty.
	StartRound bool `json:"start_round,omitempty"`
}

// SemiSyncStatus is the answer to a [SemiSyncRequest].
type SemiSyncStatus struct {
	// Epoch identifies the record on which the node acted before it probed its server.
	Epoch uint64 `json:"epoch"`
	// Run is zero if mysqld does not respond.
	state.Run
	// Exited means that no mysqld process is running, or only a new one that does not accept connections yet.
	Exited bool `json:"exited,omitempty"`
	// Off means that the server cannot acknowledge until its sidecar enables that.
	Off bool `json:"off,omitempty"`
	// OffWhenDisconnected means that the server could still acknowledge on its current connection, but on no later one.
	// Its sidecar cannot end that connection, so the primary must.
	OffWhenDisconnected bool `json:"off_when_disconnected,omitempty"`
	// Connected means that the I/O thread is connected to the primary, and Acknowledging that it uses semi-sync.
	Connected     bool `json:"connected,omitempty"`
	Acknowledging bool `json:"acknowledging,omitempty"`
	// HasPosition means that the server has received [SemiSyncRequest.Position].
	HasPosition bool `json:"has_position,omitempty"`
	// Healing means that a rebuild or repair needs the node to stop acknowledging.
	Healing bool `json:"healing,omitempty"`
	// Discarding means that it is also about to discard the relay log.
	Discarding bool `json:"discarding,omitempty"`
	// IneligibleReason is why the node should not acknowledge, such as "has replication filters".
	IneligibleReason string `json:"ineligible,omitempty"`
	// LastResort means that the node should acknowledge despite IneligibleReason if no other replica can.
	LastResort bool `json:"last_resort,omitempty"`
	// MustRefetch means that the node can only start to acknowledge by discarding its relay log and fetching it again.
	MustRefetch bool `json:"must_refetch,omitempty"`
	// Obstacles keep the cluster from changing over to managed semi-sync.
	Obstacles []SemiSyncObstacle `json:"obstacles,omitempty"`
}

// SemiSyncObstacle is something on a node that an operator must change before resilver can manage semi-sync. Both
// texts name the node. Reason is shown on the public status page, so it must not quote a server.
type SemiSyncObstacle struct {
	Reason string `json:"reason"`
	Fix    string `json:"fix"`
}

// LeaveSemiSync takes the local replica out of managed semi-sync until rejoin is called; see
// role.Reconciler.LeaveSemiSync.
type LeaveSemiSync func(ctx context.Context) (rejoin func(), err error)

// ErrLastAcknowledger refuses to take a replica out of service under policy.semi_sync: strict.
var ErrLastAcknowledger = errors.New("no other replica acknowledges commits, so they would block under policy.semi_sync: strict; " + LastAcknowledgerFix)

// LastAcknowledgerFix is the advice for [ErrLastAcknowledger].
const LastAcknowledgerFix = "bring another replica back, or run `resilver config set policy.semi_sync=auto` to allow unprotected writes meanwhile"
