package model

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/state"
)

// LeasePhase of a lease. A critical lease does not expire.
type LeasePhase string

// The phases.
const (
	PhaseCopying  LeasePhase = "copying"
	PhaseCritical LeasePhase = "critical"
)

// Errors of the lease to branch on.
var (
	// ErrLeaseLost is the cause of a lease's context that died.
	ErrLeaseLost = errors.New("lease lost")
	// ErrNoQuorum means that no raft leader answered in time: nothing is known.
	ErrNoQuorum = errors.New("no quorum: no Raft leader responded")
	// ErrTokenAhead means that this node has not applied the token yet: wait and ask again.
	ErrTokenAhead = errors.New("the lease token has not reached this node yet")
	// ErrTokenStale means that the token is not the one of the lease in force.
	ErrTokenStale = errors.New("the token does not belong to the current rebuild lease")
	// ErrStateChanged means that what a command was to follow on is not on record, and nothing was done.
	ErrStateChanged = errors.New("the cluster state has just changed: try again in a moment")
	// ErrNoDonor means that a node gives no such copy, and will not until somebody
	// changes something there.
	ErrNoDonor = errors.New("the node cannot be the donor for this clone")
	// ErrRemoved means that an operator has taken the node out of the cluster.
	ErrRemoved = errors.New("was removed from the cluster")
	// ErrNotMember means that a node has not joined the cluster.
	ErrNotMember = errors.New("is not a member of the cluster")
)

// Refusal is the leader's definite no, with the guard it belongs to:
// lease, paused, breaker, budget-node, budget-cluster, cooldown or donor.
type Refusal struct {
	Guard  string `json:"guard"`
	Reason string `json:"reason"`
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("refused by safety check %s: %s", r.Guard, r.Reason)
}

// Budget bounds rebuilds; it travels with the request, because the leader
// judges by no configuration of its own.
type Budget struct {
	NodePerDay     int           `json:"node_per_day"`
	ClusterPerHour int           `json:"cluster_per_hour"`
	Cooldown       time.Duration `json:"cooldown"` // after a rebuild of this node; doubles with each failure
}

// LeaseRequest asks for the lease. Repeating it with the same ID returns the same grant.
type LeaseRequest struct {
	ID           string      `json:"id"` // the rebuild's id
	Donor        string      `json:"donor"`
	Method       string      `json:"method"`
	Trigger      string      `json:"trigger"`
	By           string      `json:"by"`
	Cause        state.Cause `json:"cause"`
	Budget       Budget      `json:"budget"`
	Provisioning bool        `json:"joins,omitempty"`    // see Record
	Override     []string    `json:"override,omitempty"` // by the operator: budget-node, budget-cluster, cooldown, breaker
}

// LeaseInfo is the lease as raft holds it.
type LeaseInfo struct {
	Token   uint64        `json:"token"`
	Holder  string        `json:"holder" tell:"all"`
	Donor   string        `json:"donor" tell:"always,all"`
	ID      string        `json:"id" tell:"all"`
	Trigger string        `json:"trigger" tell:"always,all"`
	Phase   LeasePhase    `json:"phase" tell:"all"`
	Renewed uint64        `json:"renewed" tell:"-"` // number of the last acquire, renew or phase change
	TTL     time.Duration `json:"ttl" tell:"-"`
	Since   state.Stamp   `json:"since"`
}

// Pause stops new rebuilds, of the cluster or of one node.
type Pause struct {
	By     string      `json:"by" tell:"always,all"`
	Reason string      `json:"reason" tell:"always,all"`
	Until  state.Stamp `json:"until"`                  // absent: until resume
	Node   string      `json:"node" tell:"always,all"` // empty: the whole cluster
}

// Same says that both are one pause, whatever their ends. Who asks does not tell them
// apart: most operators are root.
func (p *Pause) Same(o Pause) bool { return p.Node == o.Node && p.By == o.By && p.Reason == o.Reason }

// Hint is what ends the pause.
func (p Pause) Hint() string {
	cure := "run `resilver resume` on any node"
	if p.Node != "" {
		cure = "run `resilver resume --node " + quote.Shell(p.Node) + "` on any node"
	}
	if !p.Until.IsZero() {
		cure += ", or " + WaitHint(p.Until)
	}
	return cure
}

// Breaker stops all rebuilds until an operator's ack.
type Breaker struct {
	Open   bool        `json:"open"`
	Reason string      `json:"reason" tell:"always,status"`
	Since  state.Stamp `json:"since"`
}

// Hint is what closes the breaker; empty where it is closed.
func (b Breaker) Hint() string {
	if !b.Open {
		return ""
	}
	return BreakerHint + OverrideHint("breaker", AffectedNode)
}

// MaxSkew is how far clocks may differ and still be taken as they are.
const MaxSkew = time.Minute

