package admin

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// A field of `resilver status` is declared here, filled by cmd/internal/sidecar/status.go, and printed
// by cmd/internal/cli/status_text.go. The status page shows it without a password as its tag says: see
// wire.go.

// Status is the cluster as one sidecar sees it.
type Status struct {
	Cluster  string           `json:"cluster" tell:"all"`
	Node     string           `json:"node" tell:"all"` // the one that answers
	Time     state.Stamp      `json:"time"`
	Leader   string           `json:"leader" tell:"always,all"` // raft's
	Nodes    []NodeStatus     `json:"nodes" tell:"always,all"`  // the data nodes
	Arbiters []ArbiterStatus  `json:"arbiters" tell:"always,all"`
	Lease    *model.LeaseInfo `json:"lease" tell:"all"`
	// RepairLease is held by a node that repairs rows while another holds Lease; absent otherwise.
	RepairLease *model.LeaseInfo `json:"repair_lease,omitempty" tell:"all"`
	// Paused is the pause that matters most here: the cluster's, this node's,
	// another's. Pauses are all of them.
	Paused  *model.Pause  `json:"paused" tell:"all"`
	Pauses  []model.Pause `json:"pauses" tell:"always,all"`
	Breaker model.Breaker `json:"breaker" tell:"all"`
	Quorum  bool          `json:"quorum"` // without it nothing can be rebuilt
	// NeverSeen are the gossip addresses of nodes that were not heard since this sidecar started;
	// until the cluster has formed, those of cluster.join.
	NeverSeen []string `json:"unheard" tell:"always,all"`
	// IsolatedSince is since when no leader, or no other node, answers this one; null
	// while it is in touch. Reachable and Unreachable are the others then.
	IsolatedSince state.Stamp `json:"cut_off_since"`
	Reachable     []string    `json:"reached" tell:"always,all"`
	Unreachable   []string    `json:"unreached" tell:"always,all"`
	// LeaseUnknownSince is when the last lease that was heard of must have expired,
	// where no leader says what came after it.
	LeaseUnknownSince state.Stamp `json:"lease_unknown_since"`
	// Refused is why the others let this node in no more, as after its removal, or why its log is of
	// no use; null while they do.
	Refused string `json:"refused" tell:"always"`
	// AwaitingUpgrade are the nodes whose sidecars do not know the rules of this release yet.
	AwaitingUpgrade []string `json:"awaited" tell:"always"`
	// Downgraded are those that have gone back to an earlier release, and take no part in the group.
	Downgraded []string `json:"kept_out" tell:"always"`
	// Writes is where load balancers send writes; null where an older sidecar answers.
	Writes *state.Writes `json:"writes" tell:"all"`
	// FailoverSeconds is after how long a silent primary is failed over; null: it is not.
	FailoverSeconds *float64 `json:"failover_seconds"`
	// Failover is the primary's forecast of one; null without automatic failover, or without a primary.
	Failover *state.Readiness `json:"failover" tell:"all"`
	// SemiSync is null with policy.semi_sync: manual.
	SemiSync *SemiSync `json:"semi_sync" tell:"all"`
	// Exceptions qualify what Failover and SemiSync promise; absent if there are none.
	Exceptions state.Exceptions `json:"exceptions,omitzero"`
	// FirstStart is what becomes of this node's server, which has no data yet, or data that are
	// not known to be the cluster's; null for all others.
	FirstStart *policy.FirstStart `json:"first_start"`
	// Secret is what is amiss with the secret of a cluster of containers, or under way; a finding
	// that fails says that this node's is not the group's.
	Secret []Finding `json:"secret" tell:"always"`
	// Certificates are the certificates and CAs that have expired or soon will; absent if there are none.
	Certificates []CertificateWarning `json:"certificates,omitempty" tell:"all"`
	// RecentFailovers are the last failover, for a day, and all with an unacknowledged data loss.
	RecentFailovers []RecentFailover `json:"recent_failovers" tell:"always,all"`
	// Retry is set if the last clone that an operator requested on this node was interrupted.
	Retry *model.Retry `json:"retry,omitempty"`
	// Verdict sums up the other fields.
	Verdict Verdict `json:"verdict" tell:"all"`
}

