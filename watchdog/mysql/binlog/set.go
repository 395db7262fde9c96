package binlog

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
)

// gtidSetBuilder collects transactions one by one and writes them down shortly, as a list
// that a server of the flavour reads. It only gathers: comparing is for those
// who know what a set is.
type gtidSetBuilder struct {
	mariadb   bool
	lists     []string                      // lists, as a log's head has them
	intervals map[gtidset.Source][]interval // by what stands before the number
}

// interval are numbers from first through last.
type interval struct{ first, last uint64 }

// add takes one transaction, as source:7, source:tag:7, or domain-server-7.
func (s *gtidSetBuilder) add(gtid string) error {
	writer, n, err := gtidset.Cut(gtid)
	if err != nil {
		return err
	}
	if s.intervals == nil {
		s.intervals = map[gtidset.Source][]interval{}
	}
	of := s.intervals[writer]
	switch last := len(of) - 1; {
	case s.mariadb && last >= 0: // of one writer the largest stands for all
		of[0].last = max(of[0].last, n)
	case last >= 0 && of[last].last+1 == n:
		of[last].last = n
	default:
		of = append(of, interval{n, n})
	}
	s.intervals[writer] = of
	return nil
}

// addList takes a whole list.
func (s *gtidSetBuilder) addList(list string) {
	if list != "" {
		s.lists = append(s.lists, list)
	}
}

func (s *gtidSetBuilder) String() string {
	parts := slices.Clone(s.lists)
	for _, of := range slices.Sorted(maps.Keys(s.intervals)) {
		spans := s.intervals[of]
		if s.mariadb {
			parts = append(parts, fmt.Sprintf("%s-%d", of, spans[0].last))
			continue
		}
		text := string(of)
		for _, sp := range spans {
			if text += fmt.Sprintf(":%d", sp.first); sp.last > sp.first {
				text += fmt.Sprintf("-%d", sp.last)
			}
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ",")
}
