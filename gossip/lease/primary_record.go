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
}

// place is 0 where there is no record.
func (p *primacy) place() uint64 {
	if p == nil {
		return 0
	}
	return p.Epoch
}

// appoint records another primary. It counts only after the record that its asker saw.
func (s *ledger) appoint(serial uint64, c command) answer {
	if c.Primary == nil || c.Primary.Node == "" || c.Primary.Server == "" {
		return invalid("no server that is the primary")
	}
	if c.Was != s.Primary.place() {
		return answer{Code: codeStale}
	}
	next := c.Primary.PrimaryRecord
	next.Node, next.Server, next.By, next.Since = cut(next.Node), cut(next.Server), cut(next.By), s.stamp()
	next.Epoch = max(serial, c.Was+1) // which may be of a log that was longer, before a majority was lost
	var former []string
	if was := s.Primary; was != nil {
		if was.Node == next.Node && was.Server == next.Server {
			next.Since = was.Since
		}
		former = append(slices.Clone(was.Former), was.Server)
	}
	former = slices.DeleteFunc(former, func(id string) bool { return slices.Contains(c.Primary.Former, id) })
	former = append(former, c.Primary.Former...)
	former = slices.DeleteFunc(former, func(id string) bool { return id == next.Server })
	former = former[max(0, len(former)-maxFormer):]
	s.Primary = &primacy{PrimaryRecord: next, Former: former}
	return answer{Code: codeOK}
}
