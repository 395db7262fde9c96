package admin

import (
	"context"

	"resilver/watchdog/model"
)

// Config are the keys that can be set for all nodes, as each node has them.
type Config struct {
	Node  string       `json:"node"` // that answers
	Nodes []NodeConfig `json:"nodes" tell:"always"`
}

// NodeConfig is what holds at one node.
type NodeConfig struct {
	Name string `json:"name"`
	// Unknown is why nothing is known of it; empty: Settings has all.
	Unknown string `json:"unknown" tell:"always"`
	model.Settings
}

// ConfigRequest sets keys for all nodes; null takes one back.
type ConfigRequest struct {
	Set map[string]*string `json:"set"`
}

// Config returns the configuration of the cluster's nodes.
func (c *Client) Config(ctx context.Context) (Config, error) { return get[Config](ctx, c, "config") }

// Configure sets keys for all nodes, and returns what holds then.
func (c *Client) Configure(ctx context.Context, r ConfigRequest) (out Config, err error) {
	err = c.post(ctx, "config", r, &out)
	return out, err
}
