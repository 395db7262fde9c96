package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

var errStopped = errors.New("gossip was stopped")

// Start opens the port and begins to look for the configured nodes; it does
// not wait for them. The context bounds the start alone; Stop ends it.
func (g *Gossip) Start(ctx context.Context) error {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()
	switch {
	case g.lifecycle.stopped:
		return errStopped
	case g.lifecycle.list != nil:
		return errors.New("gossip was started already")
	}
	run, stop := context.WithCancel(context.WithoutCancel(ctx))
	list, keys, err := g.createMemberlist(ctx, run)
	if err != nil {
		stop()
		return err
	}
	g.lifecycle.list, g.lifecycle.keys, g.lifecycle.stop = list, keys, stop
	g.wg.Go(func() { g.rejoinLoop(run, list) })
	if keys != nil && g.opts.KeyChanges != nil {
		g.wg.Go(func() { g.keyRotationLoop(run, keys) })
	}
	return nil
}

// smallClusterSize can all be told of each other's reports by a few packets a second.
const smallClusterSize = 7

func (g *Gossip) createMemberlist(ctx, run context.Context) (*memberlist.Memberlist, *memberlist.Keyring, error) {
	c := memberlist.DefaultLANConfig()
	c.Name, c.Label = g.opts.Name, g.opts.Cluster
	// Reports come once a second: what is more frequent, and a compressor made
	// for each packet of a few hundred bytes, only costs the idle machine.
	c.GossipInterval, c.EnableCompression = 500*time.Millisecond, false
	if len(g.opts.Join) > smallClusterSize {
		c.GossipInterval = 200 * time.Millisecond // as many reports have to get through
	}
	c.ProbeTimeout = 200 * time.Millisecond
	c.DeadNodeReclaimTime = 10 * time.Second
	d := delegate{g: g}
	c.Delegate, c.Events, c.Conflict = d, d, d
	c.Logger = newMemberlistLogger(g.log)
	if len(g.opts.Keys) > 0 {
		now := time.Now()
		keys := acceptedKeys(g.opts.Keys, g.localKeyChanges(now), now)
		var err error
		if c.Keyring, err = memberlist.NewKeyring(keys, keys[0]); err != nil {
			return nil, nil, fmt.Errorf("gossip keys: %w", err)
		}
	}
	if g.opts.configureMemberlist != nil {
		g.opts.configureMemberlist(c)
	}
	if err := g.openTransport(ctx, run, c); err != nil {
		return nil, nil, err
	}
	list, err := memberlist.Create(c)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("start gossip: %w", err), c.Transport.Shutdown())
	}
	return list, c.Keyring, nil
}

// openTransport opens the network that c is to use.
func (g *Gossip) openTransport(ctx, run context.Context, c *memberlist.Config) error {
	if g.opts.transport != nil {
		c.Transport = g.newTransport(run, g.opts.transport)
		return nil
	}
	var err error
	if c.AdvertiseAddr, err = resolveHost(ctx, g.opts.Advertise); err != nil {
		return fmt.Errorf("gossip address to advertise: %w", err)
	}
	// A free UDP port need not be free for TCP: with port 0 it is tried again.
	var nt *memberlist.NetTransport
	for range 10 {
		nt, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{g.opts.Bind},
			BindPort: g.opts.Port, Logger: c.Logger})
		if err == nil || g.opts.Port != 0 {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("open the gossip port: %w", err)
	}
	port := nt.GetAutoBindPort()
	c.BindAddr, c.BindPort, c.AdvertisePort = g.opts.Bind, port, port
	c.Transport = g.newTransport(run, nt)
	return nil
}

// resolveHost resolves a name to its first address; empty stays empty.
func resolveHost(ctx context.Context, host string) (string, error) {
	if host == "" || net.ParseIP(host) != nil {
		return host, nil
	}
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return "", err
	}
	return found[0], nil
}

// Stop ends gossip without a farewell. It may be called more than once, and
// before Start.
func (g *Gossip) Stop() {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()
	if g.lifecycle.stopped {
		return
	}
	g.lifecycle.stopped = true
	if g.lifecycle.list == nil {
		return
	}
	g.lifecycle.stop()
	g.wg.Wait()
	if err := g.lifecycle.list.Shutdown(); err != nil {
		g.log.Warn("cannot stop gossip", "err", err)
	}
}
