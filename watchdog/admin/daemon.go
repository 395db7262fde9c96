package admin

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
)

// Daemon is the sidecar as the admin server uses it. The parameter by is the caller's user name, derived from its peer
// credentials.
//
// A refusal is an *Error from [Refuse], or a *model.Refusal. An invalid request, such as one for an unknown node, gets
// an *Error from [UsageErrorf]. Cancel, Pause, Resume and Ack are idempotent.
type Daemon interface {
	Status(ctx context.Context) (Status, error)
	// Plan returns what the sidecar would do now, or whether the safety checks allow the operation that r selects.
	Plan(ctx context.Context, r PlanRequest) (Plan, error)
	// RebuildHistory returns the cluster's records, newest first.
	RebuildHistory(ctx context.Context) ([]model.Record, error)
	// Events returns the events since a time, oldest first.
	Events(ctx context.Context, since time.Time) ([]model.Event, error)
	// Lease returns this node's copy of the Raft state, which includes the rebuild lease.
	Lease(ctx context.Context) (model.ConsensusState, error)
	// Primary returns the recorded primary, confirmed by a quorum.
	Primary(ctx context.Context) (Primary, error)
	// Doctor checks this node and its connections to the others. It changes nothing.
	Doctor(ctx context.Context) (Doctor, error)

	// Rebuild starts a rebuild, drill, backup or rollback, depending on r.Trigger. It returns when the rebuild lease is
	// granted or a safety check refuses.
	Rebuild(ctx context.Context, r RebuildRequest) (RebuildResponse, error)
	// Restore takes the whole cluster back to a backup. It returns when the rebuild lease is granted. With r.DryRun it only
	// returns the plan.
	Restore(ctx context.Context, r RestoreRequest, by string) (RestorePlan, error)
	// Cancel cancels this node's rebuild, unless the rebuild has already stopped mysqld.
	Cancel(ctx context.Context, by string) (CancelResponse, error)
	Pause(ctx context.Context, p model.Pause) error
	// Resume ends the pause of a node, or that of the cluster if node is empty.
	Resume(ctx context.Context, node, by string) error
	Ack(ctx context.Context, by string) (AckResponse, error)
	// AckDataLoss acknowledges every failover that lost data, or may have.
	AckDataLoss(ctx context.Context, by string) (AckDataLossResponse, error)

	// Accept declares a node the primary and the source of truth, even if it lacks transactions that the primary once
	// had. Nodes that have those transactions are rebuilt.
	Accept(ctx context.Context, r AcceptRequest, by string) (AcceptResponse, error)
	// Switchover makes another node the primary. With r.DryRun it only runs the safety checks.
	Switchover(ctx context.Context, r model.SwitchoverRequest, by string) (model.SwitchoverResult, error)
	// SetWritable makes this node's server writable as the primary.
	SetWritable(ctx context.Context, r SetWritableRequest, by string) error
	// PrepareShutdown returns when mysqld may be stopped; see policy.switchover_on_shutdown.
	PrepareShutdown(ctx context.Context) (model.ShutdownResult, error)
	Restarts

	// Nodes lists the sidecars and the expiry times of their certificates.
	Nodes(ctx context.Context) (Nodes, error)
	RemoveNode(ctx context.Context, r RemoveRequest, by string) error
	GossipKey(ctx context.Context, r KeyRequest, by string) (KeyResponse, error)
	// Secrets lists the cluster secrets that each container has.
	Secrets(ctx context.Context) (Secrets, error)
	// RevokeOldSecrets revokes all cluster secrets but the newest.
	RevokeOldSecrets(ctx context.Context, r RevokeSecretsRequest, by string) (Secrets, error)
	// Config returns each node's values of the cluster-wide keys.
	Config(ctx context.Context) (Config, error)
	// Configure sets or unsets cluster-wide keys.
	Configure(ctx context.Context, r ConfigRequest, by string) (Config, error)
	// TestWebhook sends a test message to this node's webhook, and returns once the endpoint has accepted it.
	TestWebhook(ctx context.Context, by string) (WebhookTest, error)

	// Scan returns the progress of comparing this node's rows with the primary's.
	Scan(ctx context.Context) (model.ScanStatus, error)
	// BeginScan starts comparing the requested tables now.
	BeginScan(ctx context.Context, r ScanRequest, by string) (model.ScanStatus, error)
}

// PlanRequest selects the operation to plan. The zero value stands for an automatic rebuild.
type PlanRequest struct {
	Rollback  bool
	WipeFirst bool
	Provision bool
	Rejoin    bool // as `resilver rejoin` would do it
}

