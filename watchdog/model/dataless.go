package model

// DatalessGTIDs are the transactions that a server wrote while it was a replica and that change no data,
// such as FLUSH SLOW LOGS. Their GTIDs are errant, but no other node needs them.
type DatalessGTIDs struct {
	GTIDs string `json:"gtids,omitempty"`
	// Shared is set on MariaDB, where a GTID stands for all earlier ones of the same server. It names
	// the last of those that the primary has, too: what is left of this server's once GTIDs is removed.
	Shared string `json:"shared,omitempty"`
}

// SkippableGTIDs returns the GTIDs that a replica of this node covers with empty transactions instead of
// replicating them. MariaDB has no such way to skip a GTID.
func (p *PeerState) SkippableGTIDs() string {
	if p.Observation.Flavor == "mariadb" {
		return ""
	}
	return p.Dataless.GTIDs
}