// LeaseState is what this node's copy of the group's document says: for display and
// for deciding whether to ask. Authority comes from the answer alone. Pauses and
// attempts are by this node's clock, however wrong that or the leader's is.
type LeaseState struct {
	ClusterID      string
	Quorum         bool   // a leader is known
	Leader         string // node name, empty: none known
	IsLeader       bool
	Refused        string      // why the others let this node in no more; empty: they do
	InvalidReason  string      // why this node's copy is not what the others have agreed on; empty: it is
	LeaderLastSeen state.Stamp // when a leader was last heard of, by this node's clock; absent: never
	Lease          *LeaseInfo
	// ExpiredAt is when Lease must have expired, by this node's own count, where no
	// leader is known that could say so; else absent.
	ExpiredAt state.Stamp
	Pauses    []Pause // the one that ends last first
	Breaker   Breaker
	History   []Record    // newest first, bounded
	Attempts  Attempts    // what counts of it, and of what was before
	Accepted  *Acceptance // the last decision after a Loss, nil for none
	// Primary is the server that the group holds for the primary, nil before it has one;
	// FormerPrimaries are the ids of all servers that were that before.
	Primary         *state.PrimaryRecord
	FormerPrimaries []string
	// Failovers are the last ones that were made, the newest first.
	Failovers []state.RoleChange
	// AwaitingUpgrade are the members that keep the group from going by the rules of this release;
	// Downgraded those that have gone back to an earlier one since it does.
	AwaitingUpgrade []string
	Downgraded      []string
	LastToken       uint64
	Clock           time.Time // the group's time, as of its last command
	Voters          []string
	Members         []string // the voters among them
	Applied         uint64
}

// ActiveLease is the lease as far as it can be known here: nil where there is none, or
// where it must have expired.
func (s LeaseState) ActiveLease() *LeaseInfo {
	if !s.ExpiredAt.IsZero() {
		return nil
	}
	return s.Lease
}

// Lease is the right to rebuild, in the hand of its holder. Its context dies
// with it, with ErrLeaseLost as cause, unless it is critical: then it has no
// deadline.
type Lease interface {
	Token() uint64
	ClusterID() string
	Context() context.Context
	// EnterCritical commits the phase; only its nil error allows stop.
	EnterCritical(ctx context.Context) error
	// Release ends the lease and records rec. It is idempotent, and returns
	// an error only where the outcome is not known to be committed.
	Release(ctx context.Context, rec Record) error
}

// Leases grants the right to rebuild, through raft.
type Leases interface {
	State() LeaseState
	// Acquire returns a *Refusal for a definite no, ErrNoQuorum where nothing
	// is known.
	Acquire(ctx context.Context, req LeaseRequest) (Lease, error)
	// ReleaseByToken releases a lease that this node took before its sidecar was restarted, by
	// the token in its journal. One that has ended since is told what became of its rebuild.
	ReleaseByToken(ctx context.Context, token uint64, rec Record) error
	// Check answers a donor: is this token the lease in force, held by holder
	// for this node as its donor? ErrTokenAhead, ErrTokenStale or nil.
	Check(clusterID string, token uint64, holder string) error
	// YieldLeadership hands raft's leadership to another healthy voter where
	// this node leads; nil when it does not lead or no voter could take it.
	YieldLeadership(ctx context.Context) error
	Pause(ctx context.Context, p Pause) error
	Resume(ctx context.Context, node string) error
	// Ack closes the breaker and ends a critical lease whose holder will not finish.
	Ack(ctx context.Context, by string) error
	// Accept says that the node's data count, after a Loss.
	Accept(ctx context.Context, node, by string) error
	// SetPrimary has the group hold a server for the primary, and not those of the ids beside it,
	// which accept writes, too, if was is its record still; else ErrStateChanged.
	SetPrimary(ctx context.Context, was *state.PrimaryRecord, p state.PrimaryRecord, beside []string) error
	// ReadBarrier returns nil once this node's copy holds all that the group had agreed on
	// when it was asked.
	ReadBarrier(ctx context.Context) error
}

// Group is what of it says what a node is.
func (l LeaseState) Group(node string) state.ClusterRecord {
	own := func(r Record) bool { return r.Node == node && r.ReplacesData() }
	g := state.ClusterRecord{Quorum: l.Quorum, Primary: l.Primary, FormerPrimaries: l.FormerPrimaries}
	g.Rejoined = slices.ContainsFunc(l.History, func(r Record) bool {
		return own(r) && r.Outcome == Healed && r.Cause.State().WasPrimary()
	})
	if i := slices.IndexFunc(l.History, own); i >= 0 {
		last := l.History[i]
		g.RewindUnfinished = last.Method == MethodRewind && last.Outcome != Healed && last.Outcome != ""
	}
	return g
}
