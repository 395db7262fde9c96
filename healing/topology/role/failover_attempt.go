package role

import (
	"time"

	"resilver/healing/topology/promotion"
)

const (
	// stallTimeout is how long a replica with work to do may apply nothing before another one is preferred.
	stallTimeout = 2 * time.Second
	// abandonTimeout is how long it may before --lose gives up its relay log.
	abandonTimeout = 10 * time.Second
)

// failoverAttempt is what one sidecar remembers between the rounds of a failover.
type failoverAttempt struct {
	// forecast says that the primary is alive, and only asks what would happen.
	forecast bool
	// abandoned are the stalled replicas that --lose goes on without.
	abandoned map[string]bool
	// failed holds the replicas whose promotion was tried, and why it failed.
	failed map[string]string
	// fenced says that the old primary was fenced before this round's observations were made.
	fenced   bool
	progress map[string]catchUpProgress
}

// catchUpProgress is how far a replica has come in catching up.
type catchUpProgress struct {
	executed string
	since    time.Time
	stalled  bool
}

func newAttempt() *failoverAttempt {
	return &failoverAttempt{abandoned: map[string]bool{}, failed: map[string]string{}, progress: map[string]catchUpProgress{}}
}

// observe notes the outcome of a round.
func (a *failoverAttempt) observe(q *failoverPlan, now time.Time) {
	a.fenced = q.record.ChangeInProgress() && q.oldPrimaryFenced()

	for _, r := range q.ranking.Reachable() {
		fetching := r.Name == q.candidate && !q.caughtUp && len(q.awaitedAppliers) == 0
		busy := fetching || r.Executed != r.Received
		p, known := a.progress[r.Name]
		switch {
		case !known || p.executed != r.Executed:
			p = catchUpProgress{executed: r.Executed, since: now}
		case !busy && !p.stalled:
			p.since = now
		case now.Sub(p.since) >= stallTimeout:
			p.stalled = true
		}
		a.progress[r.Name] = p

		if q.request.AllowDataLoss && p.stalled && now.Sub(p.since) >= abandonTimeout && q.hasUnstalledCandidate() {
			a.abandoned[r.Name] = true
		}
	}
}

// hasUnstalledCandidate says that the failover could go on without the stalled replicas.
func (q *failoverPlan) hasUnstalledCandidate() bool {
	return q.ranking.First(func(r *promotion.Candidate) bool {
		return r.Eligible() && !r.Stalled && (q.request.To == "" || q.request.To == r.Name)
	}) != nil
}
