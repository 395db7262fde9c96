package role

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

// readinessInterval is how often the primary repeats its forecast of a failover while gossip shows no change. It is
// also the longest delay in noticing locks, which gossip does not show.
const readinessInterval = 10 * time.Second

// Forecaster keeps the result of [Reconciler.Readiness] up to date.
type Forecaster struct {
	Role *Reconciler

	readiness atomic.Pointer[state.Readiness]

	// These belong to Poll.
	forecastAt, keyChangedAt time.Time
	key, lastLogged          string
}

// Readiness returns whether a failover would succeed, or nil unless this node is the primary.
func (f *Forecaster) Readiness() *state.Readiness { return f.readiness.Load() }

// Poll repeats the forecast if the cluster has changed, or the last one is old.
func (f *Forecaster) Poll(ctx context.Context, r *pass.Result) {
	// Repeat it sooner if it says that a failover would fail: the other nodes may not have learned of a recent change
	// yet. Also if it has a warning shortly after a change, because test logins may still be running.
	interval := readinessInterval
	changedRecently := time.Since(f.keyChangedAt) < readinessInterval
	if last := f.Readiness(); last != nil && (!last.Ready || changedRecently && last.Reason != "") {
		interval /= 3
	}

	key := f.Role.RankingKey(r.View, &r.Cluster, r.Policy.MaxReportAge)
	if key != f.key {
		f.keyChangedAt = time.Now()
	} else if time.Since(f.forecastAt) < interval {
		return
	}

	readiness, err := f.Role.Readiness(ctx)
	if err == nil {
		f.lastLogged = ""
	} else if ctx.Err() == nil && quote.Changed(&f.lastLogged, err.Error()) {
		f.Role.opts.Logger.Warn("cannot forecast a failover", "error", err)
	}

	f.forecastAt, f.key = time.Now(), key
	f.readiness.Store(readiness)
}

// RankingKey returns a fingerprint of the state in gossip and Raft that affects which replica a failover would promote.
// Callers compare it with an earlier one to see whether they must rank the replicas again.
func (r *Reconciler) RankingKey(view state.View, cluster *model.ConsensusState, maxReportAge time.Duration) string {
	var b strings.Builder
	if view.Primary != nil {
		fmt.Fprint(&b, view.Primary.Epoch, " ", len(cluster.Pauses), r.SemiSyncObstacle(), view.Primary.SemiSync.Protected())
	}
	fmt.Fprint(&b, cluster.Voters)
	for _, name := range slices.Sorted(maps.Keys(view.Members())) {
		n := view.Member(name)
		fmt.Fprint(&b, ";", name, n.Fresh(maxReportAge), n.Writable)
		for _, c := range n.ReportedState().Conditions {
			fmt.Fprint(&b, ",", c.ID)
		}
	}
	return b.String()
}
