package admin

import (
	"context"
	"slices"
	"time"

	"resilver/watchdog/model"
)

// Daemon is what the socket needs from the sidecar. By is the caller's name,
// as the kernel and the system's user list know it.
//
// A refusal is an *Error made by Refuse, or a *model.Refusal; an unknown
// node or the like one made by Usage. Cancel, Pause, Resume and Ack are
// idempotent: nothing to do is no error.
type Daemon interface {
	Status(ctx context.Context) (Status, error)
	// Plan says what would be done now; with a wish, whether the guards would let
	// such a rollback or rebuild begin.
	Plan(ctx context.Context, w PlanRequest) (Plan, error)
	// History returns the outcomes, newest first.
	History(ctx context.Context) ([]model.Record, error)
	// Events returns what happened from a time on, the oldest first.
	Events(ctx context.Context, since time.Time) ([]model.Event, error)
	Lease(ctx context.Context) (model.ConsensusState, error)
	// Primary is the server that a majority holds for the primary now.
	Primary(ctx context.Context) (Primary, error)
	// Doctor checks this node and the way to the others; it changes nothing.
	Doctor(ctx context.Context) (Doctor, error)
	// Rebuild returns when the lease is granted, or a guard refused. It is a
	// drill, a backup or a rollback where the request's Trigger says so.
	Rebuild(ctx context.Context, r RebuildRequest) (RebuildResponse, error)
	// Cancel ends this node's rebuild, before its stop.
	Cancel(ctx context.Context, by string) (CancelResponse, error)
	Pause(ctx context.Context, p model.Pause) error
	// Resume ends the pause of the node, or of the cluster where node is empty.
	Resume(ctx context.Context, node, by string) error
	Ack(ctx context.Context, by string) (AckResponse, error)
	// AckDataLoss acknowledges every failover that lost data, or may have.
	AckDataLoss(ctx context.Context, by string) (AckDataLossResponse, error)
	// Accept says that the node is the primary, and its data count where it lacks what
	// the primary once had: the others are rebuilt.
	Accept(ctx context.Context, r AcceptRequest, by string) (AcceptResponse, error)
	// Switchover makes another node the primary, or says whether it would; SetWritable opens this one as that.
	Switchover(ctx context.Context, o model.SwitchoverRequest, by string) (model.SwitchoverResult, error)
	SetWritable(ctx context.Context, r SetWritableRequest, by string) error
	// PrepareShutdown returns when mysqld may be stopped; see policy.switchover_on_shutdown.
	PrepareShutdown(ctx context.Context) (model.ShutdownResult, error)
	Restarts
	// Nodes are the sidecars, and until when their certificates are good.
	Nodes(ctx context.Context) (Nodes, error)
	RemoveNode(ctx context.Context, r RemoveRequest, by string) error
	GossipKey(ctx context.Context, r KeyRequest, by string) (KeyResponse, error)
	// Secrets are those that the nodes of a cluster of containers have, and RevokeOldSecrets ends all
	// but the newest.
	Secrets(ctx context.Context) (Secrets, error)
	RevokeOldSecrets(ctx context.Context, r RevokeSecretsRequest, by string) (Secrets, error)
	// Config is what each node says of the keys that can be set for all, and Configure
	// sets some.
	Config(ctx context.Context) (Config, error)
	Configure(ctx context.Context, r ConfigRequest, by string) (Config, error)
	// TestWebhook sends a test message to this node's webhook, and returns once the receiver has accepted it.
	TestWebhook(ctx context.Context, by string) (WebhookTest, error)
	// Scan is how far this node's rows were compared with the primary's, and BeginScan has
	// tables compared now.
	Scan(ctx context.Context) (model.ScanStatus, error)
	BeginScan(ctx context.Context, r ScanRequest, by string) (model.ScanStatus, error)
}

// PlanRequest is what the operator considers; the zero PlanRequest is an automatic rebuild.
type PlanRequest struct {
	Rollback  bool
	WipeFirst bool
	Provision bool
	Rejoin    bool // by `resilver rejoin`
}

