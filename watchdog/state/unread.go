package state

import (
	"errors"
	"maps"
	"slices"

	"resilver/watchdog/gtidset"
)

// ProbeValue names a value that a probe can do without. The text is sent to peers, and shown to operators.
type ProbeValue string

// The optional values, and what stands in for each.
const (
	// Without ValuePurged, [Observation.PurgedBeyond] fails. A role change assumes that nothing was purged: a wrong
	// guess only stops a replica, and a refusal could keep writes down.
	ValuePurged ProbeValue = "the purged GTIDs"
	// Without ValueErrorDetails, a replication error stays as SHOW REPLICA STATUS gives it.
	ValueErrorDetails ProbeValue = "the details of replication errors"
	// Without ValueManualStop, stopped threads are left to an operator.
	ValueManualStop ProbeValue = "whether an operator has stopped replication"
	// Without ValueReadOnlyOrigin, read_only counts as set by an option file.
	ValueReadOnlyOrigin ProbeValue = "whether a statement has set read_only"
)

// PurgedBeyond returns the transactions that the observed server has purged from its binary logs, and that a replica
// still needs. The argument is the replica's executed GTID set.
func (o *Observation) PurgedBeyond(executed string) (string, error) {
	if reason, unread := o.Unread[ValuePurged]; unread {
		return "", errors.New("the source's purged GTIDs are unknown: " + reason)
	}
	return gtidset.Subtract(o.Purged, executed)
}

// housekeepingConditions returns the warnings about a reachable server that do not stop replication.
func housekeepingConditions(obs *Observation) (found []Condition) {
	if values := slices.Sorted(maps.Keys(obs.Unread)); len(values) > 0 {
		found = append(found, Condition{ID: ProbeIncomplete, Object: string(values[0]), Quoted: obs.Unread[values[0]]})
	}
	if obs.OldestUsableLog != "" {
		found = append(found, Condition{ID: BinlogsDeleted, Object: obs.OldestUsableLog})
	}
	if obs.SocketDeleted {
		found = append(found, Condition{ID: SocketDeleted})
	}
	return found
}
