package peer

import (
	"context"

	"resilver/watchdog/model"
)

// The requests of `resilver restart`.
const (
	restartPath      = "/v1/restart"
	restartCheckPath = "/v1/restart/check"
	positionPath     = "/v1/position"
)

// Restarter returns the named node's sidecar, for restarts of its mysqld.
func (c *Client) Restarter(node string) model.Restarter { return remotePeer{c, node} }

// hasGuards keeps an empty response from counting as checks that passed.
func hasGuards(check model.RestartCheck) bool { return len(check.Guards) > 0 }

func (p remotePeer) CheckRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	return rpc[model.RestartCheck]{restartCheckPath, "whether mysqld can be restarted", hasGuards}.call(ctx, p.client, p.node, req)
}

func (p remotePeer) BeginRestart(ctx context.Context, req model.RestartRequest) (model.RestartCheck, error) {
	return rpc[model.RestartCheck]{restartPath, "to restart mysqld", hasGuards}.call(ctx, p.client, p.node, req)
}

func (p remotePeer) RestartStatus(ctx context.Context) (model.RestartStatus, error) {
	return rpc[model.RestartStatus]{path: restartPath, purpose: "for the status of its restart"}.call(ctx, p.client, p.node, nil)
}

func (p remotePeer) Position(ctx context.Context) (string, error) {
	return rpc[string]{path: positionPath, purpose: "for its GTID position"}.call(ctx, p.client, p.node, nil)
}
