package admin

import (
	"context"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Nodes lists the sidecars of the cluster, and those that were removed from it.
type Nodes struct {
	Nodes   []Member        `json:"nodes" api:"always"`
	Removed []model.Removal `json:"removed" api:"always"` // oldest first
}

// Member describes one sidecar.
type Member struct {
	Name    string      `json:"name"`
	Address string      `json:"address" api:"always"` // host:port of its peer port
	Alive   bool        `json:"alive"`
	Since   state.Stamp `json:"since"`   // when this node last saw Alive change
	Joined  bool        `json:"joined"`  // it is a member of the Raft cluster
	Voter   bool        `json:"votes"`   // it counts towards the quorum
	Arbiter bool        `json:"arbiter"` // it has no mysqld
	Release string      `json:"release" api:"always"`
	// CertificateExpiry is zero if this sidecar has had no connection with it since it started.
	CertificateExpiry state.Stamp `json:"certificate_ends"`
}

// RemoveRequest removes a node from the cluster.
type RemoveRequest struct {
	Node  string `json:"node"`
	Force bool   `json:"force"` // even if the node is alive, or unknown
	// MajorityLost makes this node form a new Raft cluster without Node and Others. It is for the case that they are
	// permanently lost, so that there will never be a quorum again.
	MajorityLost bool     `json:"majority_lost,omitempty"`
	Others       []string `json:"others,omitempty"`
}

// KeyRequest asks for the gossip key.
type KeyRequest struct {
	New bool `json:"new"` // rotate the cluster's key first
}

// KeyResponse says where the gossip key is stored.
type KeyResponse struct {
	File string `json:"file"` // readable only by the sidecar's user
}

// Nodes returns the sidecars of the cluster.
func (c *Client) Nodes(ctx context.Context) (Nodes, error) { return get[Nodes](ctx, c, "nodes") }

// RemoveNode removes a node from the cluster.
func (c *Client) RemoveNode(ctx context.Context, r RemoveRequest) error {
	return c.post(ctx, "node/remove", r, nil)
}

// GossipKey returns the path of the file that holds the current gossip encryption key. With r.New, the cluster's key is
// rotated first.
func (c *Client) GossipKey(ctx context.Context, r KeyRequest) (out KeyResponse, err error) {
	err = c.post(ctx, "node/key", r, &out)
	return out, err
}
