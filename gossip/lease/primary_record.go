package lease

import (
	"slices"

	"resilver/watchdog/state"
)

// maxFormer bounds how many servers are remembered that once were the primary.
const maxFormer = 32

// primacy is the group's record of its primary.
type primacy struct {
	state.PrimaryRecord
	Former []string `json:"former,omitempty"` // ids of the servers that were it before, the last one last
	// Index is its place in the log, by which records are told apart and ordered.
	Index uint64 `json:"index"`
}

// place is 0 where there is no record.
func (p *primacy) place() uint64 {
	if p == nil {
		return 0
	}
	return p.Index
}

// appoint records another primary. What a leader found by itself counts only after the
// record that it saw: it may have been deposed meanwhile. An operator's word always counts.
func (s *ledger) appoint(serial uint64, c command) answer {
	if c.Primary == nil || c.Primary.Node == "" || c.Primary.Server == "" {
		return invalid("no server that is the primary")
	}
	if c.Primary.By == "" && c.Was != s.Primary.place() {
		return answer{Code: codeStale}
	}
	next := c.Primary.PrimaryRecord
	next.Node, next.Server, next.By, next.Since = cut(next.Node), cut(next.Server), cut(next.By), s.stamp()
	var former []string
	if was := s.Primary; was != nil {
		if was.Node == next.Node && was.Server == next.Server {
			next.Since = was.Since
		}
		serial = max(serial, was.Index+1) // which may be of a log that was longer, before a majority was lost
		former = append(slices.Clone(was.Former), was.Server)
	}
	former = slices.DeleteFunc(former, func(id string) bool { return slices.Contains(c.Primary.Former, id) })
	former = append(former, c.Primary.Former...)
	former = slices.DeleteFunc(former, func(id string) bool { return id == next.Server })
	former = former[max(0, len(former)-maxFormer):]
	s.Primary = &primacy{PrimaryRecord: next, Former: former, Index: serial}
	return answer{Code: codeOK}
}
