package admin

import (
	"encoding/json"
	"fmt"

	"resilver/watchdog"
)

// Text is a string that is null on the wire where it is empty.
type Text string

// MarshalJSON writes null for the empty Text.
func (t Text) MarshalJSON() ([]byte, error) {
	if t == "" {
		return []byte("null"), nil
	}
	return json.Marshal(string(t))
}

// UnmarshalJSON reads a string or null.
func (t *Text) UnmarshalJSON(b []byte) error {
	var s *string
	if err := json.Unmarshal(b, &s); err != nil {
		return fmt.Errorf("read a text: %w", err)
	}
	*t = ""
	if s != nil {
		*t = Text(*s)
	}
	return nil
}

// List is a slice that is [] on the wire where it is nil.
type List[T any] []T

// MarshalJSON writes [] for a nil List.
func (l List[T]) MarshalJSON() ([]byte, error) {
	if l == nil {
		return []byte("[]"), nil
	}
	return json.Marshal([]T(l))
}

// DonorState says whether a node is being copied from.
type DonorState string

// The donor states.
const (
	DonorNone      DonorState = "NONE"
	DonorBackuping DonorState = "BACKUPING"
)

// Status is the cluster as one sidecar sees it.
type Status struct {
	Cluster string           `json:"cluster"`
	Node    string           `json:"node"` // the one that answers
	Time    watchdog.Stamp   `json:"time"`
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
	CutOffSince watchdog.Stamp `json:"cut_off_since"`
	Reached     List[string]   `json:"reached"`
	Unreached   List[string]   `json:"unreached"`
	// LeaseUnknownSince is when the last lease that was heard of must have expired,
	// where no leader says what came after it.
	LeaseUnknownSince watchdog.Stamp `json:"lease_unknown_since"`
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

// Primary names the node that the group holds for the primary; null before there is one.
type Primary struct {
	Node Text `json:"node"`
}

// FirstStartStatus is what a server without any data is to be, and what it waits for.
type FirstStartStatus struct {
	As     watchdog.Role `json:"as"` // unknown: it waits
	Reason Text          `json:"reason"`
}

// WritesStatus is which node takes the cluster's writes; null where none does.
type WritesStatus struct {
	Node   Text `json:"node"`
	Reason Text `json:"reason"` // why none does, or why another one might, too
	Cure   Text `json:"cure"`
}

// NodeStatus is one node of a Status.
type NodeStatus struct {
	Name         string             `json:"name"`
	Address      Text               `json:"address"` // of its mysqld, host:port
	Role         watchdog.Role      `json:"role"`
	Source       Text               `json:"source"` // the node that it replicates from, or the address of one that is none of the cluster
	Health       watchdog.Health    `json:"health"`
	Reason       Text               `json:"reason"`
	Detail       Text               `json:"detail"` // what becomes of a node that is not well: what went wrong, and why it is not rebuilt
	Cure         Text               `json:"cure"`   // what ends that, commands between backquotes
	LagSeconds   *float64           `json:"lag_seconds"`
	GTIDExecuted Text               `json:"gtid_executed"`
	Version      Text               `json:"version"`
	DonorState   DonorState         `json:"donor_state"`
	Rebuild      *watchdog.Progress `json:"rebuild"`
	Drill        *DrillStatus       `json:"drill"` // the last that passed or failed
	// RowsProven is since when all rows of a replica are known to be the primary's.
	RowsProven watchdog.Stamp `json:"rows_proven"`
	Rows       *RowsStatus    `json:"rows"` // of the node that answers, where its rows are compared
	Plain      string         `json:"-"`    // as much of Detail as quotes nobody
}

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
	Ended   watchdog.Stamp  `json:"ended"`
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
	Since   watchdog.Stamp `json:"since"`
}

// PauseStatus is a pause in force.
type PauseStatus struct {
	By     Text           `json:"by"`
	Reason Text           `json:"reason"`
	Until  watchdog.Stamp `json:"until"`
	Node   Text           `json:"node"` // null: the whole cluster
	Cure   Text           `json:"cure"`
}

// BreakerStatus is the breaker.
type BreakerStatus struct {
	Open   bool           `json:"open"`
	Reason Text           `json:"reason"`
	Since  watchdog.Stamp `json:"since"`
	Cure   Text           `json:"cure"`
}

// Plan is what the node's sidecar would do now, and why.
type Plan struct {
	Node      string                   `json:"node"`
	Diagnosis PlanDiagnosis            `json:"diagnosis"`
	Rung      Text                     `json:"rung"`
	WouldAct  bool                     `json:"would_act"`
	Guards    List[watchdog.Guard]     `json:"guards"`
	Donors    List[watchdog.Candidate] `json:"donors"`
	Method    Text                     `json:"method"`
	// Repairs says that single rows are repaired first, and maybe nothing is copied.
	Repairs bool `json:"repairs"`
	// Rewinds says that nothing is copied: what only this node has is archived and taken back.
	Rewinds  bool         `json:"rewinds"`
	Estimate Estimate     `json:"estimate"`
	Warnings List[string] `json:"warnings"`
}

// PlanDiagnosis is the judgement that a Plan rests on.
type PlanDiagnosis struct {
	Class  watchdog.Class `json:"class"`
	Reason Text           `json:"reason"`
	Detail Text           `json:"detail"`
	Cure   Text           `json:"cure"` // what ends it where nothing is done by itself
	Since  watchdog.Stamp `json:"since"`
	// Ladder is what is tried against the fault, in which order.
	Ladder Text `json:"ladder"`
}

// Estimate is what a rebuild is expected to take; nil is unknown.
type Estimate struct {
	Bytes         *int64   `json:"bytes"`
	CopySeconds   *float64 `json:"copy_seconds"`
	OutageSeconds *float64 `json:"outage_seconds"`
}

// Lease is what this node's copy of the raft machine says.
type Lease struct {
	ClusterID Text              `json:"cluster_id"`
	Quorum    bool              `json:"quorum"`
	Leader    Text              `json:"leader"`
	Lease     *LeaseStatus      `json:"lease"`
	Pauses    List[PauseStatus] `json:"pauses"`
	Breaker   BreakerStatus     `json:"breaker"`
	LastToken uint64            `json:"last_token"`
	Voters    List[string]      `json:"voters"`
	Applied   uint64            `json:"applied"`
	// LeaseUnknownSince is as in Status.
	LeaseUnknownSince watchdog.Stamp `json:"lease_unknown_since"`
}
