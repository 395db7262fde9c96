package peer

import (
	"context"

	"resilver/watchdog/model"
)

const notificationsPath = "/v1/notifications"

// Notifications asks the named node which webhook messages it has delivered or is sending.
func (c *Client) Notifications(ctx context.Context, node string) (model.NotificationLedger, error) {
	return rpc[model.NotificationLedger]{path: notificationsPath, purpose: "for its notifications"}.call(ctx, c, node, nil)
}
