package admin

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Nodes are the sidecars of the cluster, and those that were taken out of it.
type Nodes struct {
	Nodes   []Member        `json:"nodes" tell:"always"`
	Removed []model.Removal `json:"removed" tell:"always"` // the oldest first
}

// Member is one sidecar.
type Member struct {
	Name    string      `json:"name"`
	Address string      `json:"address" tell:"always"` // host:port of its peer port
	Alive   bool        `json:"alive"`
	Since   state.Stamp `json:"since"`   // it is alive, or is not, as far as this node has seen it
	Joined  bool        `json:"joined"`  // it is one of the group that grants the lease
	Voter   bool        `json:"votes"`   // and counts for its majority
	Arbiter bool        `json:"arbiter"` // it has no mysqld
	Release string      `json:"release" tell:"always"`
	// CertificateExpiry is null for one that was not met since this node's sidecar started.
	CertificateExpiry state.Stamp `json:"certificate_ends"`
}

// RemoveRequest takes a node out of the cluster.
type RemoveRequest struct {
	Node  string `json:"node"`
	Force bool   `json:"force"` // though it lives, or was never heard of
	// MajorityLost has this node form a new group, without the node and the Others: nothing
	// can be agreed on any more, as they are lost for good.
	MajorityLost bool     `json:"majority_lost,omitempty"`
	Others       []string `json:"others,omitempty"`
}

// KeyRequest asks for the gossip key.
type KeyRequest struct {
	New bool `json:"new"` // have the cluster change to another one first
}

// KeyResponse is where the gossip key is.
type KeyResponse struct {
	File string `json:"file"` // a key file, for the sidecar's user alone
}

// Nodes returns the sidecars of the cluster.
func (c *Client) Nodes(ctx context.Context) (Nodes, error) { return get[Nodes](ctx, c, "nodes") }

// RemoveNode takes a node out of the cluster.
func (c *Client) RemoveNode(ctx context.Context, r RemoveRequest) error {
	return c.post(ctx, "node/remove", r, nil)
}

// GossipKey returns which file has the gossip key in force.
func (c *Client) GossipKey(ctx context.Context, r KeyRequest) (out KeyResponse, err error) {
	err = c.post(ctx, "node/key", r, &out)
	return out, err
}