// RebuildRequest asks for a rebuild of this node.
type RebuildRequest struct {
	From     string   `json:"from"`     // the donor; empty: the best one
	Method   string   `json:"method"`   // empty: by configuration
	Override []string `json:"override"` // ids of guards that may fail
	To       string   `json:"to"`       // of a backup: the directory to leave it in
	// WipeFirst removes the live data before the copy is made; of a rebuild alone.
	WipeFirst bool `json:"wipe_first,omitempty"`
	// Provision makes a replica of an empty server; of a rebuild alone.
	Provision bool `json:"provision,omitempty"`
	// Rejoin has this node follow the primary, by the mildest way that there is.
	Rejoin  bool   `json:"-"`
	By      string `json:"-"` // the server fills it in, and what it is, by its route
	Trigger string `json:"-"` // manual | drill | backup | rollback
}

// RebuildResponse is the grant.
type RebuildResponse struct {
	ID              string `json:"id"`
	Donor           string `json:"donor" tell:"always"`
	Method          string `json:"method" tell:"always"`
	Token           uint64 `json:"token"`
	UsesPendingCopy bool   `json:"waited,omitempty"` // nothing is copied: a copy that has is put in place
}

// CancelResponse says what was cancelled.
type CancelResponse struct {
	InProgress *bool  `json:"under_way"`        // false: there was nothing to cancel; nil: an older daemon does not say
	ID         string `json:"id" tell:"always"` // of the rebuild
	// Restart means that it was a `resilver restart`.
	Restart bool `json:"restart,omitempty"`
}

// AckResponse says what an ack ended.
type AckResponse struct {
	Breaker *model.Breaker   `json:"breaker"` // as it was before; nil: an older daemon does not say
	Lease   *model.LeaseInfo `json:"lease"`   // that was in its critical phase for too long; null: none was
}

// PauseRequest stops new rebuilds.
type PauseRequest struct {
	Reason string `json:"reason"`
	// ForSeconds is for how long, at most a year; 0 or less is until `resume`.
	ForSeconds float64 `json:"for_seconds"`
	Node       string  `json:"node"` // empty: the whole cluster
}

// AcceptResponse lists what `resilver accept` has discarded.
type AcceptResponse struct {
	// Compared means that Discarded is complete and recorded. It is false with RoleOnly, and from older releases.
	Compared  bool               `json:"compared,omitempty"`
	Discarded []model.Divergence `json:"discarded,omitempty"`
	// OlderLeader names a Raft leader that has recorded the decision without that list.
	OlderLeader string `json:"older_leader,omitempty"`
	// Upgrade names the nodes whose older release ignores that list.
	Upgrade []string `json:"upgrade,omitempty"`
	// Incomplete means that a node is known to keep its discarded transactions for that reason.
	Incomplete bool `json:"incomplete,omitempty"`
}

// AcceptRequest says who is the primary, and that its data count.
type AcceptRequest struct {
	Node     string `json:"node"`
	RoleOnly bool   `json:"role_only,omitempty"` // the first alone
}

// SetWritableRequest opens the primary to writers.
type SetWritableRequest struct {
	NoMajority bool `json:"no_majority"` // the operator's word stands in for that of the group
}

// ResumeRequest ends a pause.
type ResumeRequest struct {
	Node string `json:"node"` // empty: that of the whole cluster
}

// AckOf says what an ack ended, by what raft held before and after it. A critical
// lease that its holder ended in that moment has another outcome.
func AckOf(before, after model.ConsensusState) AckResponse {
	a := AckResponse{Breaker: new(before.Breaker)}
	l := before.Lease
	if l != nil && l.Phase == model.PhaseCritical && slices.ContainsFunc(after.History, func(r model.Record) bool {
		return r.Token == l.Token && r.Outcome == model.Failed
	}) {
		a.Lease = l
	}
	return a
}
