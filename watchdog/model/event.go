package model

import "resilver/watchdog/state"

// EventKind says what an Event is about: a closed set, for programs.
type EventKind string

// The kinds.
const (
	EventHealth  EventKind = "health"  // how a node is, and what becomes of it
	EventPrimary EventKind = "primary" // which node it is
	EventOnRole  EventKind = "on-role" // a node's own program has run
	EventSidecar EventKind = "sidecar" // it was started again, and saw nothing before
	EventQuorum  EventKind = "quorum"  // a node is cut off from its group, or in touch again
	EventBreaker EventKind = "breaker"
	EventPause   EventKind = "pause"
	EventAccept  EventKind = "accept"
	EventRebuild EventKind = "rebuild" // a rebuild, drill, backup, rollback or cure begins or ends
)

// Event is one thing that was noticed, decided or done in the cluster.
type Event struct {
	Time state.Stamp `json:"time"`
	Node string      `json:"node,omitempty" tell:"always"` // empty: the whole cluster
	Kind EventKind   `json:"kind"`
	Text string      `json:"text"`                         // for people, in one line
	Hint string      `json:"cure,omitempty" tell:"always"` // what ends it, commands between backquotes
	ID   string      `json:"id,omitempty" tell:"always"`   // of the rebuild that it is about
}
