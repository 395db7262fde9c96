package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	// nameConflictLogInterval is how long another node of this node's own name is not
	// spoken of again.
	nameConflictLogInterval = time.Minute
	// maxPacketSize is memberlist's largest UDP payload; headroom is what it, the
	// encryption and the compound header may add to a message.
	maxPacketSize  = 1400
	packetOverhead = 100
)

// Options of a Gossip.
type Options struct {
	Name      string // this node's name
	Cluster   string // name of the cluster: members of another are refused
	Bind      string // IP address to listen on
	Advertise string // address the others find it at; empty: found from Bind
	Port      int    // TCP and UDP; 0: any free one
	// Keys encrypt gossip: the first is used, all are understood (ParseKeys).
	// None: plain text.
	Keys [][]byte
	// KeyChanges are the keys that came after those, the oldest first; may be nil.
	KeyChanges func() []KeyChange
	// Removed are the nodes that are no members any more: they are in no view, and not
	// missed. May be nil.
	Removed func() []model.Removal
	// Primary is the server that the group holds for the primary; may be nil.
	Primary func() *state.PrimaryRecord
	Join    []string // gossip addresses host:port of the configured nodes, this one may be among them
	// Certificates returns the expiry of this node's certificates, for its reports. It must not block, and may be nil.
	Certificates func() state.CertificateExpiry

	// What the others are told of this node once.
	PeerAddress string
	RaftID      string
	Version     string
	Arbiter     bool

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// transport replaces the network in tests, tune memberlist's pace.
	transport           memberlist.NodeAwareTransport
	configureMemberlist func(*memberlist.Config)
}

func (o *Options) validate() error {
	var errs []error
	if o.Name == "" || o.Cluster == "" {
		errs = append(errs, errors.New("a node name and a cluster name are required"))
	}
	if o.Logger == nil || o.Registerer == nil {
		errs = append(errs, errors.New("a logger and a registerer are required"))
	}
	return errors.Join(errs...)
}

// Member is a sidecar that is or was there.
type Member struct {
	Name          string
	GossipAddress string // host:port
	PeerAddress   string // host:port of its TLS port
	RaftID        string
	Version       string
	Arbiter       bool
	Alive         bool
	Since         time.Time // when it came to be alive, or ceased to be
}

// Gossip is this node's membership of the cluster.
type Gossip struct {
	opts    Options
	log     *slog.Logger
	meta    []byte
	reports *reportStore
	queue   *memberlist.TransmitLimitedQueue
	metrics metrics
	// keyAgreedAt is from when each key that the cluster changed to counts here; Start's
	// alone, then keyRotationLoop's.
	keyAgreedAt map[string]time.Time

	mu               sync.Mutex
	members          map[string]Member
	seedAddresses    map[string][]string // what each of Join was last resolved to
	lastNameConflict time.Time

	lifecycle struct {
		sync.Mutex
		list    *memberlist.Memberlist
		keys    *memberlist.Keyring
		stop    context.CancelFunc
		stopped bool
	}
	wg sync.WaitGroup
}

var _ model.Cluster = (*Gossip)(nil)

// New makes a Gossip that does nothing until it is started.
func New(o Options) (*Gossip, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if o.Removed == nil {
		o.Removed = func() []model.Removal { return nil }
	}
	if o.Primary == nil {
		o.Primary = func() *state.PrimaryRecord { return nil }
	}
	m, err := memberMeta{PeerAddress: o.PeerAddress, RaftID: o.RaftID, Version: o.Version, Arbiter: o.Arbiter}.encode()
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	g := &Gossip{opts: o, log: o.Logger, meta: m, members: map[string]Member{}, seedAddresses: map[string][]string{}, keyAgreedAt: map[string]time.Time{},
		reports: newReportStore(o.Name, maxPacketSize-packetOverhead-len(o.Cluster))}
	g.queue = &memberlist.TransmitLimitedQueue{NumNodes: func() int { return max(1, g.aliveCount()) }, RetransmitMult: 4}
	if g.metrics, err = newMetrics(o.Registerer, g); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return g, nil
}

// Members are all sidecars heard of, the dead and this one included, by name.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make([]Member, 0, len(g.members))
	for _, m := range g.members {
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// NeverSeen are the configured nodes, as Join has them, that were never heard
// since this one started. It waits for nothing: a name counts from when it was
// looked up.
func (g *Gossip) NeverSeen() []string {
	expected := g.Expected()
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(expected, func(seed string) bool {
		addresses, tried := g.seedAddresses[seed]
		return !tried || g.hasMemberAt(addresses, func(Member) bool { return true })
	})
}

// Expected are the configured nodes but for those that were removed.
func (g *Gossip) Expected() []string {
	gone := g.opts.Removed()
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(g.opts.Join), func(seed string) bool {
		addresses := g.seedAddresses[seed]
		return slices.ContainsFunc(gone, func(r model.Removal) bool { return r.Address == seed || slices.Contains(addresses, r.Address) }) &&
			!g.hasMemberAt(addresses, func(m Member) bool {
				return m.Alive && !slices.ContainsFunc(gone, func(r model.Removal) bool { return r.Node == m.Name })
			})
	})
}

