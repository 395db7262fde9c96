package model

import (
	"context"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// Voter is any member of the cluster as seen by the coordinator of a failover. It may be an arbiter.
type Voter interface {
	// Reconcile makes the node act on the current Raft record now. If that makes its mysqld writable, it returns
	// how long after the request this happened.
	Reconcile(ctx context.Context) (writableAfter time.Duration, err error)
	// FailoverStatus returns the node's status and changes nothing.
	FailoverStatus(ctx context.Context) (FailoverStatus, error)
}

// Peer is a data node's sidecar as seen by the coordinator of a switchover or failover.
type Peer interface {
	Voter

	// Switchover is sent to the primary, unless it has a Proposal. Failing guards are part of the result, not an error.
	Switchover(ctx context.Context, req SwitchoverRequest) (SwitchoverResult, error)
	// SwitchoverStatus returns the node's status before next is promoted.
	SwitchoverStatus(ctx context.Context, next string) (SwitchoverStatus, error)
	// WaitForPosition returns once the node's mysqld has executed the position, or fails after the timeout.
	WaitForPosition(ctx context.Context, position string, timeout time.Duration) error
	// CatchUpFrom makes the node replicate from another one, as long as the failover's record has the given epoch.
	CatchUpFrom(ctx context.Context, epoch uint64, from string) error
	// SemiSyncStatus reports the node's part in managed semi-sync, after the changes that the request asks for.
	SemiSyncStatus(ctx context.Context, req SemiSyncRequest) (SemiSyncStatus, error)
}

// SwitchoverRequest asks the primary's sidecar to promote another node. See package healing/topology/role.
type SwitchoverRequest struct {
	To            string   `json:"to"`       // empty for the best candidate
	DryRun        bool     `json:"plan"`     // only report what would be done
	Override      []string `json:"override"` // ids of guards that are allowed to fail
	AllowDataLoss bool     `json:"lose"`     // replace a dead primary even if acknowledged writes may be lost
	By            string   `json:"by"`
	// Epoch is the epoch of the primary record that the caller saw, so that a duplicate request causes only one
	// switchover.
	Epoch uint64 `json:"epoch"`
	// Force allows ending the primary's sessions, and killing its mysqld, if it cannot be demoted otherwise.
	Force bool `json:"force,omitempty"`
	// Proposal is set only by a primary that steps down, in its request to the replica that coordinates the failover.
	// It is the record that starts the failover.
	Proposal *state.PrimaryRecord `json:"proposal,omitempty" api:"-"`
	// ForShutdown is set by the primary's own sidecar if its mysqld is about to be stopped. It shortens the waits.
	ForShutdown bool `json:"-"`
}

// ShutdownResult is what a sidecar has done before a planned stop of its mysqld. It is empty on a replica, and
// without policy.switchover_on_shutdown.
type ShutdownResult struct {
	Switchover *SwitchoverResult `json:"switchover,omitempty"`
	// Reason is why this node is still the primary.
	Reason string `json:"reason,omitempty"`
}

// SwitchoverResult is the outcome of a switchover, or the plan of a dry run.
type SwitchoverResult struct {
	From string `json:"from"`
	To   string `json:"to" api:"always"`
	// Ineligible lists the replicas that cannot be promoted, if the operator named no target.
	Ineligible []Candidate `json:"passed_over" api:"always"`
	Guards     []Guard     `json:"guards" api:"always"`
	Steps      []string    `json:"steps" api:"always"`
	// WriteDowntimeSeconds is how long no server accepted writes; nil if no switchover took place.
	WriteDowntimeSeconds *float64 `json:"rested_seconds"`
	// Pending lists unfinished work that continues automatically.
	Pending []string `json:"left" api:"always"`
	// Warnings are risks that do not stop the switchover.
	Warnings []string `json:"warnings,omitempty"`
	// Failover is nil if From is alive.
	Failover *state.Failover `json:"failover" api:"always"`
}

// SwitchoverStatus is a node's report before a switchover.
type SwitchoverStatus struct {
	PeerState
	PrimarySettings PrimarySettings `json:"duties"`
	Candidacy       Candidacy       `json:"candidacy,omitzero"`
	// WillRepoint means that the node is to replicate from the new primary immediately.
	WillRepoint bool `json:"follows"`
	// RepointBlocker is why it could not.
	RepointBlocker string `json:"stays,omitempty"`
}

// PrimarySettings holds the settings that move with the primary role, and whether a server can take them over.
type PrimarySettings struct {
	// SemiSync is as in [state.RoleChange].
	SemiSync map[string]string `json:"semi_sync,omitempty"`
	// HasSemiSyncSource and HasSemiSyncReplica mean that the server supports that side of semi-sync, enabled or
	// not.
	HasSemiSyncSource      bool `json:"awaits"`
	HasSemiSyncReplica     bool `json:"acknowledges"`
	SemiSyncReplicaEnabled bool `json:"acknowledging"`

	Events    []state.Event `json:"events,omitempty"` // the enabled scheduled events
	Scheduler bool          `json:"scheduler"`
	// SchedulerFix is what an operator must do before the sidecar can start the event scheduler; empty if the
	// scheduler is running or can be started.
	SchedulerFix string `json:"scheduler_fix,omitempty"`
	// MissingGrant is the GRANT that the sidecar needs to alter events; empty if it has the privilege.
	MissingGrant string `json:"grant,omitempty"`
	// Privileged lists the accounts that have a remote session and bypass read_only.
	Privileged []string `json:"privileged,omitempty"`
	// Grantees lists the accounts and roles, quoted for SQL, through which they have that privilege.
	Grantees []string `json:"grantees,omitempty"`
}

// RevokeReadOnlyBypass returns the REVOKE statements that take away the privilege to write despite read_only. grantees
// are accounts and roles, quoted for SQL. The statements affect only new sessions.
func RevokeReadOnlyBypass(grantees []string) string {
	var statements []string
	for _, grantee := range slices.Compact(slices.Sorted(slices.Values(grantees))) {
		statements = append(statements, "REVOKE READ_ONLY ADMIN ON *.* FROM "+grantee+";")
	}
	if len(statements) == 0 { // older releases report no grantees
		return "REVOKE READ_ONLY ADMIN ON *.* FROM ACCOUNT;"
	}
	return strings.Join(statements, " ")
}

// RepointOptions says how a replica is repointed to the new primary in a switchover or failover.
type RepointOptions struct {
	// LeaveApplierStopped respects an operator's STOP: an applier that is still stopped is not started.
	LeaveApplierStopped bool `json:"leave_applier_stopped,omitempty"`
	// KeepErrant lets a replica keep the errant transactions that it wrote itself, as it did under the old primary.
	KeepErrant bool `json:"keep_errant,omitempty"`
	// UnacknowledgedFrom, if set, is the UUID of a failed primary. No client received an OK for its transactions that the
	// new primary lacks, so they may be discarded with the relay log.
	UnacknowledgedFrom string `json:"unacknowledged_from,omitempty"`
}

// DemotedPrimary is a primary that has been set read-only. On MariaDB, privileged accounts are also blocked until
// Release.
type DemotedPrimary interface {
	// Position returns all of the server's transactions, or an error if writes are no longer blocked.
	Position(ctx context.Context) (string, error)
	// DisconnectClients ends all client sessions.
	DisconnectClients(ctx context.Context) error
	// Release leaves the server read-only and lifts the other restrictions. It ends the sessions that these block.
	Release(ctx context.Context)
}
