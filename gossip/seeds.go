package gossip

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// rejoinInterval is how often configured nodes that are not live members are
	// joined again: memberlist itself never does after a cut of half a minute.
	rejoinInterval = 30 * time.Second
	// While this node is alone it looks for the others at a growing pace.
	minJoinBackoff = 500 * time.Millisecond
	maxJoinBackoff = 5 * time.Second
	resolveTimeout = 3 * time.Second
)

func (g *Gossip) rejoinLoop(ctx context.Context, list *memberlist.Memberlist) {
	alone := minJoinBackoff
	for {
		g.joinSeeds(ctx, list)
		wait := rejoinInterval
		if len(g.opts.Join) > 0 && g.aliveCount() < 2 {
			wait, alone = alone, min(2*alone, maxJoinBackoff)
		} else {
			alone = minJoinBackoff
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
	}
}

// joinSeeds joins every configured node that is not a live member, all at once:
// one that swallows packets does not hold up the others.
func (g *Gossip) joinSeeds(ctx context.Context, list *memberlist.Memberlist) {
	var wg sync.WaitGroup
	for _, seed := range g.opts.Join {
		wg.Go(func() { g.joinSeed(ctx, list, seed) })
	}
	wg.Wait()
}

// joinSeed resolves a name anew: the address behind it may have changed.
func (g *Gossip) joinSeed(ctx context.Context, list *memberlist.Memberlist, seed string) {
	addresses, err := resolveHostPort(ctx, seed)
	if g.rememberSeed(seed, addresses) {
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

// resolveHostPort turns a seed host:port into addresses ip:port.
func resolveHostPort(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{seed}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	hosts, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	out := make([]string, 0, len(hosts))
	for _, h := range hosts {
		out = append(out, net.JoinHostPort(h, port))
	}
	return out, nil
}

// rememberSeed says that a live member, this one included, has one of a seed's
// addresses. They are remembered: a name may be lost with its node.
func (g *Gossip) rememberSeed(seed string, addresses []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(addresses) > 0 || g.seedAddresses[seed] == nil {
		g.seedAddresses[seed] = addresses
	}
	return g.hasMemberAt(addresses, func(m Member) bool { return m.Alive })
}

// hasMemberAt is called with mu held.
func (g *Gossip) hasMemberAt(addresses []string, fits func(Member) bool) bool {
	for _, m := range g.members {
		if slices.Contains(addresses, m.GossipAddress) && fits(m) {
			return true
		}
	}
	return false
}
