package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"resilver/watchdog/model"
)

// The questions of a switch.
const (
	switchoverPath       = "/v1/switch"
	switchoverStatusPath = "/v1/switch/standing"
	waitForPositionPath  = "/v1/switch/await"
	reconcilePath        = "/v1/switch/move"
	failoverStatusPath   = "/v1/switch/testimony"
	catchUpPath          = "/v1/switch/fetch"
	semiSyncPath         = "/v1/semi-sync"
	renewPath            = "/v1/renew"
)

// roleChangeArgs is what goes with all but the first.
type roleChangeArgs struct {
	Next     string        `json:"next,omitempty"`
	From     string        `json:"from,omitempty"`
	Epoch    uint64        `json:"epoch,omitempty"`
	Position string        `json:"position,omitempty"`
	Within   time.Duration `json:"within,omitempty"`
}

// remotePeer is a node's sidecar over its port.
type remotePeer struct {
	client *Client
	node   string
}

// Peer is the named node's sidecar, for a switch.
func (c *Client) Peer(node string) model.Peer { return remotePeer{c, node} }

func (p remotePeer) Switchover(ctx context.Context, o model.SwitchoverRequest) (model.SwitchoverResult, error) {
	return rpc[model.SwitchoverResult]{path: switchoverPath, purpose: "to perform the switchover"}.call(ctx, p.client, p.node, o)
}

func (p remotePeer) SwitchoverStatus(ctx context.Context, next string) (model.SwitchoverStatus, error) {
	return rpc[model.SwitchoverStatus]{path: switchoverStatusPath, purpose: "whether it is ready for a switchover"}.call(ctx, p.client, p.node, roleChangeArgs{Next: next})
}

func (p remotePeer) WaitForPosition(ctx context.Context, position string, within time.Duration) error {
	_, err := rpc[bool]{path: waitForPositionPath, purpose: "to catch up", isComplete: func(has bool) bool { return has }}.call(ctx, p.client, p.node, roleChangeArgs{Position: position, Within: within})
	return err
}

func (p remotePeer) Reconcile(ctx context.Context) (time.Duration, error) {
	return rpc[time.Duration]{path: reconcilePath, purpose: "to apply the change of primary"}.call(ctx, p.client, p.node, roleChangeArgs{})
}

func (p remotePeer) FailoverStatus(ctx context.Context) (model.FailoverStatus, error) {
	return rpc[model.FailoverStatus]{path: failoverStatusPath, purpose: "for its view of the primary"}.call(ctx, p.client, p.node, nil)
}

func (p remotePeer) CatchUpFrom(ctx context.Context, epoch uint64, from string) error {
	_, err := rpc[bool]{path: catchUpPath, purpose: "to fetch transactions from " + from}.call(ctx, p.client, p.node, roleChangeArgs{Epoch: epoch, From: from})
	return err
}

func (p remotePeer) SemiSyncStatus(ctx context.Context, req model.SemiSyncRequest) (model.SemiSyncStatus, error) {
	return rpc[model.SemiSyncStatus]{path: semiSyncPath, purpose: "for its semi-sync status"}.call(ctx, p.client, p.node, req)
}

// Renew asks a node for the primary's lease. It goes by the address, as not every asker has gossip:
// who agrees says his name.
func (c *Client) Renew(ctx context.Context, node, address string, r model.LeaseRenewal) error {
	body, err := json.Marshal(r)
	if err == nil {
		body, err = c.do(ctx, c.byAddr, http.MethodPost, address, renewPath, body)
	}
	if err == nil && string(body) != node {
		err = fmt.Errorf("a different node responds at %s", address)
	}
	return err
}
