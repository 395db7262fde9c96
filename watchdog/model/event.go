package model

import "resilver/watchdog/state"

// EventKind is the subject of an [Event]. The set is fixed, so that scripts can rely on it.
type EventKind string

// The event kinds.
const (
	EventHealth   EventKind = "health"    // a node's health, and what is done about it
	EventPrimary  EventKind = "primary"   // which node is the primary
	EventOnRole   EventKind = "on-role"   // the node.on_role hook has run
	EventSidecar  EventKind = "sidecar"   // the sidecar restarted and has no earlier observations
	EventQuorum   EventKind = "quorum"    // a node became isolated, or reconnected
	EventSemiSync EventKind = "semi-sync" // managed semi-sync starts or stops protecting writes
	EventBreaker  EventKind = "breaker"
	EventPause    EventKind = "pause"
	EventBackup   EventKind = "backup" // scheduled backups are overdue, cannot start, or work again; the binary log archive
	EventAccept   EventKind = "accept"
	EventRebuild  EventKind = "rebuild" // a rebuild, drill, backup, rollback or other remedy started or ended
)

// Event is something that resilver observed, decided or did in the cluster.
type Event struct {
	Time state.Stamp `json:"time"`
	Node string      `json:"node,omitempty" api:"always"` // empty for the whole cluster
	Kind EventKind   `json:"kind"`
	Text string      `json:"text"`                        // one human-readable line
	Hint string      `json:"cure,omitempty" api:"always"` // how to fix it, with commands in backquotes
	ID   string      `json:"id,omitempty" api:"always"`   // the related rebuild
}
