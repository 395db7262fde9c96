package role

import (
	"strings"
	"sync"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/state"
)

// longTransactionAge is how long a replica must have been applying one transaction before the forecast mentions it.
const longTransactionAge = 5 * time.Second

// backlogWatch remembers, from one forecast of a failover to the next, which replicas had transactions to apply.
type backlogWatch struct {
	mu       sync.Mutex
	progress map[string]catchUpProgress
}

// forecastWait returns a reason and a fix if every replica that could be promoted is in a long transaction, and otherwise
// the zero Finding. If only some are, a failover prefers another one.
func (w *backlogWatch) forecastWait(ranking promotion.Ranking, now time.Time) promotion.Finding {
	w.mu.Lock()
	defer w.mu.Unlock()

	earlier := w.progress
	w.progress = map[string]catchUpProgress{}
	for _, replica := range ranking.Reachable() {
		if replica.Executed.Equal(replica.Expected) {
			continue
		}
		progress, known := earlier[replica.Name]
		if !known || !progress.executed.Equal(replica.Executed) {
			progress = catchUpProgress{executed: replica.Executed, since: now}
		}
		w.progress[replica.Name] = progress
	}

	eligible := ranking.Filter((*promotion.Candidate).Eligible)
	if len(eligible) == 0 {
		return promotion.Finding{}
	}
	var since time.Time
	for _, replica := range eligible {
		progress, busy := w.progress[replica.Name]
		if !busy || now.Sub(progress.since) < longTransactionAge {
			return promotion.Finding{}
		}
		if progress.since.After(since) {
			since = progress.since
		}
	}

	names := eligible.Names()
	return promotion.Finding{
		Reason: "the failover would wait for a long transaction or a lock: nothing has been applied on " +
			strings.Join(names, " or ") + " since " + state.StampOf(since).String(),
		Fix: "run `SHOW PROCESSLIST` on " + names[0] + " to see it; `resilver doctor` names tables without a primary key, which are a common cause",
	}
}
