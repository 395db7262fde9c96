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
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// readinessInterval is how often the primary repeats its forecast of a failover while gossip shows no
// change. Locks, which gossip does not show, are noticed that late.
const readinessInterval = 10 * time.Second

// forecastFailover keeps s.readiness up to date until ctx ends.
func (s *Sidecar) forecastFailover(ctx context.Context) error {
	var logins sync.WaitGroup
	defer logins.Wait()
	logins.Go(func() { s.testCandidateLogins(ctx) })

	var madeAt, changedAt time.Time
	var madeFor, lastLogged string
	for retry.Wait(ctx, retry.UntilNextTick(time.Second)) == nil {
		s.metrics.setSemiSync(s.ownSemiSync())

		// The witnesses learn of a change a moment after gossip does, so a refusal is checked sooner. So is a
		// caution after a change, when the test logins may still be running.
		interval := readinessInterval
		settling := time.Since(changedAt) < readinessInterval
		if last := s.readiness.Load(); last != nil && (!last.Ready || settling && last.Reason != "") {
			interval /= 3
		}
		situation := s.rankingKey()
		if situation != madeFor {
			changedAt = time.Now()
		} else if time.Since(madeAt) < interval {
			continue
		}

		readiness, err := s.role.Readiness(ctx)
		if err == nil {
			lastLogged = ""
		} else if ctx.Err() == nil && quote.Changed(&lastLogged, err.Error()) {
			s.opts.Logger.Warn("cannot forecast a failover", "error", err)
		}
		madeAt, madeFor = time.Now(), situation
		s.readiness.Store(readiness)
		s.metrics.setReadiness(readiness)
	}
	return nil
}

// ownSemiSync returns the status of managed semi-sync if this node is the primary, and it should be in effect.
func (s *Sidecar) ownSemiSync() *admin.SemiSync {
	record := s.raft.Primary()
	if record == nil || record.Node != s.cfg.Node.Name {
		return nil
	}

	// Until it takes effect, an alert is due only for automatic failover without any semi-sync.
	if record.SemiSync == nil && (record.Lease == nil || record.Lease.SemiSync != nil) {
		return nil
	}

	status := admin.SemiSyncOf(s.semiSyncMode(), record, false)
	status.CheckAgainst(s.gossip.View(), s.maxReportAge())
	return status
}

// rankingKey changes whenever gossip or Raft shows something that may change the ranking of the replicas.
func (s *Sidecar) rankingKey() string {
	var b strings.Builder
	view := s.gossip.View()
	if view.Primary != nil {
		fmt.Fprint(&b, view.Primary.Epoch, " ", len(s.raft.State().Pauses), s.role.SemiSyncObstacle())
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

// setReadiness exports the forecast; nil removes it.
func (m *metrics) setReadiness(r *state.Readiness) {
	m.failoverCandidates.Reset()
	if r == nil {
		m.failoverReady.DeleteLabelValues()
		m.failoverReadyLossless.DeleteLabelValues()
		return
	}
	m.failoverReady.WithLabelValues().Set(boolToFloat(r.Ready))
	m.failoverReadyLossless.WithLabelValues().Set(boolToFloat(r.Lossless))
	for _, node := range r.Candidates {
		m.failoverCandidates.WithLabelValues(node).Set(1)
	}
}
