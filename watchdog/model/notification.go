package model

import (
	"time"

	"resilver/watchdog/state"
)

// NotificationLedger is what sidecars tell each other so that only one of them sends each webhook message. It contains
// neither texts nor URLs, and is empty on a node without a webhook. See package watchdog/notify.
type NotificationLedger struct {
	// Delivered has the last delivered message of each topic. A topic is one event, or one problem of one node.
	Delivered map[string]NotificationMark `json:"delivered,omitempty"`
	// Problems are the topics of the problems that the node sees now.
	Problems []string `json:"problems,omitempty"`
	// Claim is the id of the message that the node is about to send, or is sending.
	Claim string `json:"claim,omitempty"`
	// ThrottledFor is what remains of a Retry-After that the node has received.
	ThrottledFor time.Duration `json:"throttled_for,omitempty"`
}

// NotificationMark identifies a message within its topic.
type NotificationMark struct {
	// Sequence counts from 1. Odd numbers report a problem, and even numbers resolve it.
	Sequence uint64      `json:"sequence"`
	At       state.Stamp `json:"at"`
	// Repeats is how many times in a row the problem has returned soon after it was resolved.
	Repeats int `json:"repeats,omitempty"`
}

// Firing reports whether the webhook message announced a problem. It is false for a message that announced the
// problem's resolution. Problems have odd sequence numbers, and resolutions have even ones. The result has no meaning
// for a message about a one-time event.
func (m NotificationMark) Firing() bool { return m.Sequence%2 == 1 }
