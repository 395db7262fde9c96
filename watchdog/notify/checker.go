package notify

import (
	"context"
	"fmt"
	"os"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/state"
)

// Checker tells an operator whether a node's webhook works, and how to fix it.
type Checker struct {
	Node     string
	Webhook  *Webhook
	Notifier *Notifier
	// InContainer means that the URL file is a mounted secret. Those are world-readable.
	InContainer bool
}

// Test sends a test message.
func (c Checker) Test(ctx context.Context, by string) (admin.WebhookTest, error) {
	id, err := c.Notifier.SendTest(ctx, by)
	if mismatch := c.Webhook.FormatMismatch(); mismatch != nil { // the response does not show this reliably
		return admin.WebhookTest{}, fmt.Errorf("%s uses the wrong webhook format: %w. Fix: %s", c.Node, mismatch, c.webhookFormatFix(mismatch))
	}
	if err != nil {
		return admin.WebhookTest{}, fmt.Errorf("%s could not deliver the test message: %w; %s", c.Node, err, c.webhookFix())
	}
	return admin.WebhookTest{ID: id, Node: c.Node}, nil
}

// webhookFix returns the advice for an operator after a failed webhook request.
func (c Checker) webhookFix() string {
	return "check the URL in " + c.Webhook.file + " and the receiver, then run `resilver webhook test` on " + c.Node
}

func (c Checker) webhookFormatFix(mismatch *FormatError) string {
	return "set notify.webhook_format to " + mismatch.Want + " on " + c.Node + " and reload the sidecar"
}

// Findings checks the webhook for `resilver doctor`, without sending a message. It reports problems as warnings,
// never as failures, because a failed doctor check can keep the node from starting to heal.
func (c Checker) Findings() (found doctor.Findings) {
	const id = "webhook"
	file := c.Webhook.file
	if err := c.Webhook.CheckFile(); err != nil {
		found.Warn(id, "the webhook cannot be used: "+err.Error(),
			"store the URL in "+file+"; under systemd, the sidecar cannot read files in /home, /root or /tmp")
		return found
	}

	if mismatch := c.Webhook.FormatMismatch(); mismatch != nil {
		found.Warn(id, "notify.webhook_format is wrong: "+mismatch.Error(), c.webhookFormatFix(mismatch))
	}

	if info, err := os.Stat(file); err == nil && info.Mode().Perm()&0o077 != 0 && !c.InContainer {
		found.Warn(id, "other users can access the webhook URL in "+file, "run `chmod 600 "+quote.Shell(file)+"` on "+c.Node)
	}
	if last := c.Notifier.LastFailure(); last.Err != nil {
		found.Warn(id, fmt.Sprintf("the last webhook request failed at %s: %v", state.StampOf(last.At), last.Err), c.webhookFix())
	}
	if len(found) == 0 {
		found.Pass(id, "%s contains a webhook URL", file)
	}
	return found
}
