package state

import (
	"iter"
	"slices"
	"strconv"
	"strings"
)

// span is some transactions of one source: of a MySQL server and perhaps a tag, as uuid or
// uuid:tag, or of a MariaDB server in a domain, as domain-server. The last of them is high.
type span struct {
	source    string
	between   string // what stands before a number there
	low, high int64
}

// spans reads a set as a server of either kind writes it. MariaDB names only the last
// transaction of each source.
func spans(set string) iter.Seq[span] {
	return func(yield func(span) bool) {
		for part := range strings.SplitSeq(set, ",") {
			part = strings.TrimSpace(part)
			uuid, rest, ofMySQL := strings.Cut(part, ":")
			if !ofMySQL {
				i := strings.LastIndexByte(part, '-')
				if n, err := strconv.ParseInt(part[i+1:], 10, 64); i > 0 && err == nil && !yield(span{part[:i], "-", 0, n}) {
					return
				}
				continue
			}
			source := uuid
			for piece := range strings.SplitSeq(rest, ":") {
				low, high, isRange := strings.Cut(piece, "-")
				from, err := strconv.ParseInt(low, 10, 64)
				if err != nil { // a tag, which holds for the intervals after it
					source = uuid + ":" + piece
					continue
				}
				to := from
				if isRange {
					to, _ = strconv.ParseInt(high, 10, 64)
				}
				if !yield(span{source, ":", from, to}) {
					return
				}
			}
		}
	}
}

// ContainsGTID says that a set has one transaction; never one without a name.
func ContainsGTID(set, gtid string) bool {
	for range spans(gtid) {
		return len(lackedBy(set, gtid)) == 0
	}
	return false
}

// lackedBy are those of some transactions that a set does not have.
func lackedBy(set, gtids string) (lacked []span) {
	for s := range spans(gtids) {
		lacked = append(lacked, s)
	}
	for s := range spans(set) {
		lacked = slices.DeleteFunc(lacked, func(w span) bool {
			return s.low <= w.high && w.high <= s.high && strings.EqualFold(s.source, w.source)
		})
		if len(lacked) == 0 {
			return nil
		}
	}
	return lacked
}

// reaches says that who had written one of these last had written the other before.
func reaches(now, was string) bool {
	for w := range spans(was) {
		if !slices.ContainsFunc(slices.Collect(spans(now)), func(n span) bool { return n.source == w.source && n.high >= w.high }) {
			return false
		}
	}
	return true
}

// LastGTIDsOf are the last transactions in a set that a server has written itself, of each tag or
// domain, joined by commas. Who has them has what that server had.
func LastGTIDsOf(set, server string) string {
	return lastOf(set, func(source string) bool { return isOf(source, server) })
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

// AllWrittenBy says that a server has written all of some transactions itself.
func AllWrittenBy(set, server string) bool {
	for s := range spans(set) {
		if !isOf(s.source, server) {
			return false
		}
	}
	return true
}

// WrittenOn returns the part of a set that a server has written itself.
func WrittenOn(set, server string) string {
	var parts []string
	for part := range strings.SplitSeq(set, ",") {
		if part = strings.TrimSpace(part); part != "" && AllWrittenBy(part, server) {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ",")
}

// isOf says that the source of some transactions is a server.
func isOf(source, server string) bool {
	if id, ofMariaDB := strings.CutPrefix(server, "server-id:"); ofMariaDB {
		return strings.HasSuffix(source, "-"+id)
	}
	uuid, _, _ := strings.Cut(source, ":")
	return strings.EqualFold(uuid, server)
}

// lastOf are the last transactions of those sources. Where numbers are missing, that is the
// one before the first gap too: MySQL goes on there.
func lastOf(set string, of func(source string) bool) string {
	first, last := map[string]span{}, map[string]span{}
	for s := range spans(set) {
		if !of(s.source) {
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
			out = append(out, source+s.between+strconv.FormatInt(n, 10))
		}
	}
	slices.Sort(out)
	return strings.Join(out, ",")
}

// hasAll says that this server has executed all of some transactions, but for those that it
// passes over on purpose.
func (o *Observation) hasAll(gtids string) bool {
	return !slices.ContainsFunc(lackedBy(o.Executed, gtids), func(w span) bool { return !o.isPast(w) })
}

// isPast says that a replica of MariaDB has come past a transaction in its domain, or leaves
// it out. One that keeps no log knows only the last of each domain, whoever wrote it; and one
// of which it has nothing may have been tidied away.
func (o *Observation) isPast(w span) bool {
	if o.Flavor != mariadb || o.Replicated == "" {
		return false
	}
	domain, server, _ := strings.Cut(w.source, "-")
	if src := o.Source(); src != nil && src.leavesOut(domain, server) {
		return true
	}
	for s := range spans(o.Replicated) {
		if strings.HasPrefix(s.source, domain+"-") {
			return s.high >= w.high
		}
	}
	return true
}

// pending says that this server has received what it has not applied yet.
func (o *Observation) pending() bool {
	src := o.Source()
	return src != nil && src.Retrieved != "" && !o.hasAll(lastOf(src.Retrieved, func(string) bool { return true }))
}
