package state

import (
	"iter"
	"slices"
	"strconv"
	"strings"
)

// gtidInterval is a range of transactions from one originating server.
type gtidInterval struct {
	source    string // MySQL: uuid or uuid:tag. MariaDB: domain-server_id
	separator string // between the source and a sequence number
	low       int64
	high      int64 // inclusive
}

// gtidIntervals parses a MySQL or MariaDB GTID set. MariaDB lists only the last transaction of each source.
func gtidIntervals(set string) iter.Seq[gtidInterval] {
	return func(yield func(gtidInterval) bool) {
		for part := range strings.SplitSeq(set, ",") {
			part = strings.TrimSpace(part)
			uuid, rest, ofMySQL := strings.Cut(part, ":")
			if !ofMySQL {
				i := strings.LastIndexByte(part, '-')
				if n, err := strconv.ParseInt(part[i+1:], 10, 64); i > 0 && err == nil && !yield(gtidInterval{part[:i], "-", 0, n}) {
					return
				}
				continue
			}
			source := uuid
			for piece := range strings.SplitSeq(rest, ":") {
				low, high, isRange := strings.Cut(piece, "-")
				from, err := strconv.ParseInt(low, 10, 64)
				if err != nil { // a tag, which applies to the intervals after it
					source = uuid + ":" + piece
					continue
				}
				to := from
				if isRange {
					to, _ = strconv.ParseInt(high, 10, 64)
				}
				if !yield(gtidInterval{source, ":", from, to}) {
					return
				}
			}
		}
	}
}

// ContainsGTID reports whether set contains gtid. It is false for an empty gtid.
func ContainsGTID(set, gtid string) bool {
	for range gtidIntervals(gtid) {
		return len(missingFrom(set, gtid)) == 0
	}
	return false
}

// missingFrom returns the intervals of gtids whose last transaction is not in set.
func missingFrom(set, gtids string) (missing []gtidInterval) {
	for s := range gtidIntervals(gtids) {
		missing = append(missing, s)
	}

	for s := range gtidIntervals(set) {
		missing = slices.DeleteFunc(missing, func(wanted gtidInterval) bool {
			return s.low <= wanted.high && wanted.high <= s.high && strings.EqualFold(s.source, wanted.source)
		})
		if len(missing) == 0 {
			return nil
		}
	}
	return missing
}

// isAtOrAfter reports whether a server's current position has reached its previous one for every source.
func isAtOrAfter(current, previous string) bool {
	for wanted := range gtidIntervals(previous) {
		if !slices.ContainsFunc(slices.Collect(gtidIntervals(current)), func(n gtidInterval) bool {
			return n.source == wanted.source && n.high >= wanted.high
		}) {
			return false
		}
	}
	return true
}

// LastGTIDsOf returns the last GTIDs in set that originated on server, per tag or domain, joined by commas. A
// replica that has them has caught up with that server.
func LastGTIDsOf(set, server string) string {
	return lastGTIDs(set, func(source string) bool { return belongsTo(source, server) })
}

// WhyCannotCatchUp says why a server cannot get the transactions that it lacks by replication; empty if it
// can. A replica skips events with its own server_id, so a former primary would silently stay
// without those that it had written itself and lost in a crash.
func WhyCannotCatchUp(lacks string, server Observation) string {
	if newest := LastGTIDsOf(lacks, server.ServerUUID); newest != "" {
		return "it has lost transactions that it wrote itself, up to " + newest + ", and replication would skip them"
	}
	return ""
}

// AllWrittenBy reports whether every transaction in set originated on server.
func AllWrittenBy(set, server string) bool {
	for s := range gtidIntervals(set) {
		if !belongsTo(s.source, server) {
			return false
		}
	}
	return true
}

// WrittenOn returns the part of set that originated on server.
func WrittenOn(set, server string) string {
	var parts []string
	for part := range strings.SplitSeq(set, ",") {
		if part = strings.TrimSpace(part); part != "" && AllWrittenBy(part, server) {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ",")
}

// belongsTo reports whether a GTID source denotes server, which is an [Observation.ServerUUID].
func belongsTo(source, server string) bool {
	if id, ofMariaDB := strings.CutPrefix(server, "server-id:"); ofMariaDB {
		return strings.HasSuffix(source, "-"+id)
	}
	uuid, _, _ := strings.Cut(source, ":")
	return strings.EqualFold(uuid, server)
}

// lastGTIDs returns the last GTID of each selected source. If a source has gaps, it also returns the GTID
// before the first gap, because MySQL continues numbering there.
func lastGTIDs(set string, include func(source string) bool) string {
	first, last := map[string]gtidInterval{}, map[string]gtidInterval{}
	for s := range gtidIntervals(set) {
		if !include(s.source) {
			continue
		}
		if _, seen := first[s.source]; !seen {
			first[s.source] = s
		}
		if s.high > last[s.source].high {
			last[s.source] = s
		}
	}

	var out []string
	for source, s := range last {
		for _, n := range slices.Compact([]int64{first[source].high, s.high}) {
			out = append(out, source+s.separator+strconv.FormatInt(n, 10))
		}
	}

	slices.Sort(out)
	return strings.Join(out, ",")
}

// hasAll reports whether the server has executed all of gtids, except those that it is configured to skip.
func (o *Observation) hasAll(gtids string) bool {
	return !slices.ContainsFunc(missingFrom(o.Executed, gtids), func(wanted gtidInterval) bool { return !o.isPast(wanted) })
}

// isPast reports whether a MariaDB replica has passed a transaction in its domain, or filters it out. A
// replica without a binary log knows only the last GTID of each domain, whichever server wrote it. A domain
// that it does not know may have been deleted, and counts as passed.
func (o *Observation) isPast(wanted gtidInterval) bool {
	if o.Flavor != mariadb || o.Replicated == "" {
		return false
	}

	domain, server, _ := strings.Cut(wanted.source, "-")
	if src := o.Source(); src != nil && src.filtersOut(domain, server) {
		return true
	}

	for s := range gtidIntervals(o.Replicated) {
		if strings.HasPrefix(s.source, domain+"-") {
			return s.high >= wanted.high
		}
	}
	return true
}

// hasUnapplied reports whether the server has received transactions that it has not applied yet.
func (o *Observation) hasUnapplied() bool {
	src := o.Source()
	return src != nil && src.Retrieved != "" && !o.hasAll(lastGTIDs(src.Retrieved, func(string) bool { return true }))
}
