package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// PrimaryRecord is the server that the group holds for the primary. It outlives crashes,
// and does not change because another server accepts writes, too.
type PrimaryRecord struct {
	Node   string `json:"node"`
	Server string `json:"server"` // its server_uuid
	Since  Stamp  `json:"since"`
	By     string `json:"by,omitempty"` // the operator who said so; empty: the group found it
	// Epoch tells it from every other record, and is larger than that of all before it.
	Epoch uint64 `json:"index"`
	// RoleChange is the one under way, or the one by which this server is the primary; nil: none.
	RoleChange *RoleChange `json:"switch,omitempty"`
	// Lease is nil where it is not failed over. With one no promotion by others moves the record.
	Lease *WriteLease `json:"lease,omitempty"`
}

// Matches says that the record is of this node's server.
func (p *PrimaryRecord) Matches(n NodeView) bool {
	return p != nil && n.Node == p.Node && (n.ServerUUID == p.Server || n.ServerUUID == "")
}

// NextPrimary is the server that the group should hold for the primary from now on, nil
// where nothing is to change. members are all nodes of the group.
//
// The first one is found by the roles. After that only a server that an operator or a
// tool has promoted takes the place of another: an old primary that comes back accepts
// writes as well, but has done so since its start. One that never stopped keeps its place for
// as long as a server follows it, or none has followed the other.
func NextPrimary(v View, members []string, fresh time.Duration) *PrimaryRecord {
	if v.Primary == nil {
		return firstPrimary(v, members, fresh)
	}
	if v.Primary.ChangeInProgress() {
		return nil
	}
	was := v.Nodes[v.Primary.Node]
	if was.Fresh(fresh) && was.Reachable && was.Writable && !v.Primary.Matches(was) && v.feeds(was, fresh) {
		return recordOf(was) // the same node, whose server has got another id
	}
	if v.Primary.By != "" && v.PrimaryAvailable(fresh) {
		if len(v.followersNow(was, fresh)) > 0 {
			return recordOf(was) // what an operator said has come true: from now on it may be left again
		}
		return nil
	}
	next := v.NamesWhere(func(_ string, n NodeView) bool {
		// A look from before a switch shows the old primary open, and followed.
		return v.opened(n, fresh) == ExternallyPromoted && (v.Primary.RoleChange == nil || n.Epoch >= v.Primary.Epoch)
	})
	if len(next) != 1 || v.Primary.Lease != nil {
		return nil
	}
	return recordOf(v.Nodes[next[0]])
}

// PrimaryAddressToProbe is the address of the recorded primary's server where its sidecar is silent, and next
// would take its place though nobody follows that, or a replica still goes on by the old one: only
// the server itself can say that it lives.
func (v View) PrimaryAddressToProbe(next *PrimaryRecord, fresh time.Duration) (address string) {
	if next == nil || v.Primary == nil || next.Node == v.Primary.Node {
		return ""
	}
	was := v.Nodes[v.Primary.Node]
	if was.Fresh(fresh) || len(v.followersNow(v.Nodes[next.Node], fresh)) > 0 && !v.feeds(was, fresh) {
		return ""
	}
	return was.SQLAddress
}

// firstPrimary is the one node that has the role, once every member was heard.
func firstPrimary(v View, members []string, fresh time.Duration) *PrimaryRecord {
	if len(members) == 0 || slices.ContainsFunc(members, func(name string) bool { n := v.Nodes[name]; return !n.HasReport }) {
		return nil
	}
	primaries := v.NamesWhere(func(name string, n NodeView) bool {
		return n.Writable && RoleOf(v, name, fresh).Role == RolePrimary
	})
	if len(primaries) != 1 || v.Nodes[primaries[0]].ServerUUID == "" {
		return nil
	}
	return recordOf(v.Nodes[primaries[0]])
}

func recordOf(n NodeView) *PrimaryRecord { return &PrimaryRecord{Node: n.Node, Server: n.ServerUUID} }

// promoted says that a statement has opened the node's server to writers, and that it
// follows nobody. A source may be left configured, with its threads stopped.
func (v View) promoted(n NodeView, fresh time.Duration) bool {
	return n.Fresh(fresh) && n.Reachable && n.Writable && n.Promoted && n.ServerUUID != "" && (n.Channels == 0 || n.Channels == 1 && n.BothStopped)
}

// leads says that a node accepts writes and follows nobody.
func (v View) leads(n NodeView, fresh time.Duration) bool {
	return n.Fresh(fresh) && n.Reachable && n.Writable && (n.Channels == 0 || n.BothStopped)
}

// PrimaryElsewhere is the node that the group has on record, empty where that is this one, or
// none.
func (v View) PrimaryElsewhere() string {
	if v.Primary == nil || v.Primary.Node == v.Self {
		return ""
	}
	return v.Primary.Node
}

