package model

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// SwitchoverRequest asks the primary's sidecar for another primary: package healing/topology/role.
type SwitchoverRequest struct {
	To            string   `json:"to"`       // empty: the best one
	DryRun        bool     `json:"plan"`     // only say what would be done
	Override      []string `json:"override"` // ids of guards that may fail
	AllowDataLoss bool     `json:"lose"`     // replace a dead primary, though acknowledged writes may be lost
	By            string   `json:"by"`
	// Epoch is that of the record which the asker saw: an order that arrives twice is one switch.
	Epoch uint64 `json:"epoch"`
}

// SwitchoverResult is what a switch has come to, or would.
type SwitchoverResult struct {
	From string `json:"from"`
	To   string `json:"to" tell:"always"`
	// Ineligible are the replicas that are not eligible, if the operator has named none.
	Ineligible []Candidate `json:"passed_over" tell:"always"`
	Guards     []Guard     `json:"guards" tell:"always"`
	Steps      []string    `json:"steps" tell:"always"`
	// WriteDowntimeSeconds is for how long no server accepted writes; null: no switch was made.
	WriteDowntimeSeconds *float64 `json:"rested_seconds"`
	// Pending is what is not done yet, and goes on by itself.
	Pending []string `json:"left" tell:"always"`
	// Warnings are risks that do not stop the switchover.
	Warnings []string `json:"warnings,omitempty"`
	// Failover is null where From is alive.
	Failover *state.Failover `json:"failover" tell:"always"`
}

// PrimarySettings are what a server does as the primary beside taking writes, and what it could do.
type PrimarySettings struct {
	// SemiSync is as in state.RoleChange; HasSemiSyncSource and HasSemiSyncReplica say that it has the source's side,
	// and the replica's, on or off.
	SemiSync               map[string]string `json:"semi_sync,omitempty"`
	HasSemiSyncSource      bool              `json:"awaits"`
	HasSemiSyncReplica     bool              `json:"acknowledges"`
	SemiSyncReplicaEnabled bool              `json:"acknowledging"` // the replica's side is on

	Events    []state.Event `json:"events,omitempty"` // that are enabled
	Scheduler bool          `json:"scheduler"`
	// SchedulerFix is what an operator must do before the sidecar can start the event scheduler; empty
	// if the scheduler runs, or can be started.
	SchedulerFix string `json:"scheduler_fix,omitempty"`
	// MissingGrant is the statement without which the sidecar may not alter events; empty: it may.
	MissingGrant string `json:"grant,omitempty"`
	// Privileged are accounts with a session from elsewhere that read_only does not hold back.
	Privileged []string `json:"privileged,omitempty"`
	// Grantees are the accounts and roles, quoted for SQL, that hold the privilege for those.
	Grantees []string `json:"grantees,omitempty"`
}

// SwitchoverStatus is what a node says of itself before a switch.
type SwitchoverStatus struct {
	PeerState
	PrimarySettings PrimarySettings `json:"duties"`
	Candidacy       Candidacy       `json:"candidacy,omitzero"`
	// WillRepoint says that it is to follow the next primary at once, and RepointBlocker why it could not.
	WillRepoint    bool   `json:"follows"`
	RepointBlocker string `json:"stays,omitempty"`
}

// LeaseRenewal is the primary's question for more time, and its sign of life: package healing/topology/fence.
type LeaseRenewal struct {
	Epoch uint64        `json:"epoch"` // of the record that it goes by
	TTL   time.Duration `json:"ttl"`
	// Writable says that its server may take writes: who agrees has no other opened for TTL.
	Writable bool `json:"open"`
	// Stopping says that the sidecar was told to end, as when its machine or container is shut down.
	Stopping bool `json:"leaves,omitempty"`
	// UnresponsiveFor is how long ago that server last answered, and Last what it had then; nil: it has not
	// since the asker was started.
	UnresponsiveFor time.Duration `json:"silent"`
	Last            *LastSeen     `json:"last,omitempty"`
	// Shutdown is empty unless the server is known to be shutting down, or to have shut down.
	Shutdown Shutdown `json:"shutdown,omitempty"`
}

// Shutdown is how a writable primary was shut down.
type Shutdown string

const (
	// ShutdownDrained means that its clients were disconnected first.
	ShutdownDrained Shutdown = "drained"
	// ShutdownUndrained means that clients may have received an OK for commits that no replica has.
	ShutdownUndrained Shutdown = "undrained"
)

// LastSeen is what a primary was a while ago.
type LastSeen struct {
	Ago time.Duration `json:"ago"`
	// Executed and Replicated are of a look so long Before that: none of it waited for a replica any more.
	Before     time.Duration `json:"before,omitempty"`
	Executed   string        `json:"executed"`
	Replicated string        `json:"replicated,omitempty"`
	ServerID   uint32        `json:"server_id"`
	// SemiSyncActive says that its commits waited for replicas, and AckWait for how long one may have by then.
	SemiSyncActive bool          `json:"awaits"`
	AckWait        time.Duration `json:"stuck,omitempty"`
}

