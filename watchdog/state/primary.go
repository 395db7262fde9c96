package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
)

// PrimaryRecord is the Raft record of which server is the primary. It survives crashes, and does not change
// merely because a second server becomes writable.
type PrimaryRecord struct {
	Node       string `json:"node"`
	ServerUUID string `json:"server"` // its server_uuid
	Since      Stamp  `json:"since"`
	By         string `json:"by,omitempty"` // the operator who chose it; empty if detected automatically
	// Epoch identifies the record, and increases with every new one.
	Epoch uint64 `json:"index"`
	// FirstEpoch is the epoch at which this server became the primary. It is 0 once a leader of release 0.6 has written
	// the record.
	FirstEpoch uint64 `json:"first_epoch,omitempty" api:"-"`
	// PromotedGTIDs is what the server had when it became the primary; empty from older releases.
	PromotedGTIDs string `json:"promoted_at,omitempty" api:"-"`
	// EarlierRuns had begun before resilver promoted this server.
	EarlierRuns NodeRuns `json:"earlier_runs,omitempty" api:"-"`
	// RoleChange is the role change that is in progress or that made this server the primary, if any.
	RoleChange *RoleChange `json:"switch,omitempty"`
	// Lease is nil unless automatic failover is active. With a lease, external promotions do not change the
	// record.
	Lease *PrimaryLease `json:"lease,omitempty"`
	// SemiSync is nil unless resilver manages semi-sync. It outlasts the lease, so that commits stay protected while
	// automatic failover is inactive.
	SemiSync *ManagedSemiSync `json:"managed_semi_sync,omitempty"`
}

// Matches reports whether n's server is the recorded primary. p may be nil.
func (p *PrimaryRecord) Matches(n NodeView) bool {
	return p != nil && n.Node == p.Node && (n.ServerUUID == p.ServerUUID || n.ServerUUID == "")
}

// SincePromotion reports whether something that happened at the given epoch of the record happened after this server
// became the primary. Its time counts only if an epoch is missing, because it may be from another host's clock.
func (p *PrimaryRecord) SincePromotion(epoch uint64, at Stamp) bool {
	if epoch != 0 && p.FirstEpoch != 0 {
		return epoch >= p.FirstEpoch
	}
	return !at.Before(p.Since.Time)
}

// NextPrimary returns the record that should replace the current one, or nil to keep it. members lists all
// data nodes of the Raft cluster.
//
// The first primary is derived from the topology. After that, only a server that an operator or tool has promoted can
// replace it. A returning former primary does not qualify, because it has been writable since it started. If the
// recorded primary has been running throughout, it is replaced only once the promoted server has a replica and the
// recorded one has none. With automatic failover on (the primary has a lease), such promotions are ignored.
func NextPrimary(v View, members []string, maxAge time.Duration) *PrimaryRecord {
	if v.Primary == nil {
		return firstPrimary(v, members, maxAge)
	}
	if v.Primary.ChangeInProgress() {
		return nil
	}

	current := v.Nodes[v.Primary.Node]
	writable := current.Fresh(maxAge) && current.Reachable && current.Writable
	if writable && !v.Primary.Matches(current) && v.hasWorkingReplica(current, maxAge) {
		return newPrimaryRecord(current) // same node, new server UUID
	}

	// An available primary that an operator chose (By is set) cannot be replaced until it has a replica. It is then
	// recorded again without By, as an ordinary primary.
	if v.Primary.By != "" && v.PrimaryAvailable(maxAge) {
		if len(v.liveReplicas(current, maxAge)) > 0 {
			return newPrimaryRecord(current)
		}
		return nil
	}

	promoted := v.NamesWhere(func(_ string, n NodeView) bool {
		// A report from before a role change still shows the old primary as writable and with replicas.
		upToDate := v.Primary.RoleChange == nil || n.Epoch >= v.Primary.Epoch
		return v.classifyPromotion(n, maxAge) == ExternallyPromoted && upToDate
	})
	if len(promoted) != 1 || v.Primary.Lease != nil {
		return nil
	}
	return newPrimaryRecord(v.Nodes[promoted[0]])
}

