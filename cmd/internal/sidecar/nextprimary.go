package sidecar

import (
	"context"
	"sync"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// silentPrimary is a primary whose sidecar is not heard: its server is asked itself before one
// takes its place that nobody follows.
type silentPrimary struct {
	mu      sync.Mutex
	address string
	asked   time.Time
	answers bool
}

// askedAgain is how soon it is asked once more: the leader looks for a new primary all the time.
const askedAgain = 5 * time.Second

// is says whether the server at an address answers anybody.
func (p *silentPrimary) is(address string) (alive bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.address == address && time.Since(p.asked) < askedAgain {
		return p.answers
	}
	p.answers = mysql.Knock(context.Background(), address) == nil
	p.address, p.asked = address, time.Now()
	return p.answers
}

// nextPrimary is asked while this node leads the group.
func (s *Sidecar) nextPrimary(members []string) *state.PrimaryRecord {
	view := s.gossip.View()
	next := state.NextPrimary(view, members, s.fresh())
	address := view.Unheard(next, s.fresh())
	if address == "" {
		return next
	}
	if s.silent.is(address) {
		return nil
	}
	return state.NextPrimary(s.gossip.View(), members, s.fresh()) // that may have taken a while
}