// Liveness are what a sidecar has heard of the recorded primary. All are ages, as clocks differ.
type Liveness struct {
	// LeaseRemaining is for how long it may yet be open by this sidecar's word.
	LeaseRemaining time.Duration `json:"promised"`
	// UnresponsiveFor is the age of its server's last sign of life, and SinceRenewal that of its last renewal;
	// where there was none, both count from when this sidecar began to listen.
	UnresponsiveFor time.Duration `json:"silent"`
	SinceRenewal    time.Duration `json:"unrenewed"`
	// SidecarStopped says that its sidecar was told to end shortly before that sign.
	SidecarStopped bool `json:"left,omitempty"`
	// SinceProbeReply is the age of the last answer that the server gave without a renewal; nil: none since one.
	SinceProbeReply *time.Duration `json:"greeted,omitempty"`
	Last            *LastSeen      `json:"last,omitempty"`
	// Shutdown is that of the last renewal.
	Shutdown Shutdown `json:"shutdown,omitempty"`
}

// FailoverStatus is what a node says when the primary is silent.
type FailoverStatus struct {
	PeerState
	// Epoch is that of its record before all else here was looked at.
	Epoch           uint64          `json:"epoch"`
	Liveness        Liveness        `json:"signs"`
	PrimarySettings PrimarySettings `json:"duties"`
	// Candidacy and WillRepoint are as in Standing. An earlier release sends neither.
	Candidacy   Candidacy `json:"candidacy,omitzero"`
	WillRepoint bool      `json:"follows,omitempty"`
	// AutoFailoverDisabled says that this sidecar's own policy does not let it begin a failover.
	AutoFailoverDisabled bool `json:"passive,omitempty"`
	// Fenced is said by that primary: its server takes no writes, and none is let open it.
	Fenced bool `json:"closed"`
	// ChecksCrashes is false from a release that does not report state.CrashUnverified.
	ChecksCrashes bool `json:"checks_crashes,omitempty"`
	// EarlierExecuted is what the primary had executed well before it was last heard of; empty if unknown.
	EarlierExecuted string `json:"earlier,omitempty"`
}

// Peer is a node's sidecar, as the one that makes a switch asks it.
type Peer interface {
	// Switchover is asked of the primary. An answer whose guards do not all pass is no error.
	Switchover(ctx context.Context, o SwitchoverRequest) (SwitchoverResult, error)
	// SwitchoverStatus is the node's, before next becomes the primary.
	SwitchoverStatus(ctx context.Context, next string) (SwitchoverStatus, error)
	// WaitForPosition returns once the node's server has executed a position, or fails after a while.
	WaitForPosition(ctx context.Context, position string, within time.Duration) error
	// Reconcile has the node do now what the group's record asks of it. Where that was to open its
	// server, it says how long after the question that was open.
	Reconcile(ctx context.Context) (opened time.Duration, err error)
	// FailoverStatus changes nothing.
	FailoverStatus(ctx context.Context) (FailoverStatus, error)
	// CatchUpFrom has the node replicate from another, as long as the record of a failover has that epoch.
	CatchUpFrom(ctx context.Context, epoch uint64, from string) error
}

// RepointOptions says how a replica is moved to the next primary in a switchover or failover.
type RepointOptions struct {
	// LeaveApplierStopped keeps an operator's STOP: only the receiver is started.
	LeaveApplierStopped bool `json:"leave_applier_stopped,omitempty"`
	// KeepErrant lets a replica go on with errant transactions that it wrote itself, as it did under
	// the old primary.
	KeepErrant bool `json:"keep_errant,omitempty"`
}

// DemotedPrimary is a primary that is closed to writers; on MariaDB to all accounts until Release.
type DemotedPrimary interface {
	// Position is all that it has, and an error where it is closed no more.
	Position(ctx context.Context) (string, error)
	// Release leaves it read-only, and lets go of the rest.
	Release(ctx context.Context)
}

// FailoverSummary is a failover as the history tells it.
type FailoverSummary struct {
	From string `json:"from" tell:"all"`
	// Lossless and MissingGTIDs are as in state.Failover; CauseMessage and DataLossMessage say it all in words.
	Lossless        bool   `json:"lossless"`
	MissingGTIDs    string `json:"lacks" tell:"always,all"`
	CauseMessage    string `json:"death" tell:"all"`
	DataLossMessage string `json:"kept" tell:"all"`
	// DataLoss also considers Missing, which is counted when the former primary returns.
	DataLoss state.DataLoss `json:"data_loss" tell:"all"`
	Missing  state.Missing  `json:"missing" tell:"all"`
	AckedBy  string         `json:"acked_by" tell:"always,all"`
}

// FailoverRecord is the history's record of one that is done.
func FailoverRecord(s state.RoleChange) Record {
	f := s.Failover
	return Record{ID: fmt.Sprintf("%s-failover-%d", f.LastAliveAt.UTC().Format("20060102-150405"), s.StartEpoch), Node: s.To, Trigger: state.TriggerFailover, By: s.By,
		Cause: state.State{}.With(state.Condition{ID: f.Cause}).Cause(), Started: f.LastAliveAt, Ended: f.WritableAt, Outcome: Healed, OutageSeconds: new(f.WriteDowntime().Seconds()),
		Failover: &FailoverSummary{From: s.From, Lossless: f.Lossless, MissingGTIDs: f.MissingGTIDs, CauseMessage: f.CauseMessage(s.From), DataLossMessage: f.DataLossMessage(s.From),
			DataLoss: f.DataLoss(), Missing: f.Missing, AckedBy: f.AckedBy}}
}
