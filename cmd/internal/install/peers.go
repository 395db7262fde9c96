package install

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"resilver/cmd/internal/bundle"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/watchdog/model"
)

const (
	// firstResponseTimeout limits the first request to a node. A node that is not installed yet never responds.
	firstResponseTimeout = 3 * time.Second
	// peerQueryTimeout limits all requests together. A node that tests its connection to a dead node takes five seconds
	// to answer.
	peerQueryTimeout = 12 * time.Second
)

// PeerInfo combines the answers of the cluster's reachable sidecars.
type PeerInfo struct {
	// Primary is a node whose server is writable and has no source. It is empty if no node reports that.
	Primary string
	// HadPrimary is set if a node knows of a recorded primary, whether or not that is available now.
	HadPrimary bool
	// NameConflicts lists the host:port addresses at which a sidecar with this node's name responds.
	NameConflicts []string
	// ClockOffsets has an entry for each node that responded: how far its clock is ahead of this host's, accurate to
	// about a second.
	ClockOffsets map[string]time.Duration
}

// QueryPeers queries the sidecars of the given nodes in parallel, using the certificate that cfg names.
func QueryPeers(ctx context.Context, cfg *config.Config, nodes []bundle.Node) PeerInfo {
	addresses := map[string]string{}
	for _, n := range nodes {
		addresses[n.Name] = net.JoinHostPort(n.Address, strconv.Itoa(cfg.Cluster.PeerPort))
	}

	port, err := openPeerPort(cfg, addresses)
	if err != nil {
		return PeerInfo{} // the sidecar will report what is wrong with the certificates
	}
	defer func() { _ = port.Close() }()

	ctx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
	defer cancel()

	combined := PeerInfo{ClockOffsets: map[string]time.Duration{}}
	var mu sync.Mutex
	var queries sync.WaitGroup
	for name, address := range addresses {
		queries.Go(func() {
			answer := PeerInfo{}
			if name == cfg.Node.Name {
				answer.probeOwnAddress(ctx, port.Client(), name, address)
			} else {
				answer.queryNode(ctx, port.Client(), name)
			}

			mu.Lock()
			defer mu.Unlock()
			combined.merge(answer)
		})
	}
	queries.Wait()
	return combined
}

// openPeerPort returns a port for requests to other sidecars, with the certificate that cfg names. addresses maps node
// names to peer addresses.
func openPeerPort(cfg *config.Config, addresses map[string]string) (*peer.Port, error) {
	return peer.Listen(peer.Options{
		Address:  "127.0.0.1:0",
		Cluster:  cfg.Cluster.Name,
		Node:     cfg.Node.Name,
		Arbiter:  cfg.Node.Arbiter,
		CAFile:   cfg.Cluster.TLS.CA,
		CertFile: cfg.Cluster.TLS.Cert,
		KeyFile:  cfg.Cluster.TLS.Key,
		Nodes:    func() map[string]string { return addresses },
		Logger:   slog.New(slog.DiscardHandler),
	})
}

// probeOwnAddress sets info.NameConflicts if a sidecar with this node's name, self, already responds at the address
// planned for this node. It asks directly, because the other nodes may not know of that sidecar yet.
func (info *PeerInfo) probeOwnAddress(ctx context.Context, client *peer.Client, self, address string) {
	ctx, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()

	if check := client.CheckPort(ctx, self, address); check.Err == "" {
		info.NameConflicts = []string{address}
	}
}

// queryNode queries the sidecar of the named node, and stores the results in info. ClockOffsets gets the offset of that
// node's clock. Primary is set if that node is the primary, and HadPrimary if it knows of one. NameConflicts gets the
// addresses at which that node can reach a sidecar with the local node's name. A failed request leaves its fields
// empty.
func (info *PeerInfo) queryNode(ctx context.Context, client *peer.Client, name string) {
	firstCtx, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()
	offset, err := client.ClockOffset(firstCtx, name)
	if err != nil {
		return
	}
	info.ClockOffsets = map[string]time.Duration{name: offset}

	if state, err := client.State(ctx, name); err == nil {
		info.HadPrimary = state.Report.Epoch > 0
		if state.Observation.Writable() && len(state.Observation.Sources) == 0 {
			info.Primary = name
		}
	}

	result, err := client.PeerCheck(ctx, name) // it reports no addresses unless this node is a member
	if err != nil {
		return
	}
	for _, check := range result.PortChecks {
		if check.Port == model.PortPeer && check.Err == "" {
			info.NameConflicts = append(info.NameConflicts, check.Address)
		}
	}
}

// merge adds what one node has reported, the parameter answer, to the combined results in info.
func (info *PeerInfo) merge(answer PeerInfo) {
	if answer.Primary != "" {
		info.Primary = answer.Primary
	}
	info.HadPrimary = info.HadPrimary || answer.HadPrimary
	info.NameConflicts = append(info.NameConflicts, answer.NameConflicts...)
	for name, offset := range answer.ClockOffsets {
		info.ClockOffsets[name] = offset
	}
}
