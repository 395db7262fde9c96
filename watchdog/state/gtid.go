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

// missingFrom returns the intervals of gtids whose last transaction is not in set.
func missingFrom(set, gtids string) (missing []gtidset.Interval) {
	for s := range gtidset.Intervals(gtids) {
		missing = append(missing, s)
	}

	for s := range gtidset.Intervals(set) {
		missing = slices.DeleteFunc(missing, func(wanted gtidset.Interval) bool {
			return s.Contains(wanted.Source, wanted.Last)
		})
		if len(missing) == 0 {
			return nil
		}
	}
	return missing
}

// isAtOrAfter reports whether the GTID set current has reached the last transaction of previous for every originating
// server, so that the position has not gone backwards.
func isAtOrAfter(current, previous string) bool {
	for wanted := range gtidset.Intervals(previous) {
		if !slices.ContainsFunc(slices.Collect(gtidset.Intervals(current)), func(n gtidset.Interval) bool {
			return n.Source == wanted.Source && n.Last >= wanted.Last
		}) {
			return false
		}
	}
	return true
}

// LastGTIDsOf returns the last GTIDs in set that originated on server, per tag or domain, joined by commas. A
// replica that has them has caught up with that server.
func LastGTIDsOf(set, server string) string {
	return lastGTIDs(set, func(source gtidset.Source) bool { return belongsTo(source, server) })
}

// WhyCannotCatchUp says why a server cannot get the GTID set lacks by replication, or returns "" if it can. A replica
// skips events with its own server_id. So a former primary would silently never get back the transactions that it wrote
// itself and lost in a crash.
func WhyCannotCatchUp(lacks string, server Observation) string {
	if newest := LastGTIDsOf(lacks, server.ServerUUID); newest != "" {
		return "it has lost transactions that it wrote itself, up to " + newest + ", and replication would skip them"
	}
	return ""
}

// AllWrittenBy reports whether every transaction in set originated on server.
func AllWrittenBy(set, server string) bool {
	for s := range gtidset.Intervals(set) {
		if !belongsTo(s.Source, server) {
			return false
		}
	}
	return true
}

// WrittenOn returns the part of set that originated on server.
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

// ErrantGTIDs returns the part of set that an observed primary lacks; see [gtidset.Set.Errant]. holder is the
// server_id of the server that has set, or 0.
func ErrantGTIDs(set string, holder uint32, primary Observation) (string, error) {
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
	return held.Errant(holder, history).String(), nil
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

// belongsTo reports whether a GTID source denotes server, which is an [Observation.ServerUUID].
func belongsTo(source gtidset.Source, server string) bool {
	if id, ofMariaDB := strings.CutPrefix(server, "server-id:"); ofMariaDB {
		return source.ServerID() == id
	}
	return strings.EqualFold(source.UUID(), server)
}

// lastGTIDs returns the last GTID of each selected source. If a source has gaps, it also returns the GTID
// before the first gap, because MySQL continues numbering there.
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

// hasAll reports whether the server has executed all of gtids, judging each interval by its last transaction. On
// MariaDB, a transaction that the replica has passed or filters out counts as executed.
func (o *Observation) hasAll(gtids string) bool {
	return !slices.ContainsFunc(missingFrom(o.Executed, gtids), func(wanted gtidset.Interval) bool { return !o.isPast(wanted) })
}

// isPast reports whether a MariaDB replica has passed a transaction in its domain, or filters it out. A
// replica without a binary log knows only the last GTID of each domain, whichever server wrote it. A domain
// that it does not know may have been deleted, and counts as passed.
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
