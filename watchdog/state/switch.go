package state

import (
	"fmt"
	"strconv"
)

// Stage is how far a switch has come.
type Stage string

// The stages. Each is a record of its own, and follows on the one before or not at all.
const (
	// StageClosing: the record names the old primary, whose sidecar closes it. Nobody else
	// proposes the next one.
	StageClosing Stage = "closing"
	// StageEnding stands for that in a failover: the record names the old primary, whose lease nobody
	// renews any more. Any node proposes the next one; the old one does so too, where it is back.
	StageEnding Stage = "ending"
	// StageOpening: the old one is closed, or the switch was given up. The sidecar of the node
	// that the record names opens its server.
	StageOpening Stage = "opening"
	StageDone    Stage = "done"
)

// Switch is a change of the primary that resilver makes itself. It is part of the group's record,
// and has all that a sidecar needs to do its part after a crash.
type Switch struct {
	// Begun tells it from all others: the epoch of the record before it.
	Begun      uint64 `json:"begun"`
	Stage      Stage  `json:"stage"`
	From       string `json:"from"`
	FromServer string `json:"from_server"`
	To         string `json:"to"`
	By         string `json:"by"`
	// GivenUp is why From stays the primary; empty: it does not.
	GivenUp string `json:"given_up,omitempty"`
	// Again says that an earlier one had made From the primary.
	Again bool `json:"again,omitempty"`
	// Position is all that From had when it was closed, and Events are those that it ran. Both
	// are left out once it is done.
	Position string  `json:"position,omitempty"`
	Events   []Event `json:"events,omitempty"`
	// SemiSync is how the primary waits for acknowledgements, by the ends of the names of its
	// variables; nil: it does not. Acknowledge are the nodes that give them while they are replicas.
	SemiSync    map[string]string `json:"semi_sync,omitempty"`
	Acknowledge []string          `json:"acknowledge,omitempty"`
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
	if p == nil || p.Switch == nil {
		return ""
	}
	return p.Switch.Stage
}

// Switching says that a switch is under way: no rebuild begins, and only an operator's word
// moves the record elsewhere.
func (p *PrimaryRecord) Switching() bool { return p.Stage() != "" && p.Stage() != StageDone }

// Switched says that a switch has made this server the primary.
func (p *PrimaryRecord) Switched() bool {
	return p.Stage() != "" && (p.Switch.To == p.Node || p.Switch.Again)
}

// Condition is that of a node which has a part in the switch left to do.
func (s *Switch) Condition() Condition {
	if s.Failover != nil {
		return Condition{ID: FailingOver, Source: s.From, Node: s.To}
	}
	return Condition{ID: Switching, Source: s.From, Node: s.To}
}

// Wants is how many replicas have to acknowledge a commit, where semi-sync is on.
func (s *Switch) Wants() int { return wants(s.SemiSync) }

func wants(semiSync map[string]string) int {
	n, _ := strconv.Atoi(semiSync["wait_for_replica_count"]) // MariaDB has none
	return max(n, 1)
}

// Outcome says what a switch has come to that is done.
func (s *Switch) Outcome() string {
	if s.Failover != nil && s.GivenUp != "" {
		return "stays the primary: it recovered before a replica was promoted"
	}
	if s.GivenUp != "" {
		return fmt.Sprintf("stays the primary: the switchover to %s requested by %s was aborted: %s", s.To, s.By, s.GivenUp)
	}
	return fmt.Sprintf("is the primary now: switchover from %s, requested by %s", s.From, s.By)
}

// AfterSwitch is the view in which the old primary is closed, as it is by the record, though its
// report from before has not been replaced yet.
func (v View) AfterSwitch() View {
	if v.Primary.Stage() == "" {
		return v
	}
	from := v.Primary.Switch.From
	if n := v.Nodes[from]; n.Writable && n.Epoch < v.Primary.Epoch && from != v.Primary.Node && from != v.Self {
		n.Writable, n.Promoted = false, false
		v.Nodes[from] = n
	}
	return v
}
