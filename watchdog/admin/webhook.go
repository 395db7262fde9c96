package admin

import "context"

// WebhookTest describes a test message that the webhook's endpoint has accepted.
type WebhookTest struct {
	ID   string `json:"id"`
	Node string `json:"node"` // the sender
}

// TestWebhook makes the node's sidecar send a test message to its webhook, and returns once the webhook's endpoint has
// accepted the message.
func (c *Client) TestWebhook(ctx context.Context) (out WebhookTest, err error) {
	err = c.post(ctx, "webhook/test", struct{}{}, &out)
	return out, err
}
