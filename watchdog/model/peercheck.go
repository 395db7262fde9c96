package model

import "resilver/watchdog/state"

// PeerCheck is a node's answer to another one that checks the way to it.
type PeerCheck struct {
	ReceivedAt state.Stamp `json:"asked"`   // its clock, as the question came
	Time       state.Stamp `json:"time"`    // its clock, as it answered
	Release    string      `json:"release"` // of its resilver
	PortChecks []PortCheck `json:"ways"`    // back to the asker
	// Settings are global variables of its server, by name; Err is why they are
	// not known.
	Settings map[string]string `json:"settings"`
	Err      string            `json:"err"`
}

// LoginResult is what came of logging in at another node's server as a replica of it would.
type LoginResult struct {
	Outcome LoginOutcome `json:"outcome"`
	User    string       `json:"user"`
	Reason  string       `json:"why"` // it was not let in
}

// LoginOutcome is how a Login ended. One that is not known counts as LoginUntested.
type LoginOutcome string

// The outcomes of a Login.
const (
	LoginOK          LoginOutcome = "in"
	LoginRefused     LoginOutcome = "refused"
	LoginUnreachable LoginOutcome = "unreached" // nor would the node's server get through
	LoginUntested    LoginOutcome = "untried"   // nothing was learnt
)

// PortCheck is the way from one node to a port of another, as it was tried.
type PortCheck struct {
	Port      string `json:"port"`    // peer | gossip
	Net       string `json:"net"`     // tcp | udp
	Address   string `json:"address"` // that was dialled, host:port
	Connected bool   `json:"open"`    // a connection came about, whatever was said over it
	Err       string `json:"err"`     // empty: the other sidecar answered
}

// The ports of a Way.
const (
	PortPeer   = "peer"
	PortGossip = "gossip"
)
