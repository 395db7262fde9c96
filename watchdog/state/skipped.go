package state

import (
	"strings"
	"time"

	"resilver/watchdog/gtidset"
)

// skippedAfter is how long a bypassed transaction must stay unapplied. It exceeds the 5 s for which a parallel worker
// sleeps, without owning the GTID, before it retries a transaction.
const skippedAfter = 10 * time.Second

// skipDetector finds transactions that a MySQL replica has passed over without an error. That happens if it has its
// source's server_id for a while, or if a file is missing from the source's binary logs.
//
// A gap in gtid_executed alone proves nothing: parallel workers commit out of order, and a source can fill a gap of its
// own later. So the detector samples what is missing, and waits for evidence that the applier is past that sample.
// MariaDB's GTID sets cannot show a gap.
type skipDetector struct {
	awaited    gtidset.Set // the transactions that were missing at the sample, and still are
	sampled    gtidset.Set // all that were known then; any other one is later in the replication stream
	bypassedAt time.Time   // since when the applier has been past awaited, or zero

	skipped gtidset.Set // the result
}

// SkippedTransactions is the finding that a replica has skipped transactions. No later probe can show that again, so it
// is saved. It stays until a clone replaces the data, or an operator replaces or promotes the server. It stays even if a
// reconnect fetches the transactions, because their old rows then overwrite newer ones.
type SkippedTransactions struct {
	// DataID names the data that lacks them. The finding applies again if a rollback restores that data.
	DataID     string `json:"data"`
	ServerUUID string `json:"server"`
	GTIDs      string `json:"gtids"`
}

// appliesTo reports whether the finding is about the given data. An unknown ID counts as the same.
func (f SkippedTransactions) appliesTo(dataID string) bool {
	return f.GTIDs != "" && (f.DataID == "" || dataID == "" || f.DataID == dataID)
}

// Skipped returns the finding that must be saved; it is zero if there is none.
func (m *Memory) Skipped() SkippedTransactions { return m.skipped }

// skipConditions updates the finding with the probe obs, and returns [TransactionsSkipped] if it applies.
func (m *Memory) skipConditions(obs *Observation, dataID string, primary PrimaryFacts, now time.Time) []Condition {
	promoted := obs.Source() == nil && obs.Writable()
	replaced := obs.Reachable && obs.ServerUUID != m.skipped.ServerUUID
	if m.skipped.appliesTo(dataID) && (promoted || replaced) {
		m.skipped = SkippedTransactions{}
	}

	if !m.skipped.appliesTo(dataID) {
		if m.skips = m.skips.next(obs, primary, now); m.skips.skipped.IsEmpty() {
			return nil
		}
		m.skipped = SkippedTransactions{DataID: dataID, ServerUUID: obs.ServerUUID, GTIDs: m.skips.skipped.String()}
		m.skips = skipDetector{}
	}
	return []Condition{{ID: TransactionsSkipped, Quoted: WholeLine(m.skipped.GTIDs)}}
}

// replicaGTIDs are the sets of one probe.
type replicaGTIDs struct {
	executed  gtidset.Set
	retrieved gtidset.Set
	owned     gtidset.Set
	primary   gtidset.Set // empty if unknown
}

// next returns the detector updated with the probe obs.
func (d skipDetector) next(obs *Observation, primary PrimaryFacts, now time.Time) skipDetector {
	src := obs.Source()
	switch {
	case obs.Flavor != mysql, src == nil, src.Applier.Running != ThreadRunning:
		return skipDetector{}
	case !src.AutoPosition: // file positions may start at any GTID
		return skipDetector{}
	}

	var sets replicaGTIDs
	err := gtidset.ParseAll(gtidset.Texts{
		&sets.executed:  obs.Executed,
		&sets.retrieved: src.Retrieved,
		&sets.owned:     obs.Owned,
		&sets.primary:   primary.Executed,
	})
	if err != nil {
		return skipDetector{}
	}

	return d.search(sets, src, primary, now)
}

// search looks for transactions that the replica has skipped without an error, and returns the updated detector. It
// first takes a sample: the transactions that are missing (awaited), and all that are known at that moment (sampled).
// Later probes watch the awaited ones. Once none of them is missing, it takes a new sample. If the SQL thread has been
// past them for skippedAfter, they count as skipped.
func (d skipDetector) search(sets replicaGTIDs, src *SourceStatus, primary PrimaryFacts, now time.Time) skipDetector {
	missing := sets.retrieved.Subtract(sets.executed)
	if src.UUID == primary.Server {
		// Gaps in the executed set count as missing too, but only among the transactions that the primary wrote. Gaps
		// in those of other servers may be left by loading an SQL dump, which is diagnosed separately.
		written := sets.primary.Subtract(NotWrittenOn(sets.primary, primary.Server))
		missing = missing.Union(sets.executed.Gaps().Intersect(written))
	}

	awaited := d.awaited.Intersect(missing)
	if awaited.IsEmpty() {
		return skipDetector{awaited: missing, sampled: sets.retrieved.Union(sets.executed).Union(sets.primary)}
	}

	// The SQL thread has overtaken the awaited transactions if it has applied one that came after the sample. That is
	// no evidence on a delayed replica, whose SQL thread has nothing in gtid_owned while it sleeps. The later GTID must
	// also have been retrieved, because a session may execute one as an empty transaction.
	overtaken := src.Delay == 0 && !sets.retrieved.Intersect(sets.executed).Subset(d.sampled)
	relayLogDone := src.Applier.hasReadAllRelayLog() && awaited.Subset(sets.retrieved)
	beingApplied := !awaited.Intersect(sets.owned).IsEmpty() || !awaited.Equal(d.awaited)

	next := skipDetector{awaited: awaited, sampled: d.sampled, bypassedAt: d.bypassedAt}
	switch {
	case beingApplied, !overtaken && !relayLogDone:
		next.bypassedAt = time.Time{}
	case d.bypassedAt.IsZero():
		next.bypassedAt = now
	case now.Sub(d.bypassedAt) >= skippedAfter:
		return skipDetector{skipped: awaited}
	}
	return next
}

// hasReadAllRelayLog reports whether the SQL thread has read the whole relay log. Only the text of the thread's state
// shows that, because Exec_Source_Log_Pos stays behind after a skipped transaction. MySQL does not translate that text.
func (t *ThreadStatus) hasReadAllRelayLog() bool {
	return strings.Contains(t.State, "has read all relay log")
}
