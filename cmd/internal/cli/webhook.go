package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/notify"
)

const webhookTestHelp = `Make this node's sidecar send a test message to the URL in notify.webhook_file,
and report whether the receiver accepted it. The request is not retried. The
test also fails if the URL belongs to a chat service that needs another
notify.webhook_format. Each node has its own URL file and network path, so run
this on every node that has a webhook.`

func (a *app) webhookCommand() *cobra.Command {
	c := &cobra.Command{
		Use:     "webhook",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Test the webhook for notifications",
		RunE:    func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(&cobra.Command{
		Use:   "test",
		Args:  cobra.NoArgs,
		Short: "Send a test message to this node's webhook",
		Long:  webhookTestHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			return callAndPrint(a, c, (*admin.Client).TestWebhook, func(sent admin.WebhookTest) string {
				return "the receiver accepted the test message from " + sent.Node + " (id " + sent.ID + ")"
			})
		},
	})
	return c
}

// webhookFlags are the flags of setup that configure the webhook of all nodes.
type webhookFlags struct {
	file   string
	format string
}

func (w *webhookFlags) register(c *cobra.Command) {
	c.Flags().StringVar(&w.file, "webhook-file", "",
		"`FILE` that contains the webhook URL for all nodes; none removes the webhook (default: unchanged)")
	c.Flags().StringVar(&w.format, "webhook-format", "",
		"with --webhook-file: "+strings.Join(config.WebhookFormats(), " | ")+" (default: detected from the URL, otherwise json)")
}

// isSet reports whether --webhook-file or --webhook-format was given.
func (w *webhookFlags) isSet() bool { return *w != webhookFlags{} }

// commandLineArgs returns the webhook flags as command-line arguments, for a command that a message suggests.
func (w *webhookFlags) commandLineArgs() []string {
	words := []string{"--webhook-file", w.file}
	if w.format != "" {
		words = append(words, "--webhook-format", w.format)
	}
	return words
}

// read validates --webhook-file and --webhook-format, reads the URL from the file, and returns the webhook. It returns
// nil if neither flag is given. Its errors never contain the URL, which is a secret.
func (w *webhookFlags) read() (*bundle.Webhook, error) {
	switch {
	case !w.isSet():
		return nil, nil
	case w.format != "" && !slices.Contains(config.WebhookFormats(), w.format):
		return nil, errors.New("--webhook-format must be one of " + strings.Join(config.WebhookFormats(), ", "))
	case w.format != "" && (w.file == "" || w.file == bundle.NoWebhook):
		return nil, errors.New("--webhook-format requires --webhook-file with the file that contains the URL")
	case w.file == bundle.NoWebhook:
		return &bundle.Webhook{Format: bundle.NoWebhook}, nil
	case strings.Contains(w.file, "://"):
		return nil, errors.New("--webhook-file takes a file, not the URL, because other users can see command lines. Fix: store the URL in a file, and pass its path")
	}

	address, err := notify.ReadURL(w.file)
	if err != nil {
		return nil, fmt.Errorf("--webhook-file: %w", err)
	}
	format := cmp.Or(w.format, notify.DetectFormat(address))

	// A custom Power Automate flow takes JSON, but its URL looks like that of a Teams webhook.
	customFlow := format == config.WebhookJSON && notify.DetectFormat(address) == config.WebhookTeams
	if err := notify.CheckFormat(address, format); err != nil && !customFlow {
		return nil, fmt.Errorf("--webhook-format: %w. Fix: omit --webhook-format", err)
	}
	return &bundle.Webhook{Format: format, URL: address.Reveal()}, nil
}
