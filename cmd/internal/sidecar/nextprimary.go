package sidecar

import (
	"context"
	"net"
	"strconv"
	"sync"
	"time"

	"resilver/watchdog/replica"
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
	host, port, err := net.SplitHostPort(address)
	number, wrong := strconv.Atoi(port)
	if err != nil || wrong != nil {
		return false
	}
	err = replica.TryLogin(context.Background(), replica.SourceConfig{Host: host, Port: number})
	p.address, p.asked, p.answers = address, time.Now(), replica.Answers(err)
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