// WritablePrimaries names the nodes that are the primary now, whatever this one is itself: the server
// that the group has on record, if it accepts writes, and no other. Before there is a
// record these are all that accept writes.
func (v View) WritablePrimaries(fresh time.Duration) []string {
	return v.NamesWhere(func(_ string, n NodeView) bool {
		return n.Fresh(fresh) && n.Writable && (v.Primary == nil || v.Primary.Matches(n))
	})
}

// PrimaryAvailable says that the recorded primary is there, and accepts writes.
func (v View) PrimaryAvailable(fresh time.Duration) bool {
	if v.Primary == nil {
		return false
	}
	n := v.Nodes[v.Primary.Node]
	return v.Primary.Matches(n) && (v.leads(n, fresh) || n.ProbeInconclusive(fresh))
}

// ProbeInconclusive says that a server does not answer its sidecar, which says nothing of its clients:
// it has no connection left, refuses the account, or is slow for a moment.
func (n *NodeView) ProbeInconclusive(fresh time.Duration) bool {
	if !n.Fresh(fresh) || n.Reachable {
		return false
	}
	s := n.ReportedState()
	hangs := s.Has(ProbeTimedOut) || s.Is(HostFault)
	return !s.Is(Dead) && (!hangs || n.Time.Sub(n.Since.Time) < fresh)
}

// followersNow are the servers that answer and replicate from n by what they say now.
func (v View) followersNow(n NodeView, fresh time.Duration) []string {
	return v.NamesWhere(func(_ string, other NodeView) bool {
		return other.Node != n.Node && other.Fresh(fresh) && other.Reachable && pointsTo(other, n) && !(other.Writable && other.BothStopped)
	})
}

// feeds says that a replica goes on by what n sends it.
func (v View) feeds(n NodeView, fresh time.Duration) bool {
	return slices.ContainsFunc(v.followersNow(n, fresh), func(name string) bool {
		follower := v.Nodes[name]
		return follower.ReportedState().Replicates()
	})
}

// heirAfter is how long a primary must be gone before a server takes its place that nobody
// follows yet: its replicas may have been forgotten. One that was opened as long before that is
// no new primary.
const heirAfter = 20 * time.Second

// goneFor is for how long the primary has been down, or its machine gone, as far as is known.
func (v View) goneFor(was NodeView, fresh time.Duration) time.Duration {
	since, now := was.GoneSince, v.Nodes[v.Self].Time // both by this node's clock
	if was.Alive && was.Fresh(fresh) && was.ReportedState().Is(Dead) {
		since, now = was.Since, was.Time // both by its own
	}
	if since.IsZero() {
		return 0
	}
	return now.Sub(since.Time)
}

// alone says that no other server of the cluster answers.
func (v View) alone(n NodeView, fresh time.Duration) bool {
	return len(v.NamesWhere(func(_ string, other NodeView) bool {
		return other.Node != n.Node && other.Fresh(fresh) && other.Reachable
	})) == 0
}

// CheckAcceptable says whether an operator may make the node the primary on record, and what
// to do first where not: load balancers send all writes there from then on.
func CheckAcceptable(v View, node string, fresh time.Duration) error {
	n := v.Nodes[node]
	switch {
	case !n.Fresh(fresh):
		return fmt.Errorf("the sidecar of %s is unreachable: run `systemctl start resilver` on %[1]s first", node)
	case !n.Reachable || n.ServerUUID == "":
		return fmt.Errorf("mysqld on %s is not responding: start it first", node)
	case n.Channels > 0 && !n.BothStopped:
		return fmt.Errorf("%s replicates from %s; to make it the primary, first run on %[1]s: %[3]s; SET GLOBAL read_only=OFF", node, SourceName(v, node), detach(n))
	case !n.Writable:
		return fmt.Errorf("%s is read-only; to make it the primary, first run on %[1]s: SET GLOBAL read_only=OFF", node)
	}
	return nil
}

// OtherWriterUUIDs are the ids of the servers that accept writes and follow nobody, beside a node's.
func (v View) OtherWriterUUIDs(node string, fresh time.Duration) (ids []string) {
	for _, name := range v.openBeside(node, fresh) {
		if id := v.Nodes[name].ServerUUID; id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

func (v View) openBeside(node string, fresh time.Duration) (names []string) {
	return v.NamesWhere(func(name string, n NodeView) bool { return name != node && v.leads(n, fresh) })
}

// UpgradePendingMessage says who keeps the group from the rules of this release, and what ends that.
func UpgradePendingMessage(members []string) string {
	var remove []string
	for _, m := range members {
		remove = append(remove, "`resilver node remove "+quote.Shell(m)+"`")
	}
	return fmt.Sprintf("the cluster upgrade is waiting for %s: start or upgrade those sidecars, or run %s if a node is gone for good",
		strings.Join(members, ", "), strings.Join(remove, ", "))
}

// OutdatedSidecarMessage says why a member takes no part in the group, and what ends that.
func OutdatedSidecarMessage(member string) string {
	return "the sidecar of " + member + " runs an older release that cannot read the cluster's Raft log: upgrade it"
}
