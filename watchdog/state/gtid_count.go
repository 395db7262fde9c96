package state

import "resilver/watchdog/gtidset"

// CountBeyond counts the transactions of a GTID set that another set lacks. For MariaDB both must be
// complete GTID states, and the count assumes that sequence numbers have no gaps.
func CountBeyond(set, other string) int64 {
	if gtidset.IsMySQL(set) {
		return countMySQLBeyond(set, other)
	}
	return countMariaDBBeyond(set, other)
}

// countMySQLBeyond counts the transactions that are in the first MySQL GTID set but not in the second.
func countMySQLBeyond(set, other string) (count int64) {
	for s := range gtidset.Intervals(set) {
		count += int64(s.Last - s.First + 1)
		for o := range gtidset.Intervals(other) {
			if s.Source.Equal(o.Source) {
				count -= max(0, int64(min(s.Last, o.Last))-int64(max(s.First, o.First))+1)
			}
		}
	}
	return count
}

// countMariaDBBeyond counts the transactions that are in the first MariaDB GTID state but not in the second. In each
// domain, it counts from the last transaction that both have, whichever server wrote it. All servers share a domain's
// sequence, so the difference between one server's numbers in the two states would be too high.
func countMariaDBBeyond(set, other string) (count int64) {
	reached := map[gtidset.Source]uint64{}
	for o := range gtidset.Intervals(other) {
		reached[o.Source] = max(reached[o.Source], o.Last)
	}

	lastShared := map[string]uint64{}
	lastMissing := map[string]uint64{}
	for s := range gtidset.Intervals(set) {
		domain := s.Source.Domain()
		lastShared[domain] = max(lastShared[domain], min(s.Last, reached[s.Source]))
		if s.Last > reached[s.Source] {
			lastMissing[domain] = max(lastMissing[domain], s.Last)
		}
	}

	for domain, last := range lastMissing {
		count += max(1, int64(last)-int64(lastShared[domain]))
	}
	return count
}
