package state

import "strings"

// CountBeyond counts the transactions of a GTID set that another set lacks. For MariaDB both must be
// complete GTID states, and the count assumes that sequence numbers have no gaps.
func CountBeyond(set, other string) int64 {
	if strings.Contains(set, ":") {
		return countIntervals(set, other)
	}
	return countSequences(set, other)
}

func countIntervals(set, other string) (count int64) {
	for s := range gtidIntervals(set) {
		count += s.high - s.low + 1
		for o := range gtidIntervals(other) {
			if strings.EqualFold(s.source, o.source) {
				count -= max(0, min(s.high, o.high)-max(s.low, o.low)+1)
			}
		}
	}
	return count
}

// countSequences counts from the last transaction of each domain that both sets have. All servers
// share a domain's sequence, so the difference between one server's numbers would be too high.
func countSequences(set, other string) (count int64) {
	reached := map[string]int64{}
	for o := range gtidIntervals(other) {
		reached[o.source] = max(reached[o.source], o.high)
	}

	lastShared := map[string]int64{}
	lastMissing := map[string]int64{}
	for s := range gtidIntervals(set) {
		domain, _, _ := strings.Cut(s.source, "-")
		lastShared[domain] = max(lastShared[domain], min(s.high, reached[s.source]))
		if s.high > reached[s.source] {
			lastMissing[domain] = max(lastMissing[domain], s.high)
		}
	}

	for domain, last := range lastMissing {
		count += max(1, last-lastShared[domain])
	}
	return count
}
