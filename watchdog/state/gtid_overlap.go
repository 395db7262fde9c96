package state

import (
	"fmt"
	"strings"

	"resilver/watchdog/gtidset"
)

// CommonGTIDs returns the transactions that are in both sets.
func CommonGTIDs(a, b string) string {
	var common []string
	for x := range gtidset.Intervals(a) {
		for y := range gtidset.Intervals(b) {
			first := max(x.First, y.First)
			last := min(x.Last, y.Last)
			switch {
			case !x.Source.Equal(y.Source) || first > last:
			case x.MariaDB:
				common = append(common, x.GTID(last))
			default:
				common = append(common, fmt.Sprintf("%s-%d", x.GTID(first), last))
			}
		}
	}
	return strings.Join(common, ",")
}

// LastGTIDs returns the last GTID of each originating server in set, per tag or domain, joined by commas. If a server's
// GTIDs have gaps, the one before the first gap is included too.
func LastGTIDs(set string) string {
	return lastGTIDs(set, func(gtidset.Source) bool { return true })
}

// NextSequence returns the number that a MariaDB server at position gives to its next transaction in a domain.
func NextSequence(position, domain string) uint64 {
	var last uint64
	for s := range gtidset.Intervals(position) {
		if s.Source.Domain() == domain {
			last = max(last, s.Last)
		}
	}
	return last + 1
}

// WrittenSince returns the part of a GTID set that the given server can have written after it had reached the given
// GTID position. On MySQL the position is ignored. On MariaDB, the server's GTIDs from before the position are left
// out. They may be transactions that an earlier failover discarded, because a MariaDB server uses the same server_id
// each time it is the primary.
func WrittenSince(set, server, position string) string {
	var parts []string
	for part := range gtidset.Elements(WrittenOn(set, server)) {
		source, number, _ := gtidset.Cut(part)
		if gtidset.IsMySQL(part) || number >= NextSequence(position, source.Domain()) {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, ",")
}
