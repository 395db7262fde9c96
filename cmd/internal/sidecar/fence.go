package sidecar

import (
	"context"
	"slices"
	"strings"
	"time"

	"resilver/cmd/internal/standby"
	"resilver/config"
	"resilver/healing/topology/fence"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// buildFence builds this node's two parts in the primary lease, which a quorum must keep renewing for the primary to
// stay writable. The holder renews the lease while this node is the primary, and fences mysqld if it cannot. The voter
// answers the primary's renewals. buildFence also saves the settings for the separate fence process, which takes over
// if the sidecar fails.
func (s *Sidecar) buildFence() error {
	files := fence.FileStore{Dir: s.cfg.StateDir, StandbyConfig: standby.ConfigOf(s.cfg)}
	if err := files.UpdateStandbyConfig(); err != nil {
		s.opts.Logger.Warn("the fence process keeps its previous settings", "error", err)
	}
	store := fence.NewBoundedStore(files)
	s.onStop("writes of the primary lease", func() error { store.Wait(); return nil })

	s.skippedAcks = &fence.SkippedAcks{Store: files, ReadCounters: s.server.CommitCounters}
	s.leaseHolder = fence.NewLeaseHolder(fence.Options{
		Node:        standby.Target{Server: s.server, Client: s.peerPort.Client(), LastObservation: s.latest.Observation, Cluster: s.gossip},
		Store:       store,
		DrainMark:   store,
		SkippedAcks: s.skippedAcks,
		Clock:       retry.SinceBoot,
		OnFenced:    s.latest.TriggerProbe,
		Logger:      s.opts.Logger,
	})
	s.leaseVoter = fence.NewLeaseVoter(s.raft.Primary)
	return nil
}

// runLeaseVoter runs the component that votes on renewals of the primary lease, until ctx is cancelled. Whenever the
// primary has stopped renewing its lease, that component probes the primary's mysqld with s.primaryProbe.
func (s *Sidecar) runLeaseVoter(ctx context.Context) error {
	return s.leaseVoter.Run(ctx, s.cfg.Node.Name, s.primaryProbe.Probe)
}

// certificateExpiryMargin is how long before certificates expire the primary gives up its lease, which turns automatic
// failover off. After the expiry no quorum could record that change or renew the lease, so certificates that nobody
// replaced would cause a healthy primary to be fenced.
const certificateExpiryMargin = 20 * time.Minute

// nodesWithExpiringCertificates returns the comma-separated names of the nodes whose certificates are about to expire.
// It returns "" if this node can still reach a quorum after they have expired. That is so if those nodes are fewer than
// half of the members, and this node is not among them.
func (s *Sidecar) nodesWithExpiringCertificates(ctx context.Context) string {
	members := s.raft.State().Members
	expiring := s.peerPort.ExpiringBefore(ctx, members, time.Now().Add(certificateExpiryMargin))
	keepsQuorum := 2*len(expiring) < len(members) && !slices.Contains(expiring, s.cfg.Node.Name)
	if keepsQuorum {
		return ""
	}
	return strings.Join(expiring, ", ")
}

// limitingCertificateKind returns which certificate must be replaced to postpone the expiry: the CA's or the node's.
func limitingCertificateKind(expiry state.CertificateExpiry) admin.CertificateKind {
	if expiry.LimitedByCA() {
		return admin.CACertificate
	}
	return admin.NodeCertificate
}

// autoFailoverDelay returns the delay before an automatic failover, or 0 if there will be none. If automatic failover
// is configured but cannot take place, the second result says why.
func (s *Sidecar) autoFailoverDelay(ctx context.Context) (after time.Duration, inactive state.Condition) {
	policy := s.currentConfig().Policy
	switch {
	case policy.Failover != config.FailoverAuto:
		return 0, state.Condition{}
	case policy.Mode == config.ModeObserve:
		return 0, state.Condition{
			ID:         state.FailoverInactive,
			Object:     "policy.mode is observe",
			CustomHint: "run `resilver config set policy.mode=heal` on any node",
		}
	}

	if nodes := s.expiringCertsCache.get(ctx, s.nodesWithExpiringCertificates); nodes != "" {
		return 0, state.Condition{
			ID:         state.FailoverInactive,
			Object:     "the certificates of " + nodes + " have expired or are about to expire",
			CustomHint: s.certificateRenewal().Fix(limitingCertificateKind(s.peerPort.Expiry()), nodes),
		}
	}
	return policy.FailoverAfter, state.Condition{}
}
