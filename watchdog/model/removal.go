package model

import "resilver/watchdog/state"

// Removal is an operator's decision that a node is no member any more. What was
// certified for it before does not count.
type Removal struct {
	Node    string      `json:"node"`
	By      string      `json:"by"`
	At      state.Stamp `json:"at"`
	Address string      `json:"address"` // of its gossip, host:port as cluster.join has it; empty: not known
}
