package role

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model/modeltest"
)

// rows is a set of simulated transactions, each of which writes one numbered row. The ranges are sorted by number,
// and adjacent ranges of one writer are merged.
type rows []rowRange

// rowRange is the rows from one number up to and including another, which one server has written.
type rowRange struct {
	writer   string
	from, to int
}

// parseRows converts a GTID set to rows.
func parseRows(set string) (parsed rows) {
	for interval := range gtidset.Intervals(set) {
		writer := modeltest.NameOf(interval.Source.UUID())
		parsed = append(parsed, rowRange{writer, int(interval.First), int(interval.Last)})
	}
	return parsed.with(nil) // A GTID set is sorted by UUID, but rows must be sorted by number.
}

// String formats the rows as a GTID set.
func (a rows) String() string {
	var parts []string
	for _, r := range a {
		parts = append(parts, modeltest.UUID(r.writer)+":"+strconv.Itoa(r.from)+"-"+strconv.Itoa(r.to))
	}
	return strings.Join(parts, ",")
}

// with returns the union of a and b.
func (a rows) with(b rows) (union rows) {
	all := slices.Concat(a, b)
	slices.SortFunc(all, func(x, y rowRange) int { return cmp.Compare(x.from, y.from) })

	for _, r := range all {
		if last := len(union) - 1; last >= 0 && union[last].writer == r.writer && r.from <= union[last].to+1 {
			union[last].to = max(union[last].to, r.to)
		} else {
			union = append(union, r)
		}
	}
	return union
}

// without returns the rows of a whose numbers are not in b.
func (a rows) without(b rows) (rest rows) {
	for _, r := range a {
		for _, removed := range b {
			if removed.to < r.from || removed.from > r.to {
				continue
			}
			if removed.from > r.from {
				rest = append(rest, rowRange{r.writer, r.from, removed.from - 1})
			}
			r.from = removed.to + 1
		}
		if r.from <= r.to {
			rest = append(rest, r)
		}
	}
	return rest
}

func (a rows) contains(b rows) bool { return len(b.without(a)) == 0 }

func (a rows) count() (n int) {
	for _, r := range a {
		n += r.to - r.from + 1
	}
	return n
}

// last returns the highest row number, or 0 for an empty set.
func (a rows) last() int {
	if len(a) == 0 {
		return 0
	}
	return a[len(a)-1].to
}

func uuidsOf(names []string) (uuids []string) {
	for _, name := range names {
		uuids = append(uuids, modeltest.UUID(name))
	}
	return uuids
}
