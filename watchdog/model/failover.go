package model

import (
	"fmt"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
)

// LeaseRenewal is the primary's request to extend the primary lease, and also its heartbeat. See package
// healing/topology/fence.
type LeaseRenewal struct {
	Epoch uint64        `json:"epoch"` // of the primary record that the sender acts on
	TTL   time.Duration `json:"ttl"`
	// Extend asks for the lease to be extended: a sidecar that agrees lets no other server become writable for
	// TTL. Otherwise the renewal only reports the state of the primary.
	Extend bool `json:"open"`
	// Stopping means that the sidecar was told to stop, for example because its host or container is shutting down.
	Stopping bool `json:"leaves,omitempty"`
	// SidecarStart tells one sidecar process from the next: it is the time from boot until the sender started. It is
	// zero if the sender is the standby fence process.
	SidecarStart time.Duration `json:"sidecar_start,omitempty"`
	// UnresponsiveFor is the time since the primary's mysqld last responded.
	UnresponsiveFor time.Duration `json:"silent"`
	// NeverResponded means that it has not responded since the sender started. UnresponsiveFor then counts from that
	// start. Releases up to 0.6 do not send it.
	NeverResponded bool `json:"never_responded,omitempty"`
	// Last is its state at that time; nil if it has not responded since the sidecar started.
	Last *LastSeen `json:"last,omitempty"`
	// Shutdown is empty unless mysqld is known to be shutting down, or to have shut down.
	Shutdown Shutdown `json:"shutdown,omitempty"`
}

// Shutdown says how a writable primary was shut down.
type Shutdown string

const (
	// ShutdownDrained means that its clients were disconnected first.
	ShutdownDrained Shutdown = "drained"
	// ShutdownUndrained means that clients may have received an OK for commits that no replica has.
	ShutdownUndrained Shutdown = "undrained"
)

// LastSeen is the last known state of a primary.
type LastSeen struct {
	Ago time.Duration `json:"ago"` // age of the observation
	// GTIDsOlderBy is how much earlier Executed and Replicated were read. None of their transactions was still waiting
	// for a semi-sync acknowledgement.
	GTIDsOlderBy time.Duration `json:"before,omitempty"`
	Executed     string        `json:"executed"`
	Replicated   string        `json:"replicated,omitempty"`
	ServerID     uint32        `json:"server_id"`
	// EarlierRuns had begun before Executed was read. So Executed has all that their nodes acknowledged in runs before
	// those.
	EarlierRuns state.NodeRuns `json:"earlier_runs,omitzero"`
	// GTIDsReadAt is when Executed was read, on each replica's own clock. Release 0.6 uses it in place of EarlierRuns.
	GTIDsReadAt state.NodeTimes `json:"gtids_read_at,omitempty"`
	// SemiSyncActive means that no commit could bypass semi-sync: it was on, or the server was read-only.
	SemiSyncActive bool `json:"awaits"`
	// AckWait is the longest that a commit may have been waiting by then.
	AckWait time.Duration `json:"stuck,omitempty"`
}

// RunsBefore returns runs that had begun before the primary had the given GTIDs, as far as s shows that. It does if they
// include those of s, whenever they were read. s may be nil.
func (s *LastSeen) RunsBefore(gtids string) state.NodeRuns {
	if s == nil {
		return nil
	}
	if included, err := gtidset.Subset(s.Executed, gtids); err != nil || !included {
		return nil
	}
	return s.EarlierRuns
}

// LeaseGrant is a voter's reply to a [LeaseRenewal].
type LeaseGrant struct {
	Node  string
	RunID state.RunID // of its mysqld; empty if unknown
	// At is the time on its clock, rounded down to a second; see [LastSeen.GTIDsReadAt].
	At time.Time
}

// ProbeReply is what a connection to the primary's SQL port has shown.
type ProbeReply string

// The results of a probe.
const (
	NoReply           ProbeReply = ""
	ReplyWithoutLogin ProbeReply = "no-login" // mysqld answers, but its state is unknown
	ReplyWritable     ProbeReply = "writable"
	ReplyReadOnly     ProbeReply = "read-only"
)

