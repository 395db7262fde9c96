package state

import (
	"fmt"
	"strconv"
)

// Stage is the phase of a switchover or failover.
type Stage string

// Each stage is a separate Raft record, which commits only on top of the preceding one.
const (
	// StageDemoting starts a switchover. The record names the old primary, whose sidecar sets it read-only. Only
	// that sidecar may propose the next record.
	StageDemoting Stage = "closing"
	// StageLeaseExpiring starts a failover. The record names the old primary, whose lease is no longer renewed. Any
	// node may propose the next record, including the old primary if it returns.
	StageLeaseExpiring Stage = "ending"
	// StageRestoring starts a restore. The record names the old primary, whose sidecar fences it and records that. Only
	// the Raft leader ends this stage: for the node that has received the backup, or when that node's rebuild lease ends.
	StageRestoring Stage = "restoring"
	// StagePromoting means that the old primary accepts no more writes, or that the change was aborted. The
	// sidecar of the node in the record makes its server writable.
	StagePromoting Stage = "opening"
	StageDone      Stage = "done"
)

// RoleChange is a switchover, failover or restore performed by resilver. It is part of the [PrimaryRecord], and holds
// everything that a sidecar needs to resume after a crash.
type RoleChange struct {
	// StartEpoch is the epoch of the preceding record, and identifies this role change.
	StartEpoch uint64 `json:"begun"`
	Stage      Stage  `json:"stage"`
	From       string `json:"from"`
	FromServer string `json:"from_server"`
	To         string `json:"to"`
	By         string `json:"by"`
	// AbortReason is why the change was aborted, leaving From as the primary. It is empty otherwise.
	AbortReason string `json:"given_up,omitempty"`
	// FromWasPromoted is true if an earlier role change had made From the primary.
	FromWasPromoted bool `json:"again,omitempty"`
	// Position is From's GTID set once it was read-only, and Events are the scheduled events that it ran. Both
	// are cleared when the change is done.
	Position string  `json:"position,omitempty"`
	Events   []Event `json:"events,omitempty"`
	// SemiSync holds the primary's semi-sync settings by variable name suffix, or nil if semi-sync is off.
	// [RoleChange.SemiSyncReplicas] lists the nodes that acknowledge commits while they are replicas.
	SemiSync         map[string]string `json:"semi_sync,omitempty"`
	SemiSyncReplicas []string          `json:"acknowledge,omitempty"`
	// Failover is nil in a switchover.
	Failover *Failover `json:"failover,omitempty"`
	// StepDown is set at [StageLeaseExpiring] if the old primary has fenced itself and started the failover. To is
	// then the operator's choice, if any.
	StepDown *StepDown `json:"step_down,omitempty"`
	// Restore is set if To gets its data from a backup. Position and Events then end up being the backup's.
	Restore *RestoreStep `json:"restore,omitempty"`
}

// ByShutdown is [RoleChange.By] of a switchover before a planned stop of the primary.
const ByShutdown = "policy.switchover_on_shutdown"

// Event identifies a scheduled event.
type Event struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// Stage returns the stage of the record's role change, or "" if there is none. p may be nil.
func (p *PrimaryRecord) Stage() Stage {
	if p == nil || p.RoleChange == nil {
		return ""
	}
	return p.RoleChange.Stage
}

// ChangeInProgress reports whether a role change is in progress. Meanwhile no rebuild starts, and only an operator
// can record a different primary.
func (p *PrimaryRecord) ChangeInProgress() bool { return p.Stage() != "" && p.Stage() != StageDone }

// PromotedByResilver reports whether a switchover or failover made the recorded server the primary. If the last role
// change was aborted, the old primary stayed. The field FromWasPromoted then says whether an earlier role change had
// promoted it.
func (p *PrimaryRecord) PromotedByResilver() bool {
	return p.Stage() != "" && (p.RoleChange.To == p.Node || p.RoleChange.FromWasPromoted)
}

// Condition returns [FailingOver], [SwitchingOver] or [Restoring], with the names of the old and the new primary. A node
// has that condition while it still has work to do in the role change.
func (s *RoleChange) Condition() Condition {
	if s.Restore != nil {
		return Condition{ID: Restoring, Source: s.Restore.Backup, Node: s.To}
	}
	if s.Failover != nil {
		return Condition{ID: FailingOver, Source: s.From, Node: s.To}
	}
	return Condition{ID: SwitchingOver, Source: s.From, Node: s.To}
}

// RequiredAcks returns how many replicas must acknowledge a commit if semi-sync is on.
func (s *RoleChange) RequiredAcks() int { return requiredAcks(s.SemiSync) }

// requiredAcks returns how many replicas must acknowledge a commit under these semi-sync settings. It is at least 1.
func requiredAcks(semiSync map[string]string) int {
	n, _ := strconv.Atoi(semiSync["wait_for_replica_count"]) // MariaDB has no such variable
	return max(n, 1)
}

// Outcome describes a finished role change. The text follows the primary's name.
func (s *RoleChange) Outcome() string {
	if s.Failover != nil && s.AbortReason != "" {
		return "stays the primary: it recovered before a replica was promoted"
	}
	if s.Restore != nil && s.AbortReason != "" {
		return fmt.Sprintf("stays the primary: the restore of backup %s was aborted: %s", s.Restore.Backup, s.AbortReason)
	}
	if s.Restore != nil {
		return fmt.Sprintf("is the primary now: restored from backup %s in place of %s, requested by %s", s.Restore.Backup, s.From, s.By)
	}
	if s.AbortReason != "" {
		return fmt.Sprintf("stays the primary: the switchover to %s requested by %s was aborted: %s", s.To, s.By, s.AbortReason)
	}
	return fmt.Sprintf("is the primary now: switchover from %s, requested by %s", s.From, s.By)
}

// AfterRoleChange returns the view with the old primary marked as read-only if its last report predates the switchover
// or failover that replaced it. The Raft record implies that it no longer accepts writes. It modifies v.Nodes in place.
func (v View) AfterRoleChange() View {
	if v.Primary.Stage() == "" {
		return v
	}

	from := v.Primary.RoleChange.From
	old := v.Nodes[from]
	outdated := old.Writable && old.Epoch < v.Primary.Epoch
	if outdated && from != v.Primary.Node && from != v.Self {
		old.Writable = false
		old.Promoted = false
		v.Nodes[from] = old
	}
	return v
}
