package install

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"

	"resilver/cmd/internal/version"
	"resilver/config"
	"resilver/gossip/consensus"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// refuseOutdatedPeers refuses to start this release beside running sidecars that are too old to work with it. The
// primary could lose its lease in such a cluster. deploy/packages/check-peers.sh does the same for the packages.
func (p *planner) refuseOutdatedPeers(ctx context.Context) error {
	if p.QueryProtocols == nil {
		return nil
	}
	protocols := p.QueryProtocols(ctx, p.Config)
	if protocols[p.Config.Node.Name] >= state.CurrentProtocol {
		return nil // this release runs here already, so the installation changes no mixture
	}

	var outdated []string
	for _, node := range slices.Sorted(maps.Keys(protocols)) {
		if node != p.Config.Node.Name && protocols[node] < state.PreviousProtocol {
			outdated = append(outdated, node)
		}
	}
	if len(outdated) == 0 || p.packageHasOtherRelease(ctx) {
		return nil
	}
	return fmt.Errorf("resilver on %[1]s is older than %[2]s, and cannot run in one cluster with this release. "+
		"Fix: upgrade every node to %[2]s first. Or stop all sidecars, upgrade every node, and start them again; "+
		"with automatic failover, first follow \"Upgrade from 0.5 or earlier\" in docs/upgrade.md, or the primary becomes read-only",
		strings.Join(outdated, ", "), state.PreviousSeries)
}

// packageHasOtherRelease reports whether the sidecar will run a package's binary of another release than this one.
func (p *planner) packageHasOtherRelease(ctx context.Context) bool {
	if !p.packaged || p.binaryPath == p.Binary {
		return false
	}
	out, err := p.Run(ctx, p.binaryPath, "version")
	return err == nil && !slices.Contains(strings.Fields(out), version.String())
}

// QueryProtocols returns the protocol version of each sidecar of the cluster that responds, by node name. It asks them
// directly, because the local sidecar may be stopped, or not installed yet.
func QueryProtocols(ctx context.Context, cfg *config.Config) map[string]int {
	port, err := openPeerPort(cfg, nil)
	if err != nil {
		return nil // the sidecar will report what is wrong with the certificates
	}
	defer func() { _ = port.Close() }()

	addresses := knownPeerAddresses(ctx, cfg)
	ctx, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()

	protocols := map[string]int{}
	var mu sync.Mutex
	var queries sync.WaitGroup
	for _, address := range addresses {
		queries.Go(func() {
			node, protocol, err := consensus.QueryProtocol(ctx, port.Client().CallConsensus, cfg.Cluster.Name, address)
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				protocols[node] = protocol
			}
		})
	}
	queries.Wait()
	return protocols
}

// knownPeerAddresses returns the peer addresses of the nodes in cluster.join, and of those that the local sidecar
// knows. cluster.join can lack nodes that were added later.
func knownPeerAddresses(ctx context.Context, cfg *config.Config) []string {
	var addresses []string
	for _, entry := range cfg.Cluster.Join {
		host, portText, _ := net.SplitHostPort(entry)
		if gossipPort, err := strconv.Atoi(portText); err == nil {
			// The peer port differs from the gossip port by the same offset on every node.
			peerPort := gossipPort + cfg.Cluster.PeerPort - cfg.Cluster.GossipPort
			addresses = append(addresses, net.JoinHostPort(host, strconv.Itoa(peerPort)))
		}
	}

	ctx, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()
	if sidecar, err := admin.Dial(cfg.Admin.Socket); err == nil {
		known, _ := sidecar.Nodes(ctx) // it may be stopped, or older than this request
		for _, member := range known.Nodes {
			if member.Address != "" {
				addresses = append(addresses, member.Address)
			}
		}
	}

	slices.Sort(addresses)
	return slices.Compact(addresses)
}