// RebuildRequest asks for a rebuild, rejoin, drill, backup or rollback of this node.
type RebuildRequest struct {
	From     string   `json:"from"`     // the donor; empty selects the best one
	Method   string   `json:"method"`   // the clone method; empty selects the configured one
	Override []string `json:"override"` // IDs of safety checks that may fail
	To       string   `json:"to"`       // the target directory of a backup
	// WipeFirst removes the live data before cloning. It is valid only for a rebuild.
	WipeFirst bool `json:"wipe_first,omitempty"`
	// Provision turns an empty server into a replica. It is valid only for a rebuild.
	Provision bool `json:"provision,omitempty"`
	// LentIdentity is valid only for a restore test.
	LentIdentity

	// The server derives the remaining fields from the route and the caller.

	// Rejoin makes this node replicate from the primary in the least invasive way that works.
	Rejoin  bool   `json:"-"`
	By      string `json:"-"`
	Trigger string `json:"-"` // manual | drill | backup | rollback
}

// RebuildResponse describes the operation for which the rebuild lease was granted.
type RebuildResponse struct {
	ID     string `json:"id"`
	Donor  string `json:"donor" api:"always"`
	Method string `json:"method" api:"always"`
	Token  uint64 `json:"token"`
	// UsesPendingCopy means that nothing is cloned, because a finished clone was waiting to be swapped in.
	UsesPendingCopy bool `json:"waited,omitempty"`
}

// CancelResponse says what was cancelled.
type CancelResponse struct {
	// InProgress is false if there was nothing to cancel, and nil if the sidecar is too old to report that.
	InProgress *bool  `json:"under_way"`
	ID         string `json:"id" api:"always"` // of the rebuild
	// Restart means that the cancelled operation was a `resilver restart`.
	Restart bool `json:"restart,omitempty"`
	// Restore means that a restore of the cluster was aborted.
	Restore bool `json:"restore,omitempty"`
}

// AckResponse says what `resilver ack` has reset.
type AckResponse struct {
	// Breaker is the circuit breaker before the ack; nil if the sidecar is too old to report it.
	Breaker *model.Breaker `json:"breaker"`
	// Lease is the lease that was revoked because it had been in its critical phase for too long, if any.
	Lease *model.LeaseInfo `json:"lease"`
}

// PauseRequest suspends automatic recovery.
type PauseRequest struct {
	Reason string `json:"reason"`
	// ForSeconds is the duration, at most a year. With 0 or less, the pause lasts until `resilver resume`.
	ForSeconds float64 `json:"for_seconds"`
	Node       string  `json:"node"` // empty for the whole cluster
}

// AcceptResponse lists what `resilver accept` has discarded.
type AcceptResponse struct {
	// Compared means that Discarded is complete and recorded. It is false with RoleOnly.
	Compared  bool               `json:"compared,omitempty"`
	Discarded []model.Divergence `json:"discarded,omitempty"`
	// OlderLeader, Upgrade and Incomplete are about peers older than 0.6. Only a sidecar of 0.6 sets them.
	OlderLeader string   `json:"older_leader,omitempty"`
	Upgrade     []string `json:"upgrade,omitempty"`
	Incomplete  bool     `json:"incomplete,omitempty"`
}

// AcceptRequest declares a node the primary and the source of truth.
type AcceptRequest struct {
	Node string `json:"node"`
	// RoleOnly records the node as the primary without declaring its data authoritative.
	RoleOnly bool `json:"role_only,omitempty"`
}

// SetWritableRequest asks to make the primary writable.
type SetWritableRequest struct {
	NoMajority bool `json:"no_majority"` // proceed without a quorum, on the operator's responsibility
}

// ResumeRequest ends a pause.
type ResumeRequest struct {
	Node string `json:"node"` // empty for the pause of the whole cluster
}

// NewAckResponse returns what `resilver ack` has reset, given the Raft state before and after that command. The
// response has the circuit breaker as it was before. If the command has revoked the rebuild lease (the cluster-wide
// right to rebuild a node), the response has that lease too. The command can revoke a lease only in the critical phase,
// which is the part of a rebuild after the cloning.
func NewAckResponse(before, after model.ConsensusState) AckResponse {
	response := AckResponse{Breaker: new(before.Breaker)}

	lease := before.Lease
	if lease == nil || lease.Phase != model.PhaseCritical {
		return response
	}

	// The history records a revoked rebuild as failed. Any other outcome means that the rebuild finished on its own
	// while the command ran.
	revoked := slices.ContainsFunc(after.History, func(r model.Record) bool {
		return r.Token == lease.Token && r.Outcome == model.Failed
	})
	if revoked {
		response.Lease = lease
	}
	return response
}