// PrimaryAddressToProbe returns the SQL address of the recorded primary if the caller must check that this mysqld is
// down before it stores nextRecord. Otherwise it returns "". The check is needed if the primary's sidecar is
// unreachable, because only mysqld itself can then show that it is alive. It is not needed if the replicas have moved:
// the new primary has replicas, and the old one has no working replica.
func (v View) PrimaryAddressToProbe(nextRecord *PrimaryRecord, maxAge time.Duration) (address string) {
	if nextRecord == nil || v.Primary == nil || nextRecord.Node == v.Primary.Node {
		return ""
	}

	current := v.Nodes[v.Primary.Node]
	if current.Fresh(maxAge) {
		return ""
	}

	replicasMoved := len(v.liveReplicas(v.Nodes[nextRecord.Node], maxAge)) > 0 && !v.hasWorkingReplica(current, maxAge)
	if replicasMoved {
		return ""
	}
	return current.SQLAddress
}

// firstPrimary returns the first Raft record of the primary, for a cluster that has none yet. It returns nil until
// every member has sent a report, and unless exactly one node is writable and has the primary role.
func firstPrimary(v View, members []string, maxAge time.Duration) *PrimaryRecord {
	neverReported := func(name string) bool { return !v.Nodes[name].HasReport }
	if len(members) == 0 || slices.ContainsFunc(members, neverReported) {
		return nil
	}

	primaries := v.NamesWhere(func(name string, n NodeView) bool {
		return n.Writable && RoleOf(v, name, maxAge).Role == RolePrimary
	})
	if len(primaries) != 1 || v.Nodes[primaries[0]].ServerUUID == "" {
		return nil
	}
	return newPrimaryRecord(v.Nodes[primaries[0]])
}

// newPrimaryRecord returns a Raft record that names n as the primary.
func newPrimaryRecord(n NodeView) *PrimaryRecord {
	return &PrimaryRecord{Node: n.Node, ServerUUID: n.ServerUUID, PromotedGTIDs: n.Executed}
}

// promoted reports whether n looks promoted from outside resilver: an SQL statement has made it writable, and it does
// not replicate. A stopped channel may remain configured.
func (v View) promoted(n NodeView, maxAge time.Duration) bool {
	writable := n.Fresh(maxAge) && n.Reachable && n.Writable
	notReplicating := n.Channels == 0 || n.Channels == 1 && n.BothStopped
	return writable && notReplicating && n.Promoted && n.ServerUUID != ""
}

// isWritableRoot reports whether n is writable and does not replicate.
func (v View) isWritableRoot(n NodeView, maxAge time.Duration) bool {
	return n.Fresh(maxAge) && n.Reachable && n.Writable && (n.Channels == 0 || n.BothStopped)
}

// PrimaryElsewhere returns the recorded primary's name if it is another node, or "".
func (v View) PrimaryElsewhere() string {
	if v.Primary == nil || v.Primary.Node == v.Self {
		return ""
	}
	return v.Primary.Node
}

// WritablePrimaries returns the name of the recorded primary if it is writable. Before a primary is recorded, it
// returns the names of all writable nodes. Unlike [RoleOf], it also works while this node has no role, as during its
// rebuild.
func (v View) WritablePrimaries(maxAge time.Duration) []string {
	return v.NamesWhere(func(_ string, n NodeView) bool {
		return n.Fresh(maxAge) && n.Writable && (v.Primary == nil || v.Primary.Matches(n))
	})
}

// PrimaryAvailable reports whether the recorded primary accepts writes, or is presumed to (see
// [NodeView.ProbeInconclusive]).
func (v View) PrimaryAvailable(maxAge time.Duration) bool {
	if v.Primary == nil {
		return false
	}
	n := v.Nodes[v.Primary.Node]
	return v.Primary.Matches(n) && (v.isWritableRoot(n, maxAge) || n.ProbeInconclusive(maxAge))
}

// ProbeInconclusive reports whether the node's probes of mysqld fail in a way that need not affect clients. For
// example, mysqld may have no free connection, or reject the sidecar's account. A timeout or a host fault counts only
// until it has lasted for maxAge. A dead mysqld never counts.
func (n *NodeView) ProbeInconclusive(maxAge time.Duration) bool {
	if !n.Fresh(maxAge) || n.Reachable {
		return false
	}
	s := n.ReportedState()
	hangs := s.Has(ProbeTimedOut) || s.Is(HostFault)
	return !s.Is(Dead) && (!hangs || n.Time.Sub(n.Since.Time) < maxAge)
}

// liveReplicas returns the reachable nodes whose fresh reports name n as their source. It leaves out a node that looks
// promoted: one that is writable and has both threads stopped.
func (v View) liveReplicas(n NodeView, maxAge time.Duration) []string {
	return v.NamesWhere(func(_ string, other NodeView) bool {
		live := other.Fresh(maxAge) && other.Reachable
		looksPromoted := other.Writable && other.BothStopped
		return other.Node != n.Node && live && pointsTo(other, n) && !looksPromoted
	})
}

