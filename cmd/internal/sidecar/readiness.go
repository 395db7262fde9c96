package sidecar

import (
	"context"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// semiSyncStatusForMetrics returns the semi-sync status that the primary exports as metrics. It returns a status if
// resilver manages semi-sync, or if automatic failover is active without any semi-sync. Otherwise it returns nil. It
// also returns nil if this node is not the primary.
func (s *Sidecar) semiSyncStatusForMetrics(view state.View) *admin.SemiSync {
	record := view.Primary
	if record == nil || record.Node != s.cfg.Node.Name {
		return nil
	}

	// record.SemiSync is nil until resilver manages semi-sync. record.Lease is nil without automatic failover, and
	// record.Lease.SemiSync is nil without any semi-sync.
	if record.SemiSync == nil && (record.Lease == nil || record.Lease.SemiSync != nil) {
		return nil
	}

	status := admin.NewSemiSync(s.semiSyncMode(), record, false)
	status.CheckAgainst(view, s.maxReportAge())
	return status
}

// IneligibleReason returns why this replica would not be promoted, or "" if it is eligible. One reason is that another
// replica ranks higher. That reason does not count if the other replica lags by more than maxLag.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.promotionAdviceCache.GetForKey(ctx, d.role.RankingKey(d.gossip.View(), new(d.raft.State()), d.maxReportAge()), d.role.Advise).RefusalReason(maxLag)
}
