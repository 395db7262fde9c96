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
	// firstWord is how long another node has to say anything. Those that were not
	// installed yet do not.
	firstWord = 3 * time.Second
	// askLimit bounds all questions: a node that tries the way to a dead one answers
	// after five seconds.
	askLimit = 12 * time.Second
)

// Others is what the sidecars of a cluster say that answer.
type Others struct {
	Primary string // the node whose server is the primary; empty: none says so
	// Namesakes are where a sidecar with the name of this node answers now, as host:port.
	Namesakes []string
	// Ahead is how far the clock of each is ahead of this machine's, to about a second.
	Ahead map[string]time.Duration
}

// AskOthers asks all nodes that a bundle lists, with its certificate.
func AskOthers(ctx context.Context, cfg *config.Config, nodes []bundle.Node) Others {
	addresses := map[string]string{}
	for _, n := range nodes {
		addresses[n.Name] = net.JoinHostPort(n.Address, strconv.Itoa(cfg.Cluster.PeerPort))
	}
	port, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: cfg.Cluster.Name, Node: cfg.Node.Name,
		CAFile: cfg.Cluster.TLS.CA, CertFile: cfg.Cluster.TLS.Cert, KeyFile: cfg.Cluster.TLS.Key,
		Nodes: func() map[string]string { return addresses }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return Others{} // the sidecar will say so of these certificates
	}
	defer func() { _ = port.Close() }()
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	out := Others{Ahead: map[string]time.Duration{}}
	var mu sync.Mutex
	var all sync.WaitGroup
	for name, address := range addresses {
		all.Go(func() {
			said := Others{}
			if name == cfg.Node.Name {
				said.reach(ctx, port.Client(), name, address)
			} else {
				said.ask(ctx, port.Client(), name)
			}
			mu.Lock()
			defer mu.Unlock()
			out.add(said)
		})
	}
	all.Wait()
	return out
}

// reach looks for a node of this one's name where the bundle has it: the others may not
// know of it yet.
func (o *Others) reach(ctx context.Context, client *peer.Client, self, address string) {
	ctx, cancel := context.WithTimeout(ctx, firstWord)
	defer cancel()
	if way := client.Reach(ctx, self, address); way.Err == "" {
		o.Namesakes = []string{address}
	}
}

func (o *Others) ask(ctx context.Context, client *peer.Client, name string) {
	first, cancel := context.WithTimeout(ctx, firstWord)
	defer cancel()
	ahead, err := client.Clock(first, name)
	if err != nil {
		return
	}
	o.Ahead = map[string]time.Duration{name: ahead}
	if state, err := client.State(ctx, name); err == nil && state.Observation.Writable() && len(state.Observation.Sources) == 0 {
		o.Primary = name
	}
	said, err := client.Checkup(ctx, name) // nothing of a node that is no member
	if err != nil {
		return
	}
	for _, way := range said.Ways {
		if way.Port == model.PortPeer && way.Err == "" {
			o.Namesakes = append(o.Namesakes, way.Address)
		}
	}
}

func (o *Others) add(said Others) {
	if said.Primary != "" {
		o.Primary = said.Primary
	}
	o.Namesakes = append(o.Namesakes, said.Namesakes...)
	for name, ahead := range said.Ahead {
		o.Ahead[name] = ahead
	}
}
