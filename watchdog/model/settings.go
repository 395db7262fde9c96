package model

import "resilver/watchdog/state"

// Where the value of a key comes from.
const (
	FromDefault = "default"
	FromSetup   = "setup"   // a line in the node's file that `resilver setup` wrote
	FromFile    = "file"    // the node's own file, by somebody's choice
	FromCluster = "cluster" // set for all nodes
)

// Setting is a key of the configuration, as it holds at a node.
type Setting struct {
	Path  string      `json:"path"`
	Value string      `json:"value"` // as in YAML
	From  string      `json:"from"`
	Line  int         `json:"line,omitempty"` // of the node's file
	By    string      `json:"by,omitempty"`   // who has set it for all nodes
	At    state.Stamp `json:"at,omitzero"`
	// Refused is why this node cannot have what was set for all nodes.
	Refused string `json:"refused,omitempty"`
}

// Settings are the keys of a node that can change while its sidecar runs.
type Settings struct {
	File    string    `json:"file"`
	Keys    []Setting `json:"keys"`
	Version uint64    `json:"version"` // of what was set for all nodes
	// ObserveReason is why a node that was told to heal does not yet; empty: it does, or was not.
	ObserveReason string `json:"waits,omitempty"`
	// Checking says that its first examination has not ended yet.
	Checking bool `json:"examining,omitempty"`
}

// Key is one of them; the zero Setting where this node's release does not know it.
func (s *Settings) Key(path string) Setting {
	for _, k := range s.Keys {
		if k.Path == path {
			return k
		}
	}
	return Setting{}
}
