package model

import "resilver/watchdog/state"

// PeerCheck is a node's response to a connectivity check by another node.
type PeerCheck struct {
	ReceivedAt state.Stamp `json:"asked"`   // the responder's clock when the request arrived
	Time       state.Stamp `json:"time"`    // the responder's clock when it responded
	Release    string      `json:"release"` // the responder's resilver release
	PortChecks []PortCheck `json:"ways"`    // from the responder back to the caller
	// Settings holds global variables of the responder's mysqld by name. Err is why they are unknown.
	Settings map[string]string `json:"settings"`
	Err      string            `json:"err"`
	// VirtualIP is the address in the responder's node.virtual_ip, or "". It is nil from an arbiter.
	VirtualIP *string `json:"virtual_ip,omitempty"`
	// HasWebhook reports whether notify.webhook_file is set.
	HasWebhook *bool `json:"has_webhook,omitempty"`
}

// LoginResult is the result of a test login to another node's mysqld with the replication account.
type LoginResult struct {
	Outcome LoginOutcome `json:"outcome"`
	User    string       `json:"user"`
	Reason  string       `json:"why"` // why the login failed
	// NoCertificate means that a refused login had no client certificate, although the cluster uses them.
	NoCertificate bool `json:"no_certificate,omitempty"`
}

// ClientCertificateFix is the advice for nodes whose login has [LoginResult.NoCertificate].
func ClientCertificateFix(nodes string) string {
	return "set mysql.replication.tls.cert and mysql.replication.tls.key on " + nodes + ", and restart the sidecar"
}

// LoginOutcome classifies a [LoginResult]. An unrecognized value counts as [LoginUntested].
type LoginOutcome string

// The outcomes of a test login.
const (
	LoginOK          LoginOutcome = "in"
	LoginRefused     LoginOutcome = "refused"
	LoginUnreachable LoginOutcome = "unreached" // the node's mysqld could not connect either
	LoginUntested    LoginOutcome = "untried"   // inconclusive
)

// PortCheck is the result of connecting from one node to a port of another.
type PortCheck struct {
	Port      string `json:"port"`    // peer | gossip
	Net       string `json:"net"`     // tcp | udp
	Address   string `json:"address"` // the dialled host:port
	Connected bool   `json:"open"`    // a connection was established, even if the exchange failed
	Err       string `json:"err"`     // empty if the other sidecar responded
}

// Values of [PortCheck.Port].
const (
	PortPeer   = "peer"
	PortGossip = "gossip"
)
