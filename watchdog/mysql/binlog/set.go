package binlog

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// gtidSetBuilder collects GTIDs and formats them compactly as a set that the server accepts. It does not normalise or
// compare sets; package gtidset does that.
type gtidSetBuilder struct {
	mariadb   bool
	lists     []string // complete sets, such as a log's previous GTIDs
	intervals map[gtidset.Source][]interval
}

// interval is an inclusive range of sequence numbers.
type interval struct{ first, last uint64 }

// add adds one GTID, in the form uuid:7, uuid:tag:7 or domain-server-7.
func (s *gtidSetBuilder) add(gtid string) error {
	source, n, err := gtidset.Cut(gtid)
	if err != nil {
		return err
	}
	if s.intervals == nil {
		s.intervals = map[gtidset.Source][]interval{}
	}

	intervals := s.intervals[source]
	last := len(intervals) - 1
	switch {
	case s.mariadb && last >= 0: // the highest number stands for all of that source
		intervals[0].last = max(intervals[0].last, n)
	case last >= 0 && intervals[last].last+1 == n:
		intervals[last].last = n
	default:
		intervals = append(intervals, interval{n, n})
	}
	s.intervals[source] = intervals
	return nil
}

// addSet adds all GTIDs of a set that is given as text.
func (s *gtidSetBuilder) addSet(gtidSet string) {
	if gtidSet != "" {
		s.lists = append(s.lists, gtidSet)
	}
}

func (s *gtidSetBuilder) String() string {
	parts := slices.Clone(s.lists)
	for _, source := range slices.Sorted(maps.Keys(s.intervals)) {
		intervals := s.intervals[source]
		if s.mariadb {
			parts = append(parts, fmt.Sprintf("%s-%d", source, intervals[0].last))
			continue
		}

		text := string(source)
		for _, i := range intervals {
			text += fmt.Sprintf(":%d", i.first)
			if i.last > i.first {
				text += fmt.Sprintf("-%d", i.last)
			}
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ",")
}
