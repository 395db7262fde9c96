package role

import (
	"sync"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// staleAfter is the age at which a missing transaction blocks an automatic failover. Any asynchronous failover may
// lose the last few commits, but a replica that lacks older ones had stopped receiving or fallen behind.
const staleAfter = 10 * time.Second

// primaryHistory samples the primary's GTIDs over the last staleAfter in which it was seen.
type primaryHistory struct {
	mu      sync.Mutex
	server  string
	samples []executedAt // the oldest first
}

type executedAt struct {
	at    time.Time
	gtids string
}

// add records the primary's latest reported state; last may be nil.
func (h *primaryHistory) add(server string, last *model.LastSeen, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if server != h.server {
		h.server = server
		h.samples = nil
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

// earlier returns what the primary had executed staleAfter before it was last seen; empty if unknown.
func (h *primaryHistory) earlier(server string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := len(h.samples)
	if server != h.server || n == 0 || h.samples[n-1].at.Sub(h.samples[0].at) < staleAfter {
		return ""
	}
	return h.samples[0].gtids
}

// findStale sets staleGTIDs to the old transactions that even the most advanced replica lacks.
func (p *failoverPlan) findStale(gtids *gtidCalculator, complete *promotion.Candidate) {
	for _, status := range p.replicas {
		earlier := p.withoutEmptyTransactions(gtids, status.EarlierExecuted)
		p.staleGTIDs = gtids.Union(p.staleGTIDs, complete.Missing(gtids, earlier, complete.Expected))
	}
}

// checkUpToDate fails if the candidate lacks transactions older than staleAfter, or may have lost acknowledged rows
// in a crash.
func (p *failoverPlan) checkUpToDate() (value, reason, hint string) {
	hint = "start " + p.record.Node + "; or run `resilver switch --lose` on any replica to promote " + p.candidate + " and accept the data loss"
	switch {
	case p.staleGTIDs != "":
		return "stale", "replication had stopped or fallen behind at least " + state.FormatDuration(staleAfter) + " before the failure, and " + p.candidate + " lacks " + p.missingText(p.staleGTIDs), hint
	case p.semiSyncWasActive() && p.candidateUnverified():
		return "unverified", p.candidate + " crashed recently and may lack acknowledged rows, and no other replica is eligible", hint
	}
	return "yes", "", ""
}

// candidateUnverified reports whether the candidate has crashed and was not yet verified by checksum.
func (p *failoverPlan) candidateUnverified() bool {
	candidate := p.ranking.ByName(p.candidate)
	return candidate != nil && candidate.Unverified()
}
