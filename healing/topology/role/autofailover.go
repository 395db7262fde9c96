package role

import (
	"context"
	"slices"
	"strings"
	"time"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/ttlcache"
)

// Certificates tells when the sidecars' certificates expire; see peer.Port.
type Certificates interface {
	Expiry() state.CertificateExpiry
	ExpiringBefore(ctx context.Context, nodes []string, deadline time.Time) []string
}

// AutoFailover decides whether automatic failover is on. All exported fields are required.
type AutoFailover struct {
	Node         string
	Config       func() *config.Config
	Consensus    ConsensusReader
	Certificates Certificates
	Renewal      admin.Renewal

	expiring ttlcache.Cache[string] // see nodesWithExpiringCertificates
}

// Disabled reports, without blocking, whether policy.failover or policy.mode forbids this node to start a failover.
func (a *AutoFailover) Disabled() bool {
	policy := a.Config().Policy
	return policy.Failover != config.FailoverAuto || policy.Mode == config.ModeObserve
}

// Delay returns the delay before an automatic failover, or 0 if there will be none. If automatic failover
// is configured but cannot take place, the second result says why.
func (a *AutoFailover) Delay(ctx context.Context) (after time.Duration, inactive state.Condition) {
	policy := a.Config().Policy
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

	if nodes := a.expiring.Get(ctx, a.nodesWithExpiringCertificates); nodes != "" {
		return 0, state.Condition{
			ID:         state.FailoverInactive,
			Object:     "the certificates of " + nodes + " have expired or are about to expire",
			CustomHint: a.Renewal.Fix(limitingCertificateKind(a.Certificates.Expiry()), nodes),
		}
	}
	return policy.FailoverAfter, state.Condition{}
}

// certificateExpiryMargin is how long before certificates expire the primary gives up its lease, which turns automatic
// failover off. After the expiry no quorum could record that change or renew the lease, so certificates that nobody
// replaced would cause a healthy primary to be fenced.
const certificateExpiryMargin = 20 * time.Minute

// nodesWithExpiringCertificates returns the comma-separated names of the nodes whose certificates are about to expire.
// It returns "" if this node can still reach a quorum after they have expired. That is so if those nodes are fewer than
// half of the members, and this node is not among them.
func (a *AutoFailover) nodesWithExpiringCertificates(ctx context.Context) string {
	members := a.Consensus.State().Members
	expiring := a.Certificates.ExpiringBefore(ctx, members, time.Now().Add(certificateExpiryMargin))
	keepsQuorum := 2*len(expiring) < len(members) && !slices.Contains(expiring, a.Node)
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
