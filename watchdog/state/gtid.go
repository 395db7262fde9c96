package state

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// ContainsGTID reports whether set contains gtid. It is false for an empty gtid.
func ContainsGTID(set, gtid string) bool {
	for range gtidset.Intervals(gtid) {
		return len(missingFrom(set, gtid)) == 0
	}
	return false
}

// missingFrom returns the intervals of the GTID set wantedGTIDs that the GTID set available lacks. It checks only the
// last transaction of each interval.
func missingFrom(available, wantedGTIDs string) (missing []gtidset.Interval) {
	for s := range gtidset.Intervals(wantedGTIDs) {
		missing = append(missing, s)
	}

	for s := range gtidset.Intervals(available) {
		missing = slices.DeleteFunc(missing, func(wanted gtidset.Interval) bool {
			return s.Contains(wanted.Source, wanted.Last)
		})
		if len(missing) == 0 {
			return nil
		}
	}
	return missing
}

// isAtOrAfter reports whether a GTID position has not gone backwards. For every originating server in previousSet,
// currentSet must have reached the same transaction or a later one.
func isAtOrAfter(currentSet, previousSet string) bool {
	for wanted := range gtidset.Intervals(previousSet) {
		if !slices.ContainsFunc(slices.Collect(gtidset.Intervals(currentSet)), func(n gtidset.Interval) bool {
			return n.Source == wanted.Source && n.Last >= wanted.Last
		}) {
			return false
		}
	}
	return true
}

// LastGTIDsOf returns the last GTIDs in a GTID set that originated on the server with this [Observation.ServerUUID].
// They are listed per MySQL tag or MariaDB domain, and joined by commas. A replica that has them has caught up with
// that server.
func LastGTIDsOf(set, server string) string {
	return lastGTIDs(set, func(source gtidset.Source) bool { return belongsTo(source, server) })
}

// WhyCannotCatchUp says why the observed server cannot get missingGTIDs by replication, or returns "" if it can. A
// replica skips events with its own server_id. So a former primary would silently never get back the transactions that
// it wrote itself and lost in a crash.
func WhyCannotCatchUp(missingGTIDs string, server Observation) string {
	if newest := LastGTIDsOf(missingGTIDs, server.ServerUUID); newest != "" {
		return "it has lost transactions that it wrote itself, up to " + newest + ", and replication would skip them"
	}
	return ""
}

// AllWrittenBy reports whether every transaction in a GTID set originated on the server with this
// [Observation.ServerUUID].
func AllWrittenBy(set, server string) bool {
	for s := range gtidset.Intervals(set) {
		if !belongsTo(s.Source, server) {
			return false
		}
	}
	return true
}

// WrittenOn returns the part of a GTID set that originated on the server with this [Observation.ServerUUID].
func WrittenOn(set, server string) string {
	var parts []string
	for part := range gtidset.Elements(set) {
		if AllWrittenBy(part, server) {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ",")
}

// NotWrittenOn returns the part of set that did not originate on server.
func NotWrittenOn(set gtidset.Set, server string) gtidset.Set {
	return set.Without(func(source gtidset.Source) bool { return belongsTo(source, server) })
}

// ErrantGTIDs returns the transactions of a GTID set that the observed primary lacks; see [gtidset.Set.Errant].
// holderID is the server_id of the server from which the set was read, or 0.
func ErrantGTIDs(set string, holderID uint32, primary Observation) (string, error) {
	var held gtidset.Set
	history := gtidset.History{ServerID: primary.ServerID}
	err := gtidset.ParseAll(gtidset.Texts{
		&held:               set,
		&history.Logged:     primary.Logged(),
		&history.Replicated: primary.Replicated,
	})
	if err != nil {
		return "", err
	}
	return held.Errant(holderID, history).String(), nil
}

// ExecutedAndReceived returns the transactions that the server has executed or has in its relay logs.
func (o *Observation) ExecutedAndReceived() (string, error) {
	var retrieved []string
	for _, src := range o.Sources {
		retrieved = append(retrieved, src.Retrieved)
	}

	all, err := gtidset.Union(o.Executed, retrieved...)
	if err != nil {
		return "", fmt.Errorf("combine the executed and retrieved GTID sets: %w", err)
	}
	return all, nil
}

// belongsTo reports whether GTIDs with this source part (the text before the number) originate on the given server.
// server is an [Observation.ServerUUID]: a server_uuid on MySQL, and "server-id:N" on MariaDB.
func belongsTo(source gtidset.Source, server string) bool {
	if id, ofMariaDB := strings.CutPrefix(server, "server-id:"); ofMariaDB {
		return source.ServerID() == id
	}
	return strings.EqualFold(source.UUID(), server)
}

// lastGTIDs returns the last GTID in set of each originating server, per tag or domain, joined by commas. include
// selects the servers. If a server's GTIDs have gaps, the one before the first gap is returned too, because MySQL
// continues numbering there.
func lastGTIDs(set string, include func(source gtidset.Source) bool) string {
	first := map[gtidset.Source]gtidset.Interval{}
	last := map[gtidset.Source]gtidset.Interval{}
	for s := range gtidset.Intervals(set) {
		if !include(s.Source) {
			continue
		}
		if _, seen := first[s.Source]; !seen {
			first[s.Source] = s
		}
		if s.Last > last[s.Source].Last {
			last[s.Source] = s
		}
	}

	var out []string
	for source, s := range last {
		for _, n := range slices.Compact([]uint64{first[source].Last, s.Last}) {
			out = append(out, s.GTID(n))
		}
	}

	slices.Sort(out)
	return strings.Join(out, ",")
}

// hasAll reports whether the server has executed all of gtids. It checks only the last transaction of each interval. On
// MariaDB, a transaction also counts as executed if the replica's position in its domain is at or beyond it, or if a
// replication filter skips it.
func (o *Observation) hasAll(gtids string) bool {
	return !slices.ContainsFunc(missingFrom(o.Executed, gtids), func(wanted gtidset.Interval) bool { return !o.isPast(wanted) })
}

// isPast reports whether a MariaDB replica no longer needs the transaction wanted.Last. That is so if its position in
// that domain is at or beyond the transaction, or if a replication filter skips it. Positions are compared per domain,
// because a replica without a binary log knows only the last GTID of each domain, whichever server wrote it. The result
// is also true for a domain that the replica does not know, which may have been deleted.
func (o *Observation) isPast(wanted gtidset.Interval) bool {
	if o.Flavor != mariadb || o.Replicated == "" {
		return false
	}

	domain := wanted.Source.Domain()
	if src := o.Source(); src != nil && src.filtersOut(domain, wanted.Source.ServerID()) {
		return true
	}

	for s := range gtidset.Intervals(o.Replicated) {
		if s.Source.Domain() == domain {
			return s.Last >= wanted.Last
		}
	}
	return true
}

// HasUnapplied reports whether the server has received transactions that it has not applied yet.
func (o *Observation) HasUnapplied() bool {
	src := o.Source()
	return src != nil && src.Retrieved != "" && !o.hasAll(lastGTIDs(src.Retrieved, func(gtidset.Source) bool { return true }))
}
