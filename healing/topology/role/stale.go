package role

import (
	"sync"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// staleAfter is the age at which a missing transaction blocks an automatic failover. Any asynchronous failover may
// lose the last few commits, but a replica that lacks older ones had stopped receiving or fallen behind.
const staleAfter = 10 * time.Second

// primaryHistory holds the primary's GTIDs over the last staleAfter in which they changed.
type primaryHistory struct {
	mu      sync.Mutex
	server  string
	samples []executedAt // the oldest first; each differs from the one before
	seenAt  time.Time
}

type executedAt struct {
	at    time.Time
	until time.Time // when the primary was last seen with exactly these GTIDs
	gtids string
}

// add records a sample of the GTID set of the primary with this UUID, taken from last.Executed. It skips a set that is
// unchanged, or follows the previous sample too closely. Of the samples that are at least staleAfter old, it keeps only
// the newest. A new UUID clears the history. last may be nil.
func (h *primaryHistory) add(serverUUID string, last *model.LastSeen, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if serverUUID != h.server {
		h.server = serverUUID
		h.samples = nil
	}
	if last == nil {
		return
	}

	h.seenAt = now.Add(-last.Ago)
	if n := len(h.samples); n > 0 {
		newest := &h.samples[n-1]
		if withdraws(last, newest.gtids) {
			newest.gtids = last.Executed
		}
		if newest.gtids == last.Executed {
			newest.until = h.seenAt
			return
		}
		if h.seenAt.Sub(newest.at) < staleAfter/20 {
			return
		}
	}

	h.samples = append(h.samples, executedAt{at: h.seenAt, until: h.seenAt, gtids: last.Executed})
	for len(h.samples) > 1 && h.seenAt.Sub(h.samples[1].at) >= staleAfter {
		h.samples = h.samples[1:]
	}
}

// withdraws reports whether the primary has gone back from a reported position to an earlier reading. It does that when it
// finds that the position includes a commit that has not completed.
func withdraws(last *model.LastSeen, reported string) bool {
	if last.GTIDsOlderBy == 0 || !last.SemiSyncActive {
		return false
	}
	before, errBefore := gtidset.Parse(reported)
	now, errNow := gtidset.Parse(last.Executed)
	return errBefore == nil && errNow == nil && now.Subset(before)
}

// oldGTIDsAtFailure returns the GTIDs of the primary in record that were already old when it failed, or "" if they are
// unknown. It failed when it was last seen, or earlier if it has reported that clients cannot commit. Such a primary
// keeps listing its last commits, although it may be unable to send them.
func (h *primaryHistory) oldGTIDsAtFailure(record *state.PrimaryRecord, view state.View) string {
	uuid := record.ServerUUID
	h.mu.Lock()
	failedAt := h.seenAt
	h.mu.Unlock()

	if impairment := view.ImpairmentOf(record.Node); impairment.ID != "" {
		impairedAt, _ := estimateImpairmentTimes(impairment, h.changedAt(uuid))
		// The primary had the GTIDs of the first sample for an unknown time before it, so they still count as old.
		if oldestAged := h.oldestGTIDs(uuid).at.Add(staleAfter); impairedAt.Before(oldestAged) {
			impairedAt = oldestAged
		}
		if impairedAt.Before(failedAt) {
			failedAt = impairedAt
		}
	}
	return h.oldGTIDsAt(uuid, failedAt).gtids
}

// oldGTIDsAt returns the GTIDs of the primary with this UUID that were already old at the time t. A GTID is old once
// the primary has had it for the duration staleAfter. The result is zero if they are unknown.
func (h *primaryHistory) oldGTIDsAt(serverUUID string, t time.Time) (old executedAt) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, sample := range h.samples {
		if serverUUID == h.server && t.Sub(sample.at) >= staleAfter {
			old = sample
		}
	}
	return old
}

// oldestGTIDs returns the oldest GTID set on record for the primary with this UUID, or zero if there is none.
func (h *primaryHistory) oldestGTIDs(serverUUID string) executedAt {
	h.mu.Lock()
	defer h.mu.Unlock()
	if serverUUID != h.server || len(h.samples) == 0 {
		return executedAt{}
	}
	return h.samples[0]
}

// changedAt returns when the GTID set of the primary with this UUID last changed. It returns the zero time if no change
// was seen.
func (h *primaryHistory) changedAt(serverUUID string) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if serverUUID != h.server || len(h.samples) < 2 {
		return time.Time{}
	}
	return h.samples[len(h.samples)-1].at
}

// findStale sets p.staleGTIDs to the old transactions that the failover would lose. Those are the ones that the replica
// mostAdvanced lacks, although the primary had committed them at least staleAfter before it failed.
func (p *failoverPlan) findStale(mostAdvanced *promotion.Candidate) error {
	var stale gtidset.Set
	for _, earlier := range p.earlierPositions() {
		missing, err := p.missingOn(mostAdvanced, earlier)
		if err != nil {
			return err
		}
		stale = stale.Union(missing)
	}

	p.staleGTIDs = stale.String()
	return nil
}

// earlierPositions returns the GTID sets that the primary is reported to have had some time before it failed. That time
// span is staleAfter. A set is empty if the reporting node does not know it.
func (p *failoverPlan) earlierPositions() (positions []string) {
	// A primary that gives up its role has recorded that position itself, if its mysqld answered.
	if server := p.steppedDownServer(); server != nil {
		if p.semiSyncWasActive() { // the set may include commits that were never acknowledged
			return nil
		}
		return []string{server.Earlier}
	}

	// If the only replica was partitioned from the primary, only an arbiter knows the primary's position.
	for _, status := range p.witnesses() {
		positions = append(positions, status.EarlierExecuted)
	}
	return positions
}

// checkUpToDate is the safety check that the replica to be promoted was up to date shortly before the failure. It
// returns the observed value and, on failure, the reason and a fix. It fails if that replica lacks transactions that
// were older than staleAfter at the failure. It also fails if the replica may have lost acknowledged rows in a crash.
func (p *failoverPlan) checkUpToDate() (value, reason, hint string) {
	hint = anyOf(p.restoreHint(), "run "+p.switchAdvice("", true)+" on any replica to promote "+p.candidate+" and accept the data loss")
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
