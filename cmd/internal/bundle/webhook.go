package bundle

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.yaml.in/yaml/v4"
)

const (
	// WebhookFile holds the URL on a node. The name differs from the one that the manual suggests, so that install
	// can tell this webhook from an operator's, and never overwrites or deletes the operator's file.
	WebhookFile = "cluster-webhook.url"

	// NoWebhook, in place of a format, removes the webhook that setup has configured.
	NoWebhook = "none"

	// savedWebhookFile holds the [Webhook] in the CA directory. It is not part of nodesFile, because the URL is a
	// secret, and because an older setup would drop it when it rewrites that file.
	savedWebhookFile = "webhook.yaml"
)

// Webhook is the webhook of all nodes. The zero value means that setup was never given one.
type Webhook struct {
	Format string `yaml:"format"` // a value of notify.webhook_format, or NoWebhook
	URL    string `yaml:"url,omitempty"`
}

// HasWebhook reports whether the bundle contains a webhook URL.
func (b Bundle) HasWebhook() bool { return b.Webhook != "" && b.Webhook != NoWebhook }

// SetWebhook puts the webhook into the bundles created from now on. [Cluster.Commit] saves it.
func (c *Cluster) SetWebhook(w Webhook) { c.newWebhook = &w }

// saveWebhook writes the webhook from [Cluster.SetWebhook], if any, to the cluster's directory.
func (c *Cluster) saveWebhook() error {
	if c.newWebhook == nil {
		return nil
	}
	text, err := yaml.Marshal(c.newWebhook)
	if err != nil {
		return fmt.Errorf("save the webhook: %w", err)
	}
	return c.writeSecret(savedWebhookFile, string(text))
}

// loadWebhook returns the webhook from [Cluster.SetWebhook], or else the saved one, or else the zero value.
func (c *Cluster) loadWebhook() (Webhook, error) {
	if c.newWebhook != nil {
		return *c.newWebhook, nil
	}

	var w Webhook
	path := filepath.Join(c.Dir, savedWebhookFile)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return w, nil
	case err != nil:
		return w, fmt.Errorf("read the cluster's webhook: %w", err)
	}

	// The parser's error is omitted, because it may quote the URL.
	parseErr := yaml.Unmarshal(text, &w)
	lacksURL := w.Format != NoWebhook && w.URL == ""
	if parseErr != nil || w.Format == "" || lacksURL {
		return w, fmt.Errorf("%s is damaged. Fix: run `resilver setup --renew` with `--webhook-file FILE` or `--webhook-file none`", path)
	}
	return w, nil
}

// addWebhook adds the cluster's notification webhook, if any, to the bundle b. Arbiters get the webhook too: its URL
// gives no access to data, and an arbiter may be the only node that is left to report an outage.
func (c *Cluster) addWebhook(b *Bundle) error {
	w, err := c.loadWebhook()
	if err != nil {
		return err
	}

	b.Webhook = w.Format
	if b.HasWebhook() {
		b.Format = max(b.Format, formatWebhook)
		b.Files[WebhookFile] = w.URL + "\n"
	}
	return nil
}
