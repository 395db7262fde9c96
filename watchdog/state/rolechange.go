package state

import (
	"fmt"
	"strconv"
)

// Stage is how far a switch has come.
type Stage string

// The stages. Each is a record of its own, and follows on the one before or not at all.
const (
	// StageDemoting: the record names the old primary, whose sidecar closes it. Nobody else
	// proposes the next one.
	StageDemoting Stage = "closing"
	// StageLeaseExpiring stands for that in a failover: the record names the old primary, whose lease nobody
	// renews any more. Any node proposes the next one; the old one does so too, where it is back.
	StageLeaseExpiring Stage = "ending"
	// StagePromoting: the old one is closed, or the switch was given up. The sidecar of the node
	// that the record names opens its server.
	StagePromoting Stage = "opening"
	StageDone      Stage = "done"
)

// RoleChange is a change of the primary that resilver makes itself. It is part of the group's record,
// and has all that a sidecar needs to do its part after a crash.
type RoleChange struct {
	// StartEpoch tells it from all others: the epoch of the record before it.
	StartEpoch uint64 `json:"begun"`
	Stage      Stage  `json:"stage"`
	From       string `json:"from"`
	FromServer string `json:"from_server"`
	To         string `json:"to"`
	By         string `json:"by"`
	// AbortReason is why From stays the primary; empty: it does not.
	AbortReason string `json:"given_up,omitempty"`
	// FromWasPromoted says that an earlier one had made From the primary.
	FromWasPromoted bool `json:"again,omitempty"`
	// Position is all that From had when it was closed, and Events are those that it ran. Both
	// are left out once it is done.
	Position string  `json:"position,omitempty"`
	Events   []Event `json:"events,omitempty"`
	// SemiSync is how the primary waits for acknowledgements, by the ends of the names of its
	// variables; nil: it does not. SemiSyncReplicas are the nodes that give them while they are replicas.
	SemiSync         map[string]string `json:"semi_sync,omitempty"`
	SemiSyncReplicas []string          `json:"acknowledge,omitempty"`
	// Failover is nil in a planned one.
	Failover *Failover `json:"failover,omitempty"`
}

// Event is one of a server's scheduler.
type Event struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// Stage is that of the last switch, where the record goes back to one; else it is empty.
func (p *PrimaryRecord) Stage() Stage {
	if p == nil || p.RoleChange == nil {
		return ""
	}
	return p.RoleChange.Stage
}

// ChangeInProgress says that a switch is under way: no rebuild begins, and only an operator's word
// moves the record elsewhere.
func (p *PrimaryRecord) ChangeInProgress() bool { return p.Stage() != "" && p.Stage() != StageDone }

// PromotedByResilver says that a switch has made this server the primary.
func (p *PrimaryRecord) PromotedByResilver() bool {
	return p.Stage() != "" && (p.RoleChange.To == p.Node || p.RoleChange.FromWasPromoted)
}

// Condition is that of a node which has a part in the switch left to do.
func (s *RoleChange) Condition() Condition {
	if s.Failover != nil {
		return Condition{ID: FailingOver, Source: s.From, Node: s.To}
	}
	return Condition{ID: SwitchingOver, Source: s.From, Node: s.To}
}

// RequiredAcks is how many replicas have to acknowledge a commit, where semi-sync is on.
func (s *RoleChange) RequiredAcks() int { return wants(s.SemiSync) }

func wants(semiSync map[string]string) int {
	n, _ := strconv.Atoi(semiSync["wait_for_replica_count"]) // MariaDB has none
	return max(n, 1)
}

// Outcome says what a switch has come to that is done.
func (s *RoleChange) Outcome() string {
	if s.Failover != nil && s.AbortReason != "" {
		return "stays the primary: it recovered before a replica was promoted"
	}
	if s.AbortReason != "" {
		return fmt.Sprintf("stays the primary: the switchover to %s requested by %s was aborted: %s", s.To, s.By, s.AbortReason)
	}
	return fmt.Sprintf("is the primary now: switchover from %s, requested by %s", s.From, s.By)
}

// AfterRoleChange is the view in which the old primary is closed, as it is by the record, though its
// report from before has not been replaced yet.
func (v View) AfterRoleChange() View {
	if v.Primary.Stage() == "" {
		return v
	}
	from := v.Primary.RoleChange.From
	if n := v.Nodes[from]; n.Writable && n.Epoch < v.Primary.Epoch && from != v.Primary.Node && from != v.Self {
		n.Writable, n.Promoted = false, false
		v.Nodes[from] = n
	}
	return v
}
