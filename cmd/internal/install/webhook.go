package install

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/config/quote"
	"resilver/watchdog/notify"
)

// This file applies the webhook that `resilver setup` has configured for all nodes.

const (
	webhookFileKey   = "notify.webhook_file"
	webhookFormatKey = "notify.webhook_format"
	// clusterWebhookPath is the value of webhookFileKey for setup's webhook. Any other value is an operator's.
	clusterWebhookPath = bundle.ConfigDir + bundle.WebhookFile
)

// configuredWebhook reads the notify section from the text of a configuration.
func configuredWebhook(text string) (config.Notify, error) {
	current := config.Default().Notify
	err := errors.Join(getKey(text, webhookFileKey, &current.WebhookFile), getKey(text, webhookFormatKey, &current.WebhookFormat))
	return current, err
}

// adoptWebhook sets or removes the webhook keys in the configuration, to match p.Bundle, the node's installation file.
// It does nothing if that file says nothing about a webhook. It writes the configuration key notify.webhook_format only
// if the value changes, because older releases reject that key.
func (p *planner) adoptWebhook(ctx context.Context) error {
	if p.Bundle.Webhook == "" {
		return nil
	}
	current, err := configuredWebhook(p.configText)
	if err != nil {
		return err
	}
	if !p.Bundle.HasWebhook() {
		return p.planWebhookRemoval(current)
	}

	if err := p.refuseOlderPackage(ctx, "--webhook-format", "webhook"); err != nil {
		return err
	}
	if current.WebhookFile != clusterWebhookPath {
		if current.WebhookFile != "" { // the note omits the value, which may be the URL by mistake
			p.Notes = append(p.Notes, "the cluster's webhook replaces this node's own "+webhookFileKey+"; the former file is kept, but no longer used")
		}
		if err := p.setConfigKey(webhookFileKey, quote.YAML(clusterWebhookPath)); err != nil {
			return err
		}
	}
	if current.WebhookFormat == p.Bundle.Webhook {
		return nil
	}
	return p.setConfigKey(webhookFormatKey, quote.YAML(p.Bundle.Webhook))
}

// planWebhookRemoval plans to delete the URL file of the webhook that `resilver setup` configured, and clears the
// configuration keys that refer to it. A webhook that the operator has configured with another file is kept.
func (p *planner) planWebhookRemoval(current config.Notify) error {
	if p.exists(clusterWebhookPath) {
		p.addChange("delete "+clusterWebhookPath, func(context.Context) error { return os.Remove(p.Root + clusterWebhookPath) })
	}
	if current.WebhookFile != clusterWebhookPath {
		return nil
	}

	p.Notes = append(p.Notes, "the bundle removes the cluster's webhook: this node no longer sends notifications")
	if current.WebhookFormat != config.WebhookJSON { // it must not apply to a URL that an operator sets later
		if err := p.setConfigKey(webhookFormatKey, config.WebhookJSON); err != nil {
			return err
		}
	}
	return p.setConfigKey(webhookFileKey, `""`)
}

// refuseOlderPackage returns an error if the resilver binary that a package has installed lacks the setup flag that came
// with a feature of the bundle. With configuration keys that it does not know, its sidecar would not start again.
func (p *planner) refuseOlderPackage(ctx context.Context, flag, feature string) error {
	if !p.packaged || p.binaryPath == p.Binary {
		return nil
	}

	help, err := p.Run(ctx, p.binaryPath, "setup", "--help")
	if err != nil {
		return fmt.Errorf("check whether %s supports the bundle's %s: %w", p.binaryPath, feature, err)
	}
	if !strings.Contains(help, flag) {
		return fmt.Errorf("%s is an older release that does not support the bundle's %s. Fix: upgrade the resilver package on %s first", p.binaryPath, feature, p.Bundle.Node)
	}
	return nil
}

// RecoverWebhook reads the cluster-wide webhook from the files of an installed node, and stores it in *cluster.
// installed holds the contents of those files, by name. Only a webhook from `resilver setup` counts. One that the
// operator has configured for that node alone is ignored.
func RecoverWebhook(cluster *bundle.Cluster, installed map[string]string) error {
	current, err := configuredWebhook(installed[bundle.ConfigFile])
	if err != nil || current.WebhookFile != clusterWebhookPath {
		return err
	}

	address, err := notify.ParseURL(clusterWebhookPath, []byte(installed[bundle.WebhookFile]))
	if err != nil {
		return fmt.Errorf("%w. Fix: store the URL in it, or remove %s from %s", err, webhookFileKey, bundle.ConfigFile)
	}
	cluster.SetWebhook(bundle.Webhook{Format: current.WebhookFormat, URL: address.Reveal()})
	return nil
}
