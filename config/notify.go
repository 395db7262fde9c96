package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Notify is where this node sends notifications.
type Notify struct {
	WebhookFile   string `yaml:"webhook_file"`   // holds the URL, which is a secret; empty: no webhook
	WebhookFormat string `yaml:"webhook_format"` // one of WebhookFormats
}

// The values of notify.webhook_format.
const (
	WebhookJSON       = "json"
	WebhookSlack      = "slack"
	WebhookMattermost = "mattermost"
	WebhookTeams      = "teams"
	WebhookGoogleChat = "google-chat"
	WebhookDiscord    = "discord"
)

// WebhookFormats returns the valid values of the configuration key notify.webhook_format, the default first.
func WebhookFormats() []string {
	return []string{WebhookJSON, WebhookSlack, WebhookMattermost, WebhookTeams, WebhookGoogleChat, WebhookDiscord}
}

func (c *Config) checkNotify(k *checker) {
	// The message omits the value, which may be the URL itself.
	if file := c.Notify.WebhookFile; file != "" && !filepath.IsAbs(file) {
		k.report("notify.webhook_file", "the value is not an absolute path", "store the URL in a file such as /etc/resilver/webhook.url, and set this key to that path")
	}
	if !slices.Contains(WebhookFormats(), c.Notify.WebhookFormat) {
		k.report("notify.webhook_format", "the value is not a known format", "use one of "+strings.Join(WebhookFormats(), ", "))
	}
}

// checkWebhookFileExists reports a problem if the file with the webhook's URL is configured but missing. This is only a
// warning, because a broken webhook must not keep the sidecar down.
func (c *Config) checkWebhookFileExists(k *checker) {
	file := c.Notify.WebhookFile
	if _, err := os.Stat(file); file != "" && errors.Is(err, fs.ErrNotExist) {
		k.report("notify.webhook_file", file+" does not exist", "create it with mode 0600, and store the webhook URL in it")
	}
}
