package admin

import (
	"slices"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// A field of `resilver status` is declared here, filled by StatusOf or NodeOf below, or by
// cmd/internal/sidecar/status.go, and printed by cmd/internal/cli/status.go. What it says of other
// nodes comes in their state.Report, or from the lease. The status page shows it without a
// password only once redact.go names it.

// Status is the cluster as one sidecar sees it.
type Status struct {
	Cluster string           `json:"cluster"`
	Node    string           `json:"node"` // the one that answers
	Time    state.Stamp      `json:"time"`
	Leader  Text             `json:"leader"` // raft's
	Nodes   List[NodeStatus] `json:"nodes"`
	Lease   *LeaseStatus     `json:"lease"`
	// Paused is the pause that matters most here: the cluster's, this node's,
	// another's. Pauses are all of them.
	Paused  *PauseStatus      `json:"paused"`
	Pauses  List[PauseStatus] `json:"pauses"`
	Breaker BreakerStatus     `json:"breaker"`
	Quorum  bool              `json:"quorum"` // without it nothing can be rebuilt
	// Unheard are the addresses of cluster.join that no sidecar was ever heard from.
	Unheard List[string] `json:"unheard"`
	// CutOffSince is since when no leader, or no other node, answers this one; null
	// while it is in touch. Reached and Unreached are the others then.
	CutOffSince state.Stamp  `json:"cut_off_since"`
	Reached     List[string] `json:"reached"`
	Unreached   List[string] `json:"unreached"`
	// LeaseUnknownSince is when the last lease that was heard of must have expired,
	// where no leader says what came after it.
	LeaseUnknownSince state.Stamp `json:"lease_unknown_since"`
	// Refused is why the others let this node in no more; null while they do.
	Refused Text `json:"refused"`
	// Awaited are the nodes whose sidecars do not know the rules of this release yet.
	Awaited List[string] `json:"awaited"`
	// Writes is where load balancers send writes; null where an older sidecar answers.
	Writes *WritesStatus `json:"writes"`
	// FirstStart is what becomes of this node's server, which has no data yet, or data that are
	// not known to be the cluster's; null for all others.
	FirstStart *FirstStartStatus `json:"first_start"`
	// Secret is what is amiss with the secret of a cluster of containers, or under way.
	Secret List[Finding] `json:"secret"`
}

// FirstStartStatus is what a server without any data is to be, and what it waits for.
type FirstStartStatus struct {
	As     state.Role `json:"as"` // unknown: it waits
	Reason Text       `json:"reason"`
}

// WritesStatus is which node takes the cluster's writes; null where none does.
type WritesStatus struct {
	Node   Text `json:"node"`
	Reason Text `json:"reason"` // why none does, or why another one might, too
	Cure   Text `json:"cure"`
}

// NodeStatus is one node of a Status.
type NodeStatus struct {
	Name         string          `json:"name"`
	Address      Text            `json:"address"` // of its mysqld, host:port
	Role         state.Role      `json:"role"`
	Source       Text            `json:"source"` // the node that it replicates from, or the address of one that is none of the cluster
	Health       state.Health    `json:"health"`
	Reason       Text            `json:"reason"`
	Detail       Text            `json:"detail"` // what becomes of a node that is not well: what went wrong, and why it is not rebuilt
	Cure         Text            `json:"cure"`   // what ends that, commands between backquotes
	LagSeconds   *float64        `json:"lag_seconds"`
	GTIDExecuted Text            `json:"gtid_executed"`
	Version      Text            `json:"version"`
	DonorState   DonorState      `json:"donor_state"`
	Rebuild      *state.Progress `json:"rebuild"`
	Drill        *DrillStatus    `json:"drill"` // the last that passed or failed
	// RowsProven is since when all rows of a replica are known to be the primary's.
	RowsProven state.Stamp `json:"rows_proven"`
	Rows       *RowsStatus `json:"rows"` // of the node that answers, where its rows are compared
	Plain      string      `json:"-"`    // as much of Detail as quotes nobody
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
	Oldest  Text                   `json:"oldest"` // the table that was compared longest ago, or never
	Overdue bool                   `json:"overdue"`
	LeftOut List[watchdog.LeftOut] `json:"left_out"` // are not compared: the first ten
	Omitted int                    `json:"omitted"`  // how many these are in all
}

// DrillStatus is how a node's last drill or backup ended.
type DrillStatus struct {
	ID      string          `json:"id"`
	Trigger string          `json:"trigger"`
	Outcome watchdog.Result `json:"outcome"`
	Ended   state.Stamp     `json:"ended"`
	Error   Text            `json:"error"`
	Cure    Text            `json:"cure"` // where more is told of one that failed
}

// LeaseStatus is the right to rebuild, as raft holds it.
type LeaseStatus struct {
	Holder  string         `json:"holder"`
	Donor   Text           `json:"donor"` // null: of a rollback
	Token   uint64         `json:"token"`
	Phase   watchdog.Phase `json:"phase"`
	ID      string         `json:"id"`
	Trigger Text           `json:"trigger"`
	Since   state.Stamp    `json:"since"`
}

// PauseStatus is a pause in force.
type PauseStatus struct {
	By     Text        `json:"by"`
	Reason Text        `json:"reason"`
	Until  state.Stamp `json:"until"`
	Node   Text        `json:"node"` // null: the whole cluster
	Cure   Text        `json:"cure"`
}

// BreakerStatus is the breaker.
type BreakerStatus struct {
	Open   bool        `json:"open"`
	Reason Text        `json:"reason"`
	Since  state.Stamp `json:"since"`
	Cure   Text        `json:"cure"`
}

// StatusOf puts what raft holds on the wire; Nodes are added by the caller.
func StatusOf(cluster, node string, now state.Stamp, l watchdog.LeaseState) Status {
	return Status{
		Cluster: cluster, Node: node, Time: now, Leader: Text(l.Leader), Quorum: l.Quorum, Lease: leaseOf(l.InForce()),
		Paused: pausedOf(l.Pauses, node), Pauses: pausesOf(l.Pauses), Breaker: breakerOf(l.Breaker), LeaseUnknownSince: l.Lapsed,
		Awaited: l.Awaited,
	}
}

// NodeOf puts a node's report on the wire. Lease is the one in force, which
// alone says who is being copied from.
func NodeOf(n state.NodeView, role state.Role, lease *watchdog.Holding) NodeStatus {
	said := n.Say()
	s := NodeStatus{
		Name: n.Node, Address: Text(n.SQLAddress), Role: role, Health: n.Health, Reason: Text(n.Reason), Detail: Text(said.Detail), Plain: said.Plain, Cure: Text(said.Cure),
		LagSeconds: n.LagSeconds, GTIDExecuted: Text(n.Executed), Version: Text(n.Version),
		DonorState: DonorNone, Rebuild: n.Progress, RowsProven: n.RowsProven,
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
func DrillOf(history []watchdog.Record, node string) *DrillStatus {
	r := watchdog.LastDrill(history, node)
	if r == nil {
		return nil
	}
	d := &DrillStatus{ID: r.ID, Trigger: r.Trigger, Outcome: r.Outcome, Ended: r.Ended, Error: Text(r.Error)}
	if r.Outcome == watchdog.Failed {
		d.Cure = Text(r.WayOn())
	}
	return d
}

// RowsOf puts on the wire what of this node's rows is compared, nil where nothing is.
func RowsOf(is watchdog.Scan) *RowsStatus {
	if is.Off != "" {
		return nil
	}
	return &RowsStatus{Oldest: Text(is.Oldest), Overdue: is.Overdue, LeftOut: is.LeftOut[:min(len(is.LeftOut), 10)], Omitted: len(is.LeftOut)}
}

func leaseOf(h *watchdog.Holding) *LeaseStatus {
	if h == nil {
		return nil
	}
	return &LeaseStatus{Holder: h.Holder, Donor: Text(h.Donor), Token: h.Token, Phase: h.Phase, ID: h.ID, Trigger: Text(h.Trigger), Since: h.Since}
}

func pauseOf(p watchdog.Pause) PauseStatus {
	return PauseStatus{By: Text(p.By), Reason: Text(p.Reason), Until: p.Until, Node: Text(p.Node), Cure: Text(p.Cure())}
}

func pausesOf(ps []watchdog.Pause) List[PauseStatus] {
	var out List[PauseStatus]
	for _, p := range ps {
		out = append(out, pauseOf(p))
	}
	return out
}

func pausedOf(ps []watchdog.Pause, node string) *PauseStatus {
	for _, want := range []string{"", node} {
		if i := slices.IndexFunc(ps, func(p watchdog.Pause) bool { return p.Node == want }); i >= 0 {
			p := pauseOf(ps[i])
			return &p
		}
	}
	if len(ps) > 0 {
		p := pauseOf(ps[0])
		return &p
	}
	return nil
}

func breakerOf(b watchdog.Breaker) BreakerStatus {
	s := BreakerStatus{Open: b.Open, Reason: Text(b.Reason), Since: b.Since}
	if b.Open {
		s.Cure = Text(watchdog.CureOf("breaker"))
	}
	return s
}