// hasWorkingReplica reports whether any node is successfully replicating from n.
func (v View) hasWorkingReplica(n NodeView, maxAge time.Duration) bool {
	return slices.ContainsFunc(v.liveReplicas(n, maxAge), func(name string) bool {
		replica := v.Nodes[name]
		return replica.ReportedState().Replicates()
	})
}

// takeoverDelay is how long the primary must be down before a promoted server without replicas replaces it;
// the operator may have forgotten to repoint them. A server made writable more than this long before the
// failure does not count as promoted.
const takeoverDelay = 20 * time.Second

// downtime returns how long n's mysqld or host has been down, or 0 if unknown. The nodes' clocks differ, so it
// subtracts two times from the same clock. That is n's clock if n reports a dead mysqld, and otherwise this node's.
func (v View) downtime(n NodeView, maxAge time.Duration) time.Duration {
	since := n.GoneSince
	now := v.Member(v.Self).Time
	if n.Alive && n.Fresh(maxAge) && n.ReportedState().Is(Dead) {
		since = n.Since
		now = n.Time
	}

	if since.IsZero() {
		return 0
	}
	return now.Sub(since.Time)
}

// isOnlyReachable reports whether no server other than n answers.
func (v View) isOnlyReachable(n NodeView, maxAge time.Duration) bool {
	return len(v.NamesWhere(func(_ string, other NodeView) bool {
		return other.Node != n.Node && other.Fresh(maxAge) && other.Reachable
	})) == 0
}

// CheckAcceptable checks whether an operator may record node as the primary, after which load balancers send it
// all writes. The error says what to do first.
func CheckAcceptable(v View, node string, maxAge time.Duration) error {
	n := v.Nodes[node]
	writers := v.otherWriters(node, maxAge)
	replicates := n.Channels > 0 && !n.BothStopped
	switch {
	case !n.Fresh(maxAge):
		return fmt.Errorf("the sidecar of %s is unreachable: run `systemctl start resilver` on %[1]s first", node)
	case !n.Reachable || n.ServerUUID == "":
		return fmt.Errorf("resilver cannot query mysqld on %s: start it first, or see `resilver status` if it is running", node)
	case len(writers) > 0 && (replicates || !n.Writable):
		return fmt.Errorf("%s takes the writes, not %s; to move the role, run `resilver switch %s`; "+
			"to discard the data of %[1]s instead, stop mysqld on %[1]s first, then repeat this command", strings.Join(writers, ", "), node, quote.Shell(node))
	case replicates:
		return fmt.Errorf("%s replicates from %s; to make it the primary, first run on %[1]s: %[3]s; SET GLOBAL read_only=OFF", node, SourceName(v, node), detachSQL(n))
	case !n.Writable:
		return fmt.Errorf("%s is read-only; to make it the primary, first run on %[1]s: SET GLOBAL read_only=OFF", node)
	}
	return nil
}

// OtherWriterUUIDs returns the UUIDs of the servers, other than node's, that are writable and do not replicate.
func (v View) OtherWriterUUIDs(node string, maxAge time.Duration) (ids []string) {
	for _, name := range v.otherWriters(node, maxAge) {
		if id := v.Nodes[name].ServerUUID; id != "" {
			ids = append(ids, id)
		}
	}
	return ids
}

// otherWriters returns the nodes, other than node, that are writable and do not replicate. If node is "", it returns
// all of them.
func (v View) otherWriters(node string, maxAge time.Duration) (names []string) {
	return v.NamesWhere(func(name string, n NodeView) bool { return name != node && v.isWritableRoot(n, maxAge) })
}

// UpgradePendingMessage explains which members delay the cluster upgrade, and how to fix that.
func UpgradePendingMessage(members []string) string {
	var remove []string
	for _, m := range members {
		remove = append(remove, "`resilver node remove "+quote.Shell(m)+"`")
	}
	return fmt.Sprintf("the cluster upgrade is waiting for %s: start or upgrade those sidecars, or run %s if a node is gone for good",
		strings.Join(members, ", "), strings.Join(remove, ", "))
}

// OutdatedSidecarMessage explains that a member is too old to take part in Raft, and how to fix that.
func OutdatedSidecarMessage(member string) string {
	return "the sidecar of " + member + " runs a release before " + PreviousSeries + ", which does not work with this one: upgrade it"
}