// NodeStatus is one node of a Status.
type NodeStatus struct {
	Name    string       `json:"name" tell:"all"`
	Address string       `json:"address" tell:"always,all"` // of its mysqld, host:port
	Role    state.Role   `json:"role" tell:"all"`
	Source  string       `json:"source" tell:"always,all"` // the node that it replicates from, or the address of one that is none of the cluster
	Health  state.Health `json:"health" tell:"all"`
	Reason  state.ID     `json:"reason" tell:"always,all"`
	// Sentences say in one line what its Conditions and its Outlook are. Of a node of an earlier
	// release they may be all that is told.
	state.Description
	Conditions   []state.Condition `json:"conditions" tell:"always,all"` // the gravest first
	Outlook      []state.Condition `json:"outlook" tell:"always,all"`    // what becomes of it; its cure comes first
	LagSeconds   *float64          `json:"lag_seconds"`                  // how old its data are; null: not known
	GTIDExecuted string            `json:"gtid_executed" tell:"always,all"`
	Version      string            `json:"version" tell:"always,all"`
	DonorState   DonorState        `json:"donor_state" tell:"all"`
	Rebuild      *state.Progress   `json:"rebuild" tell:"all"`
	Drill        *DrillStatus      `json:"drill" tell:"all"` // the last that passed or failed
	// RowsVerifiedAt is since when all rows of a replica are known to be the primary's, but for those of
	// tables that are left out; null: they are not.
	RowsVerifiedAt state.Stamp `json:"rows_proven"`
	Rows           *RowsStatus `json:"rows" tell:"all"` // of the node that answers, where its rows are compared
	// ThreadHolders says for what resilver holds each replication thread.
	ThreadHolders state.ThreadHolders `json:"threads_held_for" tell:"all"`
}

// ArbiterStatus is a node of a Status that has no mysqld.
type ArbiterStatus struct {
	Name    string       `json:"name" tell:"all"`
	Address string       `json:"address" tell:"always,all"` // of its gossip port
	Health  state.Health `json:"health" tell:"all"`
	// Description says why it is not healthy.
	state.Description
}

// ArbiterOf describes an arbiter, which is healthy if its report is no older than maxAge.
func ArbiterOf(n state.NodeView, maxAge time.Duration) ArbiterStatus {
	s := ArbiterStatus{Name: n.Node, Address: n.Address, Health: state.HealthHealthy}
	if !n.Fresh(maxAge) {
		unreachable := n.AsUnreachable()
		s.Health, s.Description = unreachable.Health, unreachable.Describe()
	}
	return s
}

// DonorState says whether a node is being copied from.
type DonorState string

// The donor states.
const (
	DonorNone      DonorState = "NONE"
	DonorBackuping DonorState = "BACKUPING"
)

// RowsStatus is what of a replica's rows is compared with the primary's.
type RowsStatus struct {
	Oldest       string               `json:"oldest" tell:"always"` // the table that was compared longest ago, or never
	Overdue      bool                 `json:"overdue"`
	Skipped      []model.SkippedTable `json:"left_out" tell:"always"` // are not compared: the first ten
	SkippedCount int                  `json:"omitted"`                // how many these are in all
}

// DrillStatus is how a node's last drill or backup ended.
type DrillStatus struct {
	ID      string       `json:"id" tell:"all"`
	Trigger string       `json:"trigger" tell:"all"`
	Outcome model.Result `json:"outcome" tell:"all"`
	Ended   state.Stamp  `json:"ended"`
	Error   string       `json:"error" tell:"always,history"`
	Hint    string       `json:"cure" tell:"always,all"` // where more is told of one that failed
}

// StatusOf puts what raft holds on the wire; Nodes are added by the caller.
func StatusOf(cluster, node string, now state.Stamp, l model.ConsensusState) Status {
	return Status{
		Cluster: cluster, Node: node, Time: now, Leader: l.Leader, Quorum: l.Quorum, Lease: l.ActiveLease(), RepairLease: l.RepairLease,
		Paused: mostRelevantPause(l.Pauses, node), Pauses: l.Pauses, Breaker: l.Breaker, LeaseUnknownSince: l.ExpiredAt,
		AwaitingUpgrade: l.AwaitingUpgrade, Downgraded: l.Downgraded, RecentFailovers: recentFailovers(l, now.Time),
		Exceptions: l.Primary.Exceptions(),
	}
}

