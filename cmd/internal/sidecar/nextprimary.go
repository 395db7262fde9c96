package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// primaryProbe is a primary whose sidecar is not heard: its server is asked itself before one
// takes its place that nobody follows.
type primaryProbe struct {
	mu      sync.Mutex
	address string
	asked   time.Time
	answers bool
}

// askedAgain is how soon it is asked once more: the leader looks for a new primary all the time.
const askedAgain = 5 * time.Second

// responds says whether the server at an address answers anybody.
func (p *primaryProbe) responds(address string) (alive bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.address == address && time.Since(p.asked) < askedAgain {
		return p.answers
	}
	p.answers = mysql.ProbeTCP(context.Background(), address) == nil
	p.address, p.asked = address, time.Now()
	return p.answers
}

// nextPrimary is asked while this node leads the group.
func (s *Sidecar) nextPrimary(members []string) *state.PrimaryRecord {
	view := s.gossip.View()
	next := state.NextPrimary(view, members, s.maxReportAge())
	address := view.PrimaryAddressToProbe(next, s.maxReportAge())
	if address == "" {
		return next
	}
	if s.silent.responds(address) {
		return nil
	}
	return state.NextPrimary(s.gossip.View(), members, s.maxReportAge()) // that may have taken a while
}