// Liveness is what a sidecar knows about whether the recorded primary is alive. It uses durations instead of
// timestamps, because clocks differ.
type Liveness struct {
	// LeaseRemaining is how much longer this sidecar's vote allows the primary to be writable.
	LeaseRemaining time.Duration `json:"promised"`
	// UnresponsiveFor is the time since mysqld was last known to be alive, and SinceRenewal the time since the last
	// lease renewal. Without such an event, both count from when this sidecar started listening.
	UnresponsiveFor time.Duration `json:"silent"`
	SinceRenewal    time.Duration `json:"unrenewed"`
	// SinceSeenAlive is the time since mysqld was last seen to respond. Unlike UnresponsiveFor, it does not assume that
	// mysqld responded when a sidecar started. It is nil if this sidecar knows of no response, or is of release 0.6 or older.
	SinceSeenAlive *time.Duration `json:"since_seen_alive,omitempty"`
	// SidecarStopped means that the primary's sidecar was told to stop shortly before mysqld was last known to be
	// alive, and that no new sidecar has found mysqld running since.
	SidecarStopped bool `json:"left,omitempty"`
	// SinceProbeReply is the time since mysqld last answered a direct probe; nil if it has not since the last
	// renewal.
	SinceProbeReply *time.Duration `json:"greeted,omitempty"`
	// ProbeReply is the result of the last direct probe since the last renewal.
	ProbeReply ProbeReply `json:"probe_reply,omitempty"`
	Last       *LastSeen  `json:"last,omitempty"`
	// ProtectedFor is the time since this sidecar saw the record begin to say that semi-sync protects commits; nil if it
	// did not see that.
	ProtectedFor *time.Duration `json:"protected_for,omitempty"`
	// Shutdown comes from the last renewal.
	Shutdown Shutdown `json:"shutdown,omitempty"`
}

// FailoverStatus is a node's report when the primary is unreachable.
type FailoverStatus struct {
	PeerState
	// Epoch is the epoch of the node's primary record, read before all other fields.
	Epoch           uint64          `json:"epoch"`
	Liveness        Liveness        `json:"signs"`
	PrimarySettings PrimarySettings `json:"duties"`
	// Candidacy and WillRepoint are as in [SwitchoverStatus].
	Candidacy   Candidacy `json:"candidacy,omitzero"`
	WillRepoint bool      `json:"follows,omitempty"`
	// AutoFailoverDisabled means that this sidecar's policy does not let it start a failover.
	AutoFailoverDisabled bool `json:"passive,omitempty"`
	// Fenced is set by the old primary: its mysqld is read-only or down, and nothing is allowed to make it writable.
	Fenced bool `json:"closed"`
	// HostUptime is the time since the node's host booted. Arbiters do not send it.
	HostUptime time.Duration `json:"host_uptime,omitempty"`
	// ChecksCrashes is always true. Release 0.6 reads it, and without it does not promote the node after a crash.
	ChecksCrashes bool `json:"checks_crashes,omitempty"`
	// EarlierExecuted is what the primary had executed well before it failed; empty if unknown.
	EarlierExecuted string `json:"earlier,omitempty"`
}

// FailoverSummary describes a failover in the history.
type FailoverSummary struct {
	From string `json:"from" api:"public"`
	// Lossless is [state.Failover.KeptAcknowledgedWrites], and MissingGTIDs is as in [state.Failover].
	Lossless     bool   `json:"lossless"`
	MissingGTIDs string `json:"lacks" api:"always,public"`
	// CauseMessage and DataLossMessage are the explanations shown to users.
	CauseMessage    string `json:"death" api:"public"`
	DataLossMessage string `json:"kept" api:"public"`
	// DataLoss also considers Missing, which is counted when the former primary returns.
	DataLoss state.DataLoss `json:"data_loss" api:"public"`
	Missing  state.Missing  `json:"missing" api:"public"`
	AckedBy  string         `json:"acked_by" api:"always,public"`
	// UnmanagedWarning names the replicas without a sidecar, and the statement that repoints them.
	UnmanagedWarning string `json:"unmanaged_warning,omitempty"`
	// SchemaWarning is as in [state.Failover].
	SchemaWarning string `json:"schema_warning,omitempty"`
}

// FailoverRecord returns the history record of a completed failover.
func FailoverRecord(change state.RoleChange) Record {
	f := change.Failover
	return Record{
		ID:            fmt.Sprintf("%s-failover-%d", f.LastAliveAt.UTC().Format("20060102-150405"), change.StartEpoch),
		Node:          change.To,
		Trigger:       state.TriggerFailover,
		By:            change.By,
		Cause:         state.State{}.With(state.Condition{ID: f.Cause}).Cause(),
		Started:       f.LastAliveAt,
		Ended:         f.WritableAt,
		Outcome:       Healed,
		OutageSeconds: new(f.WriteDowntime().Seconds()),
		Failover: &FailoverSummary{
			From:             change.From,
			Lossless:         f.KeptAcknowledgedWrites(),
			MissingGTIDs:     f.MissingGTIDs,
			CauseMessage:     f.CauseMessage(change.From),
			DataLossMessage:  f.DataLossMessage(change.From),
			DataLoss:         f.DataLoss(),
			Missing:          f.Missing,
			AckedBy:          f.AckedBy,
			UnmanagedWarning: f.UnmanagedWarning,
			SchemaWarning:    f.SchemaWarning,
		},
	}
}
