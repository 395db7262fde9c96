package model

import "resilver/watchdog/state"

// Values of [Setting.From].
const (
	FromDefault = "default"
	FromSetup   = "setup"   // written to the node's file by `resilver setup`
	FromFile    = "file"    // written to the node's file by a user
	FromCluster = "cluster" // set cluster-wide
)

// Setting is a configuration key with its effective value on a node.
type Setting struct {
	Path  string      `json:"path"`
	Value string      `json:"value"` // in YAML syntax
	From  string      `json:"from"`
	Line  int         `json:"line,omitempty"` // in the node's file
	By    string      `json:"by,omitempty"`   // who set it cluster-wide
	At    state.Stamp `json:"at,omitzero"`
	// Refused is why the node cannot apply the cluster-wide value.
	Refused string `json:"refused,omitempty"`
}

// Settings holds a node's configuration keys that can change while its sidecar runs.
type Settings struct {
	File    string    `json:"file"`
	Keys    []Setting `json:"keys"`
	Version uint64    `json:"version"` // of the cluster-wide settings
	// ObserveReason is why heal mode was requested but is not in effect yet; otherwise it is empty.
	ObserveReason string `json:"waits,omitempty"`
	// Checking means that the node's first doctor run has not finished.
	Checking bool `json:"examining,omitempty"`
}

// Key returns the node's setting for the configuration key path, such as "policy.mode". It returns the zero value if
// the node's resilver release does not know that key.
func (s *Settings) Key(path string) Setting {
	for _, setting := range s.Keys {
		if setting.Path == path {
			return setting
		}
	}
	return Setting{}
}
