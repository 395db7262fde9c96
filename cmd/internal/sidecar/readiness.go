package sidecar

import (
	"context"
	"time"
)

// IneligibleReason returns why this replica would not be promoted, or "" if it is eligible. One reason is that another
// replica ranks higher. That reason does not count if the other replica lags by more than maxLag.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.promotionAdviceCache.GetForKey(ctx, d.role.RankingKey(d.gossip.View(), new(d.raft.State()), d.maxReportAge()), d.role.Advise).RefusalReason(maxLag)
}
