package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

const (
	// nameConflictLogInterval is how long no name conflict must have occurred before one is logged again.
	nameConflictLogInterval = time.Minute
	// maxPacketSize is memberlist's largest UDP payload.
	maxPacketSize = 1400
	// packetOverhead is the most that memberlist, the encryption and the compound header add to a message.
	packetOverhead = 100
)

// Options configure a [Gossip].
type Options struct {
	Name      string // this node's name
	Cluster   string // the cluster's name; members of other clusters are refused
	Bind      string // the IP address to listen on
	Advertise string // the address at which other nodes reach this one; derived from Bind if empty
	Port      int    // the TCP and UDP port; 0 selects a free one

	// Directory is filled by this Gossip. It may be nil if nobody else reads it.
	Directory *Directory

	// Keys encrypt gossip (see [ParseKeys]). The first one is used for sending, and all are accepted. Without keys,
	// gossip is sent in plain text.
	Keys [][]byte
	// KeyChanges returns the keys that the cluster has agreed on to replace Keys, oldest first. It may be nil.
	KeyChanges func() []KeyChange
	// Removed returns the nodes that were removed from the cluster. They are left out of the view, and are not
	// reported as missing. It may be nil.
	Removed func() []model.Removal
	// Primary returns the cluster's record of its primary. It may be nil.
	Primary func() *state.PrimaryRecord
	// Join lists the seeds: the gossip addresses (host:port) of the configured nodes. It may include this node.
	Join []string
	// Certificates returns the expiry of this node's certificates, for its reports. It must not block, and may be nil.
	Certificates func() state.CertificateExpiry

	// The other nodes receive these four fields once, as this member's metadata.
	PeerAddress string
	RaftID      string
	Version     string
	Arbiter     bool

	Logger     *slog.Logger
	Registerer prometheus.Registerer

	// Tests set these to replace the network and to change memberlist's timing.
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

// Gossip tracks the members of the cluster and exchanges health reports with them.
type Gossip struct {
	opts      Options
	log       *slog.Logger
	meta      []byte // this node's encoded memberMeta
	directory *Directory
	reports   *reportStore // the directory's
	queue     *memberlist.TransmitLimitedQueue
	metrics   metrics
	// keyAgreedAt holds, for each rotated key, when the cluster agreed on it according to the local clock. It needs no
	// lock, because only Start and later keyRotationLoop use it.
	keyAgreedAt map[string]time.Time
	accepted    atomic.Bool // see Acceptance

	mu               sync.Mutex
	seedAddresses    map[string][]string // the addresses that each entry of Join last resolved to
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

// New returns a Gossip that does nothing until [Gossip.Start] is called.
func New(opts Options) (*Gossip, error) {
	if err := opts.validate(); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	if opts.Directory == nil {
		opts.Directory = NewDirectory(opts.Name, opts.Cluster)
	}
	if opts.Removed == nil {
		opts.Removed = func() []model.Removal { return nil }
	}
	if opts.Primary == nil {
		opts.Primary = func() *state.PrimaryRecord { return nil }
	}

	meta, err := memberMeta{
		PeerAddress: opts.PeerAddress,
		RaftID:      opts.RaftID,
		Version:     opts.Version,
		Arbiter:     opts.Arbiter,
		Protocol:    state.CurrentProtocol,
	}.encode()
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}

	g := &Gossip{
		opts:          opts,
		log:           opts.Logger,
		meta:          meta,
		directory:     opts.Directory,
		seedAddresses: map[string][]string{},
		keyAgreedAt:   map[string]time.Time{},
		reports:       opts.Directory.reports,
	}
	g.queue = &memberlist.TransmitLimitedQueue{
		NumNodes:       func() int { return max(1, g.directory.aliveCount()) },
		RetransmitMult: 4,
	}

	g.metrics, err = newMetrics(opts.Registerer, g)
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	return g, nil
}

// Members returns all sidecars seen so far, including dead ones and this one, sorted by name.
func (g *Gossip) Members() []Member { return g.directory.Members() }

// View returns the members and their latest reports, without removed nodes. This node is always included, even if it
// was removed. Arbiters (nodes without mysqld) are listed separately. A former primary is shown as read-only if its
// last report predates its replacement. It implements [model.Cluster].
func (g *Gossip) View() state.View {
	self := g.opts.Name
	view := state.View{Self: self, Nodes: map[string]state.NodeView{}, Primary: g.opts.Primary()}
	removals := g.opts.Removed()
	isHidden := func(node string) bool { return node != self && isRemoved(removals, node) }

	view.Nodes[self] = state.NodeView{Report: state.Report{Node: self, Arbiter: g.opts.Arbiter}, Alive: true, Protocol: state.CurrentProtocol}
	for _, member := range g.Members() {
		if isHidden(member.Name) {
			continue
		}
		node := state.NodeView{
			Report:   state.Report{Node: member.Name, Arbiter: member.Arbiter},
			Address:  member.GossipAddress,
			Alive:    member.Alive || member.Name == self,
			Protocol: member.Protocol,
		}
		if !node.Alive {
			node.GoneSince = state.StampOf(member.Since)
		}
		view.Nodes[member.Name] = node
	}

	g.reports.forEach(time.Now(), func(report state.Report, age time.Duration, run state.HeardRun) {
		if isHidden(report.Node) {
			return
		}
		node := view.Nodes[report.Node]
		node.Report = report
		node.Age = age
		node.HasReport = true
		node.HeardRun = run
		view.Nodes[report.Node] = node
	})
	return view.SeparateArbiters().AfterRoleChange()
}

func isRemoved(removals []model.Removal, node string) bool {
	return slices.ContainsFunc(removals, func(r model.Removal) bool { return r.Node == node })
}

// Publish stores and broadcasts this node's health report. It first fills in Node and Seq, and the expiry times of this
// node's certificate and CA if they expire soon. The broadcast omits GTID sets that do not fit into a packet. An
// unchanged report is broadcast only every 2.5 s. It implements [model.Cluster].
func (g *Gossip) Publish(report state.Report) {
	if g.opts.Certificates != nil {
		report.Certificates = g.opts.Certificates().Due(time.Now())
	}

	encoded, err := g.reports.publish(report)
	switch {
	case err != nil:
		g.log.Error("cannot publish health report", "err", err)
	case encoded == nil:
		g.log.Warn("health report is too large for a UDP packet; it is sent only with full state exchanges")
	case !g.reports.isRecentRepeat(report, time.Now()):
		g.queueBroadcast(g.opts.Name, encoded)
	}
}

// queueBroadcast queues an encoded report about node, replacing any earlier one that is still queued.
func (g *Gossip) queueBroadcast(node string, msg []byte) {
	g.queue.QueueBroadcast(&reportBroadcast{node: node, msg: msg})
}

// mergeReport stores a received report if it is new, and counts the outcome in the metrics.
func (g *Gossip) mergeReport(msg reportMessage, now time.Time) mergeResult {
	result := g.reports.merge(msg, now)
	switch result {
	case reportAccepted:
		g.metrics.reports.WithLabelValues("fresh").Inc()
	case reportIgnored:
		g.metrics.reports.WithLabelValues("known").Inc()
	case reportNameConflict:
		g.recordNameConflict("")
	}
	return result
}

// recordNameConflict counts in the metrics that another sidecar uses this node's name. It logs an error too, unless the
// previous conflict was less than nameConflictLogInterval ago. address is the other sidecar's, or empty if that is
// unknown.
func (g *Gossip) recordNameConflict(address string) {
	g.metrics.conflicts.Inc()
	now := time.Now()

	g.mu.Lock()
	shouldLog := g.lastNameConflict.IsZero() || elapsed(g.lastNameConflict, now) >= nameConflictLogInterval
	g.lastNameConflict = now
	g.mu.Unlock()

	if shouldLog {
		g.log.Error("another node uses the same node.name", "name", g.opts.Name, "address", address)
	}
}

// updateMember records that a member has joined, changed or left. It runs under memberlist's lock.
func (g *Gossip) updateMember(node *memberlist.Node, alive bool) {
	meta := decodeMeta(node.Meta)
	member := Member{
		Name:          node.Name,
		GossipAddress: node.Address(),
		PeerAddress:   meta.PeerAddress,
		RaftID:        meta.RaftID,
		Version:       meta.Version,
		Protocol:      cmp.Or(meta.Protocol, state.ProtocolOfVersion(meta.Version)),
		Arbiter:       meta.Arbiter,
		Alive:         alive,
		Since:         time.Now(),
	}

	livenessChanged := g.directory.update(member)
	g.reports.setSeen(seenMembersOf(g.Members()))
	if livenessChanged {
		g.log.Info("member changed", "name", member.Name, "address", member.GossipAddress, "alive", alive)
	}
}
