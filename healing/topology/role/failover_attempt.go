package role

import (
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
)

const (
	// stallTimeout is how long a replica with work to do may apply nothing before another one is preferred.
	stallTimeout = 2 * time.Second
	// abandonTimeout is how long a replica may apply nothing before --lose gives up its relay log.
	abandonTimeout = 10 * time.Second
)

// failoverAttempt is what one sidecar remembers between the rounds of a failover.
type failoverAttempt struct {
	// forecast is set if the primary is alive, and the plan only predicts a failover.
	forecast bool
	// abandoned are the stalled replicas that --lose goes on without.
	abandoned map[string]bool
	// bypassed are the stalled replicas that are not needed, because they have acknowledged nothing.
	bypassed map[string]bool
	// failed holds the replicas whose promotion was tried, and why it failed.
	failed map[string]string
	// fenced is set if the old primary was fenced before this round's observations were made.
	fenced   bool
	progress map[string]catchUpProgress
}

// catchUpProgress is how far a replica has come in catching up.
type catchUpProgress struct {
	executed gtidset.Set
	since    time.Time
	stalled  bool
}

// newFailoverAttempt returns the empty state that a sidecar keeps between the rounds of one failover.
func newFailoverAttempt() *failoverAttempt {
	return &failoverAttempt{
		abandoned: map[string]bool{},
		bypassed:  map[string]bool{},
		failed:    map[string]string{},
		progress:  map[string]catchUpProgress{},
	}
}

// noteProgress updates the attempt after one pass of the failover loop. It notes whether the old primary is fenced, and
// which replicas have stalled while catching up. It also marks the stalled replicas that the failover need not wait
// for.
func (a *failoverAttempt) noteProgress(plan *failoverPlan, now time.Time) {
	a.fenced = plan.record.ChangeInProgress() && plan.oldPrimaryFenced()

	for _, replica := range plan.ranking.Reachable() {
		fetching := replica.Name == plan.candidate && !plan.caughtUp && len(plan.awaitedAppliers) == 0
		busy := fetching || !replica.Executed.Equal(replica.Received)
		progress, known := a.progress[replica.Name]
		switch {
		case !known || !progress.executed.Equal(replica.Executed):
			progress = catchUpProgress{executed: replica.Executed, since: now}
		case !busy && !progress.stalled:
			progress.since = now
		case now.Sub(progress.since) >= stallTimeout:
			progress.stalled = true
		}
		a.progress[replica.Name] = progress

		// Bypass only a replica that is stuck. A slow one would go on to apply transactions that the new primary lacks.
		stalledTooLong := progress.stalled && now.Sub(progress.since) >= abandonTimeout
		stuck := stalledTooLong || replica.ApplierBlocked || diskIsFull(replica.Report.ReportedState())
		a.bypassed[replica.Name] = progress.stalled && stuck && !plan.mayHaveOnlyCopy(replica.Name) && plan.hasUnstalledCandidate()

		if plan.request.AllowDataLoss && stalledTooLong && plan.hasUnstalledCandidate() {
			a.abandoned[replica.Name] = true
		}
	}
}

// hasUnstalledCandidate reports whether the failover could continue without the stalled replicas.
func (p *failoverPlan) hasUnstalledCandidate() bool {
	return p.ranking.First(func(replica *promotion.Candidate) bool {
		return replica.Eligible() && !replica.Stalled && (p.request.To == "" || p.request.To == replica.Name)
	}) != nil
}
