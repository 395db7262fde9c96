package cli

import (
	"github.com/spf13/cobra"

	"resilver/watchdog/admin"
)

const webhookTestHelp = `Make this node's sidecar send a test message to the URL in notify.webhook_file,
and report whether the receiver accepted it. The request is not retried. Each
node has its own URL file and network path, so run this on every node that has
a webhook.`

func (a *app) webhookCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "webhook", GroupID: "setup", Args: cobra.NoArgs,
		Short: "Test the webhook for notifications",
		RunE:  func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(&cobra.Command{
		Use: "test", Args: cobra.NoArgs,
		Short: "Send a test message to this node's webhook",
		Long:  webhookTestHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			return told(a, c, (*admin.Client).TestWebhook, func(sent admin.WebhookTest) string {
				return "the receiver accepted the test message from " + sent.Node + " (id " + sent.ID + ")"
			})
		},
	})
	return c
}
