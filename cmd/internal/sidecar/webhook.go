package sidecar

import (
	"context"
	"net/http"
	"sync"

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

// fetchPeerLedgers asks the other nodes which webhook messages they have sent. It omits nodes that are unreachable.
func (s *member) fetchPeerLedgers(ctx context.Context) (ledgers []model.NotificationLedger) {
	var mu sync.Mutex
	var requests sync.WaitGroup

	for name := range s.directory.PeerAddresses() {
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

	return s.webhookChecker().Test(ctx, by)
}

// webhookFindings checks the webhook for `resilver doctor`, if there is one.
func (s *member) webhookFindings() doctor.Findings {
	if s.notifier == nil {
		return nil
	}
	return s.webhookChecker().Findings()
}

func (s *member) webhookChecker() notify.Checker {
	return notify.Checker{Node: s.cfg.Node.Name, Webhook: s.webhook, Notifier: s.notifier, InContainer: s.opts.Secret != nil}
}
