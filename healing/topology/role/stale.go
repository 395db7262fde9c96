package role

import (
	"sync"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// staleAfter separates what any asynchronous failover may lose, the primary's last moments, from
// what a replica lacks because it had stopped receiving well before.
const staleAfter = 10 * time.Second

// primaryHistory remembers what the primary had executed during its last staleAfter of life.
type primaryHistory struct {
	mu      sync.Mutex
	server  string
	samples []executedAt // the oldest first
}

type executedAt struct {
	at    time.Time
	gtids string
}

// add takes the newest that has been heard of a primary; last may be nil.
func (h *primaryHistory) add(server string, last *model.LastSeen, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if server != h.server {
		h.server, h.samples = server, nil
	}
	if last == nil {
		return
	}

	at := now.Add(-last.Ago)
	if n := len(h.samples); n > 0 && at.Sub(h.samples[n-1].at) < staleAfter/20 {
		return
	}
	h.samples = append(h.samples, executedAt{at, last.Executed})
	for len(h.samples) > 1 && at.Sub(h.samples[1].at) >= staleAfter {
		h.samples = h.samples[1:]
	}
}

// earlier is what the primary had executed staleAfter before it was last heard of; empty if unknown.
func (h *primaryHistory) earlier(server string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.samples); server != h.server || n == 0 || h.samples[n-1].at.Sub(h.samples[0].at) < staleAfter {
		return ""
	}
	return h.samples[0].gtids
}

// findStale notes which old transactions even the most advanced replica lacks.
func (q *failoverPlan) findStale(c *gtidCalculator, complete *promotion.Candidate) {
	for _, t := range q.replicas {
		q.staleGTIDs = c.Union(q.staleGTIDs, complete.Missing(c, q.withoutCovered(c, t.EarlierExecuted), complete.Expected))
	}
}

// checkUpToDate refuses a replica that is known to lack more than the primary's last moments.
func (q *failoverPlan) checkUpToDate() (seen, why, cure string) {
	cure = "start " + q.record.Node + "; or run `resilver switch --lose` on any replica to promote " + q.candidate + " and accept the data loss"
	switch {
	case q.staleGTIDs != "":
		return "stale", "replication had stopped or fallen behind at least " + state.FormatDuration(staleAfter) + " before the failure, and " + q.candidate + " lacks " + q.missingText(q.staleGTIDs), cure
	case q.semiSyncWasActive() && q.candidateUnverified():
		return "unverified", q.candidate + " crashed recently and may lack acknowledged rows, and no other replica is eligible", cure
	}
	return "yes", "", ""
}

func (q *failoverPlan) candidateUnverified() bool {
	next := q.ranking.ByName(q.candidate)
	return next != nil && next.Unverified()
}
