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
	// firstResponseTimeout is how long another node has to say anything. Those that were not
	// installed yet do not.
	firstResponseTimeout = 3 * time.Second
	// peerQueryTimeout bounds all questions: a node that tries the way to a dead one answers
	// after five seconds.
	peerQueryTimeout = 12 * time.Second
)

// PeerInfo is what the sidecars of a cluster say that answer.
type PeerInfo struct {
	Primary string // the node whose server is the primary; empty: none says so
	// HadPrimary is set if a node knows of a recorded primary, whether or not that is available now.
	HadPrimary bool
	// NameConflicts are where a sidecar with the name of this node answers now, as host:port.
	NameConflicts []string
	// ClockOffsets is how far the clock of each is ahead of this machine's, to about a second.
	ClockOffsets map[string]time.Duration
}

// QueryPeers asks all nodes that a bundle lists, with its certificate.
func QueryPeers(ctx context.Context, cfg *config.Config, nodes []bundle.Node) PeerInfo {
	addresses := map[string]string{}
	for _, n := range nodes {
		addresses[n.Name] = net.JoinHostPort(n.Address, strconv.Itoa(cfg.Cluster.PeerPort))
	}
	port, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: cfg.Cluster.Name, Node: cfg.Node.Name, Arbiter: cfg.Node.Arbiter,
		CAFile: cfg.Cluster.TLS.CA, CertFile: cfg.Cluster.TLS.Cert, KeyFile: cfg.Cluster.TLS.Key,
		Nodes: func() map[string]string { return addresses }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return PeerInfo{} // the sidecar will say so of these certificates
	}
	defer func() { _ = port.Close() }()
	ctx, cancel := context.WithTimeout(ctx, peerQueryTimeout)
	defer cancel()
	out := PeerInfo{ClockOffsets: map[string]time.Duration{}}
	var mu sync.Mutex
	var all sync.WaitGroup
	for name, address := range addresses {
		all.Go(func() {
			said := PeerInfo{}
			if name == cfg.Node.Name {
				said.probeOwnAddress(ctx, port.Client(), name, address)
			} else {
				said.queryNode(ctx, port.Client(), name)
			}
			mu.Lock()
			defer mu.Unlock()
			out.merge(said)
		})
	}
	all.Wait()
	return out
}

// probeOwnAddress looks for a node of this one's name where the bundle has it: the others may not
// know of it yet.
func (o *PeerInfo) probeOwnAddress(ctx context.Context, client *peer.Client, self, address string) {
	ctx, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()
	if way := client.CheckPort(ctx, self, address); way.Err == "" {
		o.NameConflicts = []string{address}
	}
}

func (o *PeerInfo) queryNode(ctx context.Context, client *peer.Client, name string) {
	first, cancel := context.WithTimeout(ctx, firstResponseTimeout)
	defer cancel()
	ahead, err := client.ClockOffset(first, name)
	if err != nil {
		return
	}
	o.ClockOffsets = map[string]time.Duration{name: ahead}
	if state, err := client.State(ctx, name); err == nil {
		o.HadPrimary = state.Report.Epoch > 0
		if state.Observation.Writable() && len(state.Observation.Sources) == 0 {
			o.Primary = name
		}
	}
	said, err := client.PeerCheck(ctx, name) // nothing of a node that is no member
	if err != nil {
		return
	}
	for _, way := range said.PortChecks {
		if way.Port == model.PortPeer && way.Err == "" {
			o.NameConflicts = append(o.NameConflicts, way.Address)
		}
	}
}

func (o *PeerInfo) merge(said PeerInfo) {
	if said.Primary != "" {
		o.Primary = said.Primary
	}
	o.HadPrimary = o.HadPrimary || said.HadPrimary
	o.NameConflicts = append(o.NameConflicts, said.NameConflicts...)
	for name, ahead := range said.ClockOffsets {
		o.ClockOffsets[name] = ahead
	}
}
