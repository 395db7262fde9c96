package admin

import (
	"context"

	"resilver/watchdog/model"
)

// Config lists each node's values of the keys that can be set cluster-wide.
type Config struct {
	Node  string       `json:"node"` // the responding node
	Nodes []NodeConfig `json:"nodes" api:"always"`
}

// NodeConfig holds the settings that are in effect on one node.
type NodeConfig struct {
	Name string `json:"name"`
	// Unknown says why the node's settings are not known. It is empty if Settings is complete.
	Unknown string `json:"unknown" api:"always"`
	model.Settings
}

// ConfigRequest sets keys for all nodes. A nil value unsets its key.
type ConfigRequest struct {
	Set map[string]*string `json:"set"`
}

// Config returns each node's values of the configuration keys that can be set cluster-wide.
func (c *Client) Config(ctx context.Context) (Config, error) { return get[Config](ctx, c, "config") }

// Configure sets configuration keys for all nodes, and returns the resulting configuration.
func (c *Client) Configure(ctx context.Context, r ConfigRequest) (out Config, err error) {
	err = c.post(ctx, "config", r, &out)
	return out, err
}
