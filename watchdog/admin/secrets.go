package admin

import "context"

// Secrets lists the cluster secrets that each container has, by fingerprint.
type Secrets struct {
	Nodes    []NodeSecrets `json:"nodes" api:"always"` // the responding node is first
	Findings []Finding     `json:"findings" api:"always"`
}

// NodeSecrets lists the cluster secrets of one node.
type NodeSecrets struct {
	Name      string `json:"name"`
	Arbiter   bool   `json:"arbiter,omitempty"`
	Reachable bool   `json:"there"` // its sidecar has just presented a certificate
	// Active is the secret that it uses; empty if it is unreachable, or uses one that this node does not accept.
	Active string `json:"uses" api:"always"`
	// Valid are the secrets that it is known to accept, oldest first.
	Valid []string `json:"valid" api:"always"`
	// Pending lists the credentials on that node that are still derived from a revoked secret.
	Pending []string `json:"pending" api:"always"`
}

// RevokeSecretsRequest revokes all cluster secrets but the newest.
type RevokeSecretsRequest struct {
	Force bool `json:"force"` // even if that locks out a node
}

// Secrets returns the fingerprints of the cluster secrets that each node has. A cluster secret is a shared secret from
// which sidecars in containers derive their credentials.
func (c *Client) Secrets(ctx context.Context) (Secrets, error) {
	return get[Secrets](ctx, c, "secret")
}

// RevokeOldSecrets revokes all cluster secrets but the newest. It returns once this node has revoked them. The other
// nodes do so soon afterwards.
func (c *Client) RevokeOldSecrets(ctx context.Context, r RevokeSecretsRequest) (out Secrets, err error) {
	err = c.post(ctx, "secret/end", r, &out)
	return out, err
}
