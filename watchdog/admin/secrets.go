package admin

import "context"

// Secrets are those that the nodes of a cluster of containers have, by fingerprints.
type Secrets struct {
	Nodes    []NodeSecrets `json:"nodes" tell:"always"` // the one that answers first
	Findings []Finding     `json:"findings" tell:"always"`
}

// NodeSecrets are those of one node.
type NodeSecrets struct {
	Name      string `json:"name"`
	Arbiter   bool   `json:"arbiter,omitempty"`
	Reachable bool   `json:"there"`              // its sidecar has shown a certificate just now
	Active    string `json:"uses" tell:"always"` // null: it is away, or uses one that is not valid here
	// Valid are those that it is known to accept, the oldest first.
	Valid []string `json:"valid" tell:"always"`
	// Pending is what is still made of an ended one there.
	Pending []string `json:"pending" tell:"always"`
}

// RevokeSecretsRequest ends all secrets but the newest.
type RevokeSecretsRequest struct {
	Force bool `json:"force"` // whoever is shut out by it
}

// Secrets asks all nodes which secrets they have.
func (c *Client) Secrets(ctx context.Context) (Secrets, error) {
	return get[Secrets](ctx, c, "secret")
}

// RevokeOldSecrets returns once the old secrets are ended at the node that is asked; the others follow.
func (c *Client) RevokeOldSecrets(ctx context.Context, r RevokeSecretsRequest) (out Secrets, err error) {
	err = c.post(ctx, "secret/end", r, &out)
	return out, err
}
