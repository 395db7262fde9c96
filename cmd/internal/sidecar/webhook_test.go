package sidecar

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"resilver/config"
	"resilver/watchdog/sys/statedir"
)

// TestWrongWebhookFormatIsReported uses a receiver that accepts everything, at a path like Mattermost's.
func TestWrongWebhookFormatIsReported(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }))
	defer receiver.Close()
	file := filepath.Join(t.TempDir(), "webhook.url")
	if err := os.WriteFile(file, []byte(receiver.URL+"/hooks/"+strings.Repeat("x", 26)), 0o600); err != nil {
		t.Fatal(err)
	}

	const fix = "set notify.webhook_format to mattermost on db1"
	for format, isWrong := range map[string]bool{config.WebhookMattermost: false, config.WebhookJSON: false, config.WebhookDiscord: true} {
		cfg := config.Default()
		cfg.Cluster.Name, cfg.Node.Name, cfg.StateDir = "orders", "db1", t.TempDir()
		cfg.Notify = config.Notify{WebhookFile: file, WebhookFormat: format}
		s := &member{cfg: cfg, opts: Options{Logger: slog.New(slog.DiscardHandler)}}
		s.files = &statedir.Dir{Path: cfg.StateDir, Logger: s.opts.Logger}
		s.nodeMetrics = newMemberMetrics(prometheus.NewRegistry(), cfg.Cluster.Name, "test")
		if err := s.buildNotifier(); err != nil {
			t.Fatal(err)
		}

		if _, err := s.TestWebhook(t.Context(), "root"); isWrong != (err != nil) || isWrong && !strings.Contains(err.Error(), fix) {
			t.Errorf("webhook test with %s: %v", format, err)
		}
		if found := fmt.Sprint(s.webhookFindings()); isWrong != strings.Contains(found, fix) {
			t.Errorf("doctor with %s: %s", format, found)
		}
	}
}
