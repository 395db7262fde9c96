package sidecar

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

// readinessInterval is how often the primary repeats its forecast of a failover while gossip shows no change. It is
// also the longest delay in noticing locks, which gossip does not show.
const readinessInterval = 10 * time.Second

// forecastFailover keeps s.readiness, the forecast of whether a failover would succeed, up to date until ctx is
// cancelled. It also runs the test logins that the forecast needs, and updates the semi-sync metrics.
func (s *Sidecar) forecastFailover(ctx context.Context) error {
	var logins sync.WaitGroup
	defer logins.Wait()
	logins.Go(func() { s.logins.RunCandidateTests(ctx, s.role.SetLogins) })

	var forecastAt, keyChangedAt time.Time
	var forecastKey, lastLogged string
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		s.metrics.setSemiSync(s.semiSyncStatusForMetrics())

		// Repeat the forecast sooner if it says that a failover would fail. The other nodes may not have learned of a
		// recent change yet.
		// Also repeat it sooner if it has a warning (Reason) shortly after a change. Test logins may still be running.
		interval := readinessInterval
		changedRecently := time.Since(keyChangedAt) < readinessInterval
		if last := s.readiness.Load(); last != nil && (!last.Ready || changedRecently && last.Reason != "") {
			interval /= 3
		}

		key := s.rankingKey()
		if key != forecastKey {
			keyChangedAt = time.Now()
		} else if time.Since(forecastAt) < interval {
			continue
		}

		readiness, err := s.role.Readiness(ctx)
		if err == nil {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			s.opts.Logger.Warn("cannot forecast a failover", "error", err)
		}

		forecastAt = time.Now()
		forecastKey = key
		s.readiness.Store(readiness)
		s.metrics.setReadiness(readiness)
	}
	return nil
}

// semiSyncStatusForMetrics returns the semi-sync status that the primary exports as metrics. It returns a status if
// resilver manages semi-sync, or if automatic failover is active without any semi-sync. Otherwise it returns nil. It
// also returns nil if this node is not the primary.
func (s *Sidecar) semiSyncStatusForMetrics() *admin.SemiSync {
	record := s.raft.Primary()
	if record == nil || record.Node != s.cfg.Node.Name {
		return nil
	}

	// record.SemiSync is nil until resilver manages semi-sync. record.Lease is nil without automatic failover, and
	// record.Lease.SemiSync is nil without any semi-sync.
	if record.SemiSync == nil && (record.Lease == nil || record.Lease.SemiSync != nil) {
		return nil
	}

	status := admin.NewSemiSync(s.semiSyncMode(), record, false)
	status.CheckAgainst(s.gossip.View(), s.maxReportAge())
	return status
}

// rankingKey returns a fingerprint of the state in gossip and Raft that affects which replica a failover would promote.
// Callers compare it with an earlier one to see whether they must rank the replicas again.
func (s *Sidecar) rankingKey() string {
	var b strings.Builder
	view := s.gossip.View()
	if view.Primary != nil {
		fmt.Fprint(&b, view.Primary.Epoch, " ", len(s.raft.State().Pauses), s.role.SemiSyncObstacle(), view.Primary.SemiSync.Protected())
	}
	fmt.Fprint(&b, s.raft.State().Voters)
	for _, name := range slices.Sorted(maps.Keys(view.Members())) {
		n := view.Member(name)
		fmt.Fprint(&b, ";", name, n.Fresh(s.maxReportAge()), n.Writable)
		for _, c := range n.ReportedState().Conditions {
			fmt.Fprint(&b, ",", c.ID)
		}
	}
	return b.String()
}

// IneligibleReason returns why this replica would not be promoted, or "" if it is eligible. One reason is that another
// replica ranks higher. That reason does not count if the other replica lags by more than maxLag.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.promotionAdviceCache.getForKey(ctx, d.rankingKey(), d.role.Advise).RefusalReason(maxLag)
}
