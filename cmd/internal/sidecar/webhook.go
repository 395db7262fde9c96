package sidecar

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/notify"
	"resilver/watchdog/state"
)

// buildNotifier builds the webhook client, and the notifier that sends messages about the cluster through it. It does
// nothing if no webhook is configured.
func (s *member) buildNotifier() (err error) {
	if s.cfg.Notify.WebhookFile == "" {
		return nil
	}

	s.webhook = notify.NewWebhook(s.cfg.Notify, http.ProxyFromEnvironment)
	s.notifier, err = notify.New(notify.Options{
		Cluster: s.cfg.Cluster.Name,
		Node:    s.cfg.Node.Name,
		Files:   s.files,
		Logger:  s.opts.Logger,
		Observe: s.notifierSnapshot,
		Peers:   s.fetchPeerLedgers,
		Send:    s.webhook.Send,
		Count:   s.nodeMetrics.countWebhook,
	})
	return err
}

func (s *member) runNotifier(ctx context.Context) error {
	if s.notifier == nil {
		return nil
	}
	if err := s.webhook.CheckFile(); err != nil {
		s.opts.Logger.Warn("the webhook cannot be used until notify.webhook_file is fixed", "error", err)
	}
	if mismatch := s.webhook.FormatMismatch(); mismatch != nil {
		s.opts.Logger.Warn("notify.webhook_format does not match the webhook URL", "error", mismatch)
	}
	return s.notifier.Run(ctx)
}

// notifierSnapshot returns the state from which the notifier derives its messages. It uses only gossip and Raft, so
// that all nodes come to the same conclusions.
func (s *member) notifierSnapshot() notify.Snapshot {
	view := s.gossip.View()
	raft := s.raft.State()
	writes := state.WritesOf(view, raft.ClusterRecord(view.Self), s.maxReportAge())
	return notify.Snapshot{
		Status:          s.clusterStatus(view, raft, writes),
		Raft:            raft,
		PrimarySemiSync: view.Nodes[writes.Node].SemiSync,
	}
}

// notificationLedger tells a peer which webhook messages this node has sent.
func (s *member) notificationLedger() model.NotificationLedger {
	if s.notifier == nil {
		return model.NotificationLedger{}
	}
	return s.notifier.Ledger()
}

// fetchPeerLedgers asks the other nodes which webhook messages they have sent. It omits nodes that are unreachable or
// run an older release.
func (s *member) fetchPeerLedgers(ctx context.Context) (ledgers []model.NotificationLedger) {
	var mu sync.Mutex
	var requests sync.WaitGroup

	for name := range s.peerAddresses() {
		if name == s.cfg.Node.Name {
			continue
		}
		requests.Go(func() {
			ledger, err := s.peerPort.Client().Notifications(ctx, name)
			if err != nil {
				s.opts.Logger.Debug("cannot read which webhook messages a peer has sent", "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			ledgers = append(ledgers, ledger)
		})
	}
	requests.Wait()
	return ledgers
}

// TestWebhook sends a test message from this node.
func (s *member) TestWebhook(ctx context.Context, by string) (admin.WebhookTest, error) {
	node := s.cfg.Node.Name
	if s.notifier == nil {
		return admin.WebhookTest{}, admin.UsageErrorf("%s has no webhook: store the URL in a file, set notify.webhook_file to its path, and reload the sidecar (docs/notifications.md)", node)
	}

	id, err := s.notifier.SendTest(ctx, by)
	if mismatch := s.webhook.FormatMismatch(); mismatch != nil { // the response does not show this reliably
		return admin.WebhookTest{}, fmt.Errorf("%s uses the wrong webhook format: %w. Fix: %s", node, mismatch, s.webhookFormatFix(mismatch))
	}
	if err != nil {
		return admin.WebhookTest{}, fmt.Errorf("%s could not deliver the test message: %w; %s", node, err, s.webhookFix())
	}
	return admin.WebhookTest{ID: id, Node: node}, nil
}

// webhookFix returns the advice for an operator after a failed webhook request.
func (s *member) webhookFix() string {
	return "check the URL in " + s.cfg.Notify.WebhookFile + " and the receiver, then run `resilver webhook test` on " + s.cfg.Node.Name
}

func (s *member) webhookFormatFix(mismatch *notify.FormatError) string {
	return "set notify.webhook_format to " + mismatch.Want + " on " + s.cfg.Node.Name + " and reload the sidecar"
}

// webhookFindings checks the webhook for `resilver doctor`, without sending a message. It reports problems as warnings,
// never as failures, because a failed doctor check can keep the node from starting to heal.
func (s *member) webhookFindings() (found doctor.Findings) {
	if s.notifier == nil {
		return nil
	}

	const id = "webhook"
	file := s.cfg.Notify.WebhookFile
	if err := s.webhook.CheckFile(); err != nil {
		found.Warn(id, "the webhook cannot be used: "+err.Error(),
			"store the URL in "+file+"; under systemd, the sidecar cannot read files in /home, /root or /tmp")
		return found
	}

	if mismatch := s.webhook.FormatMismatch(); mismatch != nil {
		found.Warn(id, "notify.webhook_format is wrong: "+mismatch.Error(), s.webhookFormatFix(mismatch))
	}

	inContainer := s.opts.Secret != nil // where secrets are mounted world-readable
	if info, err := os.Stat(file); err == nil && info.Mode().Perm()&0o077 != 0 && !inContainer {
		found.Warn(id, "other users can access the webhook URL in "+file, "run `chmod 600 "+quote.Shell(file)+"` on "+s.cfg.Node.Name)
	}
	if last := s.notifier.LastFailure(); last.Err != nil {
		found.Warn(id, fmt.Sprintf("the last webhook request failed at %s: %v", state.StampOf(last.At), last.Err), s.webhookFix())
	}
	if len(found) == 0 {
		found.Pass(id, "%s contains a webhook URL", file)
	}
	return found
}
