package install

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config"
)

var (
	slackWebhook   = bundle.Webhook{Format: config.WebhookSlack, URL: "https://127.0.0.1/first"}
	jsonWebhook    = bundle.Webhook{Format: config.WebhookJSON, URL: "https://127.0.0.1/second"}
	removedWebhook = bundle.Webhook{Format: bundle.NoWebhook}
)

// webhookHost installs the files of one node's bundles in a temporary root.
type webhookHost struct {
	*fakeHost
	cluster *bundle.Cluster
	node    string
}

func newWebhookHost(t *testing.T, node string) webhookHost {
	t.Helper()
	cluster, err := bundle.Create(t.Context(), filepath.Join(t.TempDir(), "a.ca"), "a",
		bundle.Node{Name: "db1", Address: "192.0.2.201"}, bundle.Node{Name: "arb", Address: "192.0.2.203", Arbiter: true})
	if err != nil {
		t.Fatal(err)
	}
	return webhookHost{newFakeHost(t), cluster, node}
}

func (h webhookHost) plannerWith(webhook bundle.Webhook) *planner {
	h.t.Helper()
	if webhook != (bundle.Webhook{}) {
		h.cluster.SetWebhook(webhook)
	}
	b, err := h.cluster.Bundle(h.t.Context(), h.node)
	if err != nil {
		h.t.Fatal(err)
	}

	server := &Server{Process: Process{Socket: "/run/mysqld/mysqld.sock", Unit: "mysql.service"}}
	p := &planner{Options: Options{Machine: h.machine(), Bundle: &b, Server: server}}
	h.t.Cleanup(func() {
		for _, f := range p.memoryFiles {
			_ = f.Close()
		}
	})
	return p
}

// apply installs a bundle with this webhook, and returns the resulting notify section and the plan.
func (h webhookHost) apply(webhook bundle.Webhook) (config.Notify, *planner) {
	h.t.Helper()
	p := h.plannerWith(webhook)
	for _, do := range []step{p.configure, p.planConfigFiles, func(ctx context.Context) error { return p.Apply(ctx, func(string) {}) }} {
		if err := do(h.t.Context()); err != nil {
			h.t.Fatal(err)
		}
	}

	section, err := configuredWebhook(h.read(bundle.ConfigFile))
	if err != nil || section.WebhookFormat != p.Config.Notify.WebhookFormat {
		h.t.Fatalf("the sidecar would read %+v instead of %+v: %v", p.Config.Notify, section, err)
	}
	return section, p
}

func (h webhookHost) read(name string) string {
	text, _ := os.ReadFile(h.root + bundle.ConfigDir + name)
	return string(text)
}

func TestInstallAdoptsWebhook(t *testing.T) {
	for _, node := range []string{"db1", "arb"} {
		h := newWebhookHost(t, node)
		for _, webhook := range []bundle.Webhook{slackWebhook, jsonWebhook, removedWebhook, slackWebhook, removedWebhook} {
			want := config.Notify{WebhookFile: clusterWebhookPath, WebhookFormat: webhook.Format}
			if webhook == removedWebhook {
				want = config.Default().Notify
			}
			got, p := h.apply(webhook)
			if address := strings.TrimSpace(h.read(bundle.WebhookFile)); got != want || address != webhook.URL || !p.restartSidecar {
				t.Errorf("%s with %+v: %+v, URL %q, restart of the sidecar: %t", node, webhook, got, address, p.restartSidecar)
			}
			if info, err := os.Stat(h.root + clusterWebhookPath); err == nil && info.Mode().Perm() != 0o600 {
				t.Errorf("the URL's file has mode %v", info.Mode())
			}
			if _, again := h.apply(webhook); again.restartSidecar {
				t.Errorf("%s with %+v: a repeated installation restarts the sidecar: %v", node, webhook, again.Changes)
			}
		}
	}
}

func TestInstallKeepsOperatorsWebhook(t *testing.T) {
	const ownURL = "https://127.0.0.1/own\n"
	for _, keys := range []string{
		"notify.webhook_file: /etc/resilver/webhook.url # ours\n",
		"notify:\n  webhook_file: /etc/resilver/webhook.url\n  webhook_format: teams\n",
	} {
		h := newWebhookHost(t, "db1")
		h.apply(bundle.Webhook{})
		edited := h.read(bundle.ConfigFile) + keys
		h.write(bundle.ConfigDir+bundle.ConfigFile, edited)
		h.write(bundle.ConfigDir+"webhook.url", ownURL)

		for _, webhook := range []bundle.Webhook{{}, removedWebhook} {
			if h.apply(webhook); h.read(bundle.ConfigFile) != edited {
				t.Errorf("%+v changed the configuration:\n%s", webhook, h.read(bundle.ConfigFile))
			}
		}

		got, p := h.apply(slackWebhook)
		if got != (config.Notify{WebhookFile: clusterWebhookPath, WebhookFormat: config.WebhookSlack}) || !strings.Contains(strings.Join(p.Notes, "\n"), "replaces this node's own") {
			t.Errorf("%+v, notes %q", got, p.Notes)
		}
		if h.read("webhook.url") != ownURL {
			t.Error("the operator's file was changed")
		}
	}
}

func TestWebhookNeedsACurrentPackage(t *testing.T) {
	for help, refused := range map[string]bool{"--virtual-ip": true, "--virtual-ip --webhook-format": false} {
		p := newWebhookHost(t, "db1").plannerWith(slackWebhook)
		p.packaged, p.binaryPath = true, defaultBinaryPath
		p.Run = func(context.Context, ...string) (string, error) { return help, nil }
		if err := p.configure(t.Context()); refused != (err != nil) || refused && !strings.Contains(err.Error(), "upgrade the resilver package on db1") {
			t.Errorf("%s: %v", help, err)
		}
	}
}
