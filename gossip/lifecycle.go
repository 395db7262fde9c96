package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// smallClusterSize is the largest cluster in which a few packets a second are enough to spread all reports.
const smallClusterSize = 7

var errStopped = errors.New("gossip was stopped")

// Start opens the gossip port, and begins to join the configured nodes in the background. ctx limits only the startup.
// Gossip then runs until [Gossip.Stop] is called.
func (g *Gossip) Start(ctx context.Context) error {
	g.lifecycle.Lock()
	defer g.lifecycle.Unlock()
	switch {
	case g.lifecycle.stopped:
		return errStopped
	case g.lifecycle.list != nil:
		return errors.New("gossip was started already")
	}

	runCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	list, keyring, err := g.createMemberlist(ctx, runCtx)
	if err != nil {
		stop()
		return err
	}
	g.lifecycle.list = list
	g.lifecycle.keys = keyring
	g.lifecycle.stop = stop

	g.wg.Go(func() { g.rejoinLoop(runCtx, list) })
	g.wg.Go(func() { g.announceLoop(runCtx, list) })
	if keyring != nil && g.opts.KeyChanges != nil {
		g.wg.Go(func() { g.keyRotationLoop(runCtx, keyring) })
	}
	return nil
}

// createMemberlist opens the port and starts memberlist. ctx limits the startup, and runCtx the lifetime of the
// connections. The keyring is nil if gossip is not encrypted.
func (g *Gossip) createMemberlist(ctx, runCtx context.Context) (*memberlist.Memberlist, *memberlist.Keyring, error) {
	config, err := g.memberlistConfig()
	if err != nil {
		return nil, nil, err
	}
	if err := g.openTransport(ctx, runCtx, config); err != nil {
		return nil, nil, err
	}

	list, err := memberlist.Create(config)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("start gossip: %w", err), config.Transport.Shutdown())
	}
	return list, config.Keyring, nil
}

// memberlistConfig returns memberlist's configuration, except for the transport and its addresses.
func (g *Gossip) memberlistConfig() (*memberlist.Config, error) {
	config := memberlist.DefaultLANConfig()
	config.Name = g.opts.Name
	config.Label = g.opts.Cluster

	// A node publishes one report a second. Gossiping more often, or creating a compressor for each packet of a few
	// hundred bytes, would only put load on an idle machine.
	config.GossipInterval = 500 * time.Millisecond
	config.EnableCompression = false
	if len(g.opts.Join) > smallClusterSize {
		config.GossipInterval = 200 * time.Millisecond // more nodes have more reports to spread
	}
	config.ProbeTimeout = 200 * time.Millisecond
	// A member's name is free for a new address as soon as the old one is declared dead. 0 would mean never.
	config.DeadNodeReclaimTime = time.Nanosecond

	callbacks := delegate{g: g}
	config.Delegate = callbacks
	config.Events = callbacks
	config.Conflict = callbacks
	config.Logger = newMemberlistLogger(g.log)

	if len(g.opts.Keys) > 0 {
		now := time.Now()
		keys := acceptedKeys(g.opts.Keys, g.localKeyChanges(now), now)
		keyring, err := memberlist.NewKeyring(keys, keys[0])
		if err != nil {
			return nil, fmt.Errorf("gossip keys: %w", err)
		}
		config.Keyring = keyring
	}

	if g.opts.configureMemberlist != nil {
		g.opts.configureMemberlist(config)
	}
	return config, nil
}

// openTransport opens the TCP and UDP port, and stores the transport and its addresses in config. ctx limits the
// startup, and runCtx the lifetime of the connections.
func (g *Gossip) openTransport(ctx, runCtx context.Context, config *memberlist.Config) error {
	if g.opts.transport != nil {
		config.Transport = g.newTransport(runCtx, g.opts.transport)
		return nil
	}

	var err error
	config.AdvertiseAddr, err = resolveHost(ctx, g.opts.Advertise)
	if err != nil {
		return fmt.Errorf("gossip address to advertise: %w", err)
	}

	// An automatically chosen port may be free for only one of TCP and UDP, so port 0 is retried.
	var netTransport *memberlist.NetTransport
	for range 10 {
		netTransport, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{g.opts.Bind},
			BindPort:  g.opts.Port,
			Logger:    config.Logger,
		})
		if err == nil || g.opts.Port != 0 {
			break
		}
	}
	if err != nil {
		return fmt.Errorf("open the gossip port: %w", err)
	}

	port := netTransport.GetAutoBindPort()
	config.BindAddr = g.opts.Bind
	config.BindPort = port
	config.AdvertisePort = port
	config.Transport = g.newTransport(runCtx, netTransport)
	return nil
}

// resolveHost returns the first IP address of a host name. An IP address or an empty string is returned unchanged.
func resolveHost(ctx context.Context, host string) (string, error) {
	if host == "" || net.ParseIP(host) != nil {
		return host, nil
	}

	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return "", err
	}
	return ips[0], nil
}

// Stop shuts gossip down without announcing to the other members that this node leaves. It may be called more than
// once, and before [Gossip.Start].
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