// Seed is the entry of Join that means an address, else the address: a name in the list
// may not be found any more once its node is gone.
func (g *Gossip) Seed(address string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, seed := range g.opts.Join {
		if slices.Contains(g.seedAddresses[seed], address) {
			return seed
		}
	}
	return address
}

// View is the cluster as known here now (model.Cluster).
func (g *Gossip) View() state.View {
	v := state.View{Self: g.opts.Name, Nodes: map[string]state.NodeView{}, Primary: g.opts.Primary()}
	gone := g.opts.Removed()
	removed := func(node string) bool {
		return node != g.opts.Name && slices.ContainsFunc(gone, func(r model.Removal) bool { return r.Node == node })
	}
	v.Nodes[g.opts.Name] = state.NodeView{Report: state.Report{Node: g.opts.Name, Arbiter: g.opts.Arbiter}, Alive: true}
	for _, m := range g.Members() {
		if removed(m.Name) {
			continue
		}
		n := state.NodeView{Report: state.Report{Node: m.Name, Arbiter: m.Arbiter}, Address: m.GossipAddress,
			Alive: m.Alive || m.Name == g.opts.Name}
		if !n.Alive {
			n.GoneSince = state.StampOf(m.Since)
		}
		v.Nodes[m.Name] = n
	}
	g.reports.forEach(time.Now(), func(rep state.Report, age time.Duration) {
		if removed(rep.Node) {
			return
		}
		n := v.Nodes[rep.Node]
		n.Report, n.Age, n.HasReport = rep, age, true
		v.Nodes[rep.Node] = n
	})
	return v.SeparateArbiters().AfterRoleChange()
}

// Publish tells the others of this node (model.Cluster). Node and Seq are
// filled in. GTID sets that do not fit into a packet are left out on the way.
// A report that says nothing new is broadcast every 2.5 s.
func (g *Gossip) Publish(rep state.Report) {
	if g.opts.Certificates != nil {
		rep.Certificates = g.opts.Certificates().Due(time.Now())
	}

	b, err := g.reports.publish(rep)
	switch {
	case err != nil:
		g.log.Error("cannot publish health report", "err", err)
	case b == nil:
		g.log.Warn("health report is too large for a UDP packet; it is sent only with full state exchanges")
	case !g.reports.suppressRepeat(rep, time.Now()):
		g.queueBroadcast(g.opts.Name, b)
	}
}

func (g *Gossip) queueBroadcast(node string, msg []byte) {
	g.queue.QueueBroadcast(&reportBroadcast{node: node, msg: msg})
}

func (g *Gossip) mergeReport(s reportMessage, now time.Time) mergeResult {
	v := g.reports.merge(s, now)
	switch v {
	case reportAccepted:
		g.metrics.reports.WithLabelValues("fresh").Inc()
	case reportIgnored:
		g.metrics.reports.WithLabelValues("known").Inc()
	case reportNameConflict:
		g.recordNameConflict("")
	}
	return v
}

// recordNameConflict notes another sidecar of this node's name; address may be unknown.
func (g *Gossip) recordNameConflict(address string) {
	g.metrics.conflicts.Inc()
	now := time.Now()
	g.mu.Lock()
	first := g.lastNameConflict.IsZero() || elapsed(g.lastNameConflict, now) >= nameConflictLogInterval
	g.lastNameConflict = now
	g.mu.Unlock()
	if first {
		g.log.Error("another node uses the same node.name", "name", g.opts.Name, "address", address)
	}
}

// updateMember is called under memberlist's lock.
func (g *Gossip) updateMember(n *memberlist.Node, alive bool) {
	said := decodeMeta(n.Meta)
	m := Member{Name: n.Name, GossipAddress: n.Address(), PeerAddress: said.PeerAddress,
		RaftID: said.RaftID, Version: said.Version, Arbiter: said.Arbiter, Alive: alive, Since: time.Now()}
	g.mu.Lock()
	former, ok := g.members[n.Name]
	if ok && former.Alive == alive {
		m.Since = former.Since
	}
	g.members[n.Name] = m
	g.mu.Unlock()
	if !ok || former.Alive != alive {
		g.log.Info("member changed", "name", m.Name, "address", m.GossipAddress, "alive", alive)
	}
}

func (g *Gossip) aliveCount() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := 0
	for _, m := range g.members {
		if m.Alive {
			n++
		}
	}
	return n
}
