package gossip

import (
	"cmp"
	"net"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// Member is a sidecar that this node has seen, whether it is still alive or not.
type Member struct {
	Name          string
	GossipAddress string // host:port
	PeerAddress   string // host:port of its TLS port
	RaftID        string
	Version       string
	Protocol      int // see [state.CurrentProtocol]
	Arbiter       bool
	Alive         bool
	Since         time.Time // when Alive last changed
}

// Directory holds the members and their reports, as a [Gossip] receives them. It exists before the peer port and Raft,
// which need it, and which Gossip needs in turn. Unlike [Gossip.View], it does not hide removed nodes.
type Directory struct {
	reports *reportStore

	mu      sync.Mutex
	members map[string]Member
}

// NewDirectory returns the empty Directory of the named node.
func NewDirectory(node, cluster string) *Directory {
	return &Directory{reports: newReportStore(node, maxPacketSize-packetOverhead-len(cluster)), members: map[string]Member{}}
}

// Members returns all sidecars seen so far, including dead ones and this one, sorted by name.
func (d *Directory) Members() []Member {
	d.mu.Lock()
	defer d.mu.Unlock()

	members := make([]Member, 0, len(d.members))
	for _, member := range d.members {
		members = append(members, member)
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return members
}

// PeerAddresses returns the peer port addresses of the members that are alive, by name.
func (d *Directory) PeerAddresses() map[string]string {
	addresses := map[string]string{}
	for _, m := range d.Members() {
		if m.Alive && m.PeerAddress != "" {
			addresses[m.Name] = m.PeerAddress
		}
	}
	return addresses
}

// ResolvePeerAddress returns the ip:port of the live member that advertises peerAddress, or "" if there is none. A
// member advertises both of its ports at one host, whose IP address gossip knows and probes. DNS may still answer with
// a former address.
func (d *Directory) ResolvePeerAddress(peerAddress string) string {
	for _, m := range d.Members() {
		if !m.Alive || m.PeerAddress != peerAddress {
			continue
		}
		ip, _, ipErr := net.SplitHostPort(m.GossipAddress)
		_, port, portErr := net.SplitHostPort(peerAddress)
		if ipErr == nil && portErr == nil {
			return net.JoinHostPort(ip, port)
		}
	}
	return ""
}

// DownSince returns when contact with a member was lost. It is zero if the member is alive or was never seen.
func (d *Directory) DownSince(node string) state.Stamp {
	d.mu.Lock()
	defer d.mu.Unlock()

	member, known := d.members[node]
	if !known || member.Alive {
		return state.Stamp{}
	}
	return state.StampOf(member.Since)
}

// Idle returns the nodes whose last report shows a reachable mysqld, and no rebuild or similar operation.
func (d *Directory) Idle() map[string]bool {
	idle := map[string]bool{}
	d.reports.forEach(time.Now(), func(report state.Report, _ time.Duration, _ state.HeardRun) {
		idle[report.Node] = report.Reachable && report.Progress == nil
	})
	return idle
}

// update stores a member. It keeps the stored Since, unless the member is new or Alive has changed.
func (d *Directory) update(member Member) (livenessChanged bool) {
	d.mu.Lock()
	defer d.mu.Unlock()

	previous, known := d.members[member.Name]
	livenessChanged = !known || previous.Alive != member.Alive
	if !livenessChanged {
		member.Since = previous.Since
	}
	d.members[member.Name] = member
	return livenessChanged
}

// aliveCount returns the number of live members, including this one.
func (d *Directory) aliveCount() int {
	d.mu.Lock()
	defer d.mu.Unlock()

	count := 0
	for _, member := range d.members {
		if member.Alive {
			count++
		}
	}
	return count
}