// NodeOf puts a node's report on the wire. Lease is the one in force, which
// alone says who is being copied from.
func NodeOf(n state.NodeView, role state.Role, lease *model.LeaseInfo) NodeStatus {
	s := NodeStatus{
		Name: n.Node, Address: n.SQLAddress, Role: role, Health: n.Health, Reason: n.Reason, Description: n.Describe(), Conditions: n.Conditions, Outlook: n.Outlook,
		LagSeconds: n.LagSeconds, GTIDExecuted: n.Executed, Version: n.Version,
		DonorState: DonorNone, Rebuild: n.Progress, RowsVerifiedAt: n.RowsVerifiedAt, ThreadHolders: n.ThreadHolders,
	}
	if lease != nil && lease.Donor == n.Node {
		s.DonorState = DonorBackuping
	}
	if s.Health == "" {
		s.Health = state.HealthUnknown
	}
	return s
}

// DrillOf puts the node's last drill in history on the wire, nil for none.
func DrillOf(history []model.Record, node string) *DrillStatus {
	r := model.LastDrill(history, node)
	if r == nil {
		return nil
	}
	d := &DrillStatus{ID: r.ID, Trigger: r.Trigger, Outcome: r.Outcome, Ended: r.Ended, Error: r.Error}
	if r.Outcome == model.Failed {
		d.Hint = r.NextAction()
	}
	return d
}

// RowsOf puts on the wire what of this node's rows is compared, nil where nothing is.
func RowsOf(is model.ScanStatus) *RowsStatus {
	if is.DisabledReason != "" {
		return nil
	}
	return &RowsStatus{Oldest: is.Oldest, Overdue: is.Overdue, Skipped: is.Skipped[:min(len(is.Skipped), 10)], SkippedCount: len(is.Skipped)}
}

func mostRelevantPause(pauses []model.Pause, node string) *model.Pause {
	if len(pauses) == 0 {
		return nil
	}
	of := func(node string) int {
		return slices.IndexFunc(pauses, func(p model.Pause) bool { return p.Node == node })
	}
	if i := of(""); i >= 0 {
		return &pauses[i]
	}
	return &pauses[max(0, of(node))]
}

// Primary names the node that the group holds for the primary; null before there is one.
type Primary struct {
	Node string `json:"node" tell:"always"`
}

// Lease is what this node's copy of the group's document says.
type Lease struct {
	ClusterID string           `json:"cluster_id" tell:"always"`
	Quorum    bool             `json:"quorum"`
	Leader    string           `json:"leader" tell:"always"`
	Lease     *model.LeaseInfo `json:"lease"`
	Pauses    []model.Pause    `json:"pauses" tell:"always"`
	Breaker   model.Breaker    `json:"breaker"`
	LastToken uint64           `json:"last_token"`
	Voters    []string         `json:"voters" tell:"always"`
	Applied   uint64           `json:"applied"`
	// RepairLease and LeaseUnknownSince are as in Status.
	RepairLease       *model.LeaseInfo `json:"repair_lease,omitempty"`
	LeaseUnknownSince state.Stamp      `json:"lease_unknown_since"`
}

func newLease(l model.ConsensusState) Lease {
	return Lease{
		ClusterID: l.ClusterID, Quorum: l.Quorum, Leader: l.Leader, Lease: l.ActiveLease(), RepairLease: l.RepairLease,
		Pauses: l.Pauses, Breaker: l.Breaker, LastToken: l.LastToken,
		Voters: l.Voters, Applied: l.Applied, LeaseUnknownSince: l.ExpiredAt,
	}
}

// HistoryOf are records as history shows them. Steps and guards of a rebuild under way are known on
// its own node alone. Cures without a copy have no donor, and those of a silent sidecar are missing.
func HistoryOf(records []model.Record) []model.Record {
	out := append([]model.Record{}, records...)
	for i := range out {
		out[i].Outcome = out[i].Result()
	}
	return out
}
