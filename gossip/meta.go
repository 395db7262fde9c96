package gossip

import (
	"encoding/json"
	"fmt"

	"github.com/hashicorp/memberlist"
)

// memberMeta is what a member says of itself once and for all; memberlist carries it
// with the member. Its keys are short because 512 bytes must hold it.
type memberMeta struct {
	PeerAddress string `json:"p,omitempty"`
	RaftID      string `json:"r,omitempty"`
	Version     string `json:"v,omitempty"`
	Arbiter     bool   `json:"a,omitempty"`
}

// encode refuses what memberlist would panic over.
func (m memberMeta) encode() ([]byte, error) {
	b, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode gossip metadata: %w", err)
	}
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("peer address, raft id and version total %d bytes: gossip metadata is limited to %d",
			len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// decodeMeta reads another member's; what cannot be read is empty.
func decodeMeta(b []byte) memberMeta {
	var m memberMeta
	if err := json.Unmarshal(b, &m); err != nil {
		return memberMeta{}
	}
	return m
}
