package gossip

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"resilver/watchdog/model"
)

const (
	// rejoinInterval is how often this node joins the seeds that are not live members. memberlist itself never
	// reconnects after a network partition of half a minute.
	rejoinInterval = 30 * time.Second
	// While this node is the only live member, it retries sooner, with exponential backoff between these limits.
	minJoinBackoff = 500 * time.Millisecond
	maxJoinBackoff = 5 * time.Second

	resolveTimeout = 3 * time.Second
)

// ExpectedSeeds returns the configured gossip addresses ([Options.Join]), except those of removed nodes. A removed
// node's address is included again once a live member that was not removed has taken it over.
func (g *Gossip) ExpectedSeeds() []string {
	removals := g.opts.Removed()
	isCurrentMember := func(m Member) bool { return m.Alive && !isRemoved(removals, m.Name) }

	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.opts.Join), func(seed string) bool {
		addresses := g.seedAddresses[seed]
		wasRemoved := slices.ContainsFunc(removals, func(r model.Removal) bool {
			return r.Address == seed || slices.Contains(addresses, r.Address)
		})
		return wasRemoved && !g.hasMemberAt(addresses, isCurrentMember)
	})
}

// NeverSeenSeeds returns the configured gossip addresses ([Options.Join]) at which no member has been seen since this
// sidecar started, except those of removed nodes. It does not block, so it omits an entry until the first attempt to
// resolve it has finished.
func (g *Gossip) NeverSeenSeeds() []string {
	expected := g.ExpectedSeeds()

	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(expected, func(seed string) bool {
		addresses, lookedUp := g.seedAddresses[seed]
		return !lookedUp || g.hasMemberAt(addresses, func(Member) bool { return true })
	})
}

// SeedForAddress returns the entry of [Options.Join] that resolved to address, or address itself if there is none. When
// a node is removed from the cluster, that entry must be recorded in place of its IP address. The host name may stop
// resolving once the node is gone, and the entry could then no longer be matched to the removed node.
func (g *Gossip) SeedForAddress(address string) string {
	g.mu.Lock()
	defer g.mu.Unlock()

	for _, seed := range g.opts.Join {
		if slices.Contains(g.seedAddresses[seed], address) {
			return seed
		}
	}
	return address
}

// rejoinLoop periodically joins the configured nodes that are not live members, until ctx is cancelled.
func (g *Gossip) rejoinLoop(ctx context.Context, list *memberlist.Memberlist) {
	backoff := minJoinBackoff
	for {
		g.joinSeeds(ctx, list)

		wait := rejoinInterval
		isAlone := len(g.opts.Join) > 0 && g.directory.aliveCount() < 2
		if isAlone {
			wait = backoff
			backoff = min(2*backoff, maxJoinBackoff)
		} else {
			backoff = minJoinBackoff
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// joinSeeds joins every configured node that is not a live member. It joins them concurrently, so that an address that
// drops packets does not delay the others.
func (g *Gossip) joinSeeds(ctx context.Context, list *memberlist.Memberlist) {
	var wg sync.WaitGroup
	for _, seed := range g.opts.Join {
		wg.Go(func() { g.joinSeed(ctx, list, seed) })
	}
	wg.Wait()
}

// joinSeed joins one configured node, unless it is already a live member. It resolves the seed each time, because the
// address of a host name may have changed.
func (g *Gossip) joinSeed(ctx context.Context, list *memberlist.Memberlist, seed string) {
	addresses, err := resolveHostPort(ctx, seed)
	isLive := g.rememberSeed(seed, addresses)
	if isLive {
		return
	}

	if err == nil {
		_, err = list.Join(addresses)
	}
	if err != nil {
		g.metrics.rejoins.WithLabelValues("failed").Inc()
		if ctx.Err() == nil {
			g.log.Debug("cannot join a configured node", "seed", seed, "err", err)
		}
		return
	}

	g.metrics.rejoins.WithLabelValues("joined").Inc()
	g.log.Debug("joined a configured node", "seed", seed)
}

// resolveHostPort resolves host:port to a list of ip:port.
func resolveHostPort(ctx context.Context, hostPort string) ([]string, error) {
	host, port, err := net.SplitHostPort(hostPort)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{hostPort}, nil
	}

	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}

	addresses := make([]string, 0, len(ips))
	for _, ip := range ips {
		addresses = append(addresses, net.JoinHostPort(ip, port))
	}
	return addresses, nil
}

// rememberSeed stores the addresses that a seed (an entry of [Options.Join]) has resolved to. It reports whether a live
// member, possibly this one, has one of them. After a failed lookup it keeps the previous addresses, because a host
// name may disappear with its node.
func (g *Gossip) rememberSeed(seed string, addresses []string) (isLive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if len(addresses) > 0 || g.seedAddresses[seed] == nil {
		g.seedAddresses[seed] = addresses
	}
	return g.hasMemberAt(addresses, func(m Member) bool { return m.Alive })
}

// hasMemberAt reports whether the function matches returns true for a member that has one of the gossip addresses.
func (g *Gossip) hasMemberAt(addresses []string, matches func(Member) bool) bool {
	for _, member := range g.Members() {
		if slices.Contains(addresses, member.GossipAddress) && matches(member) {
			return true
		}
	}
	return false
}
