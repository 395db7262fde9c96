package model

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// Leases grants the rebuild lease and changes the other cluster state in Raft.
type Leases interface {
	// State returns the local copy of the Raft state.
	State() ConsensusState
	// Acquire requests the lease. It returns a [*Refusal] if the leader refuses, and [ErrNoQuorum] if the outcome
	// is unknown.
	Acquire(ctx context.Context, req LeaseRequest) (Lease, error)
	// ReleaseByToken releases a lease that this node acquired before its sidecar restarted, using the token from
	// the journal. If that lease has already ended, the rebuild's outcome is still recorded.
	ReleaseByToken(ctx context.Context, token uint64, rec Record) error
	// Check lets a donor verify that token is the current lease, is held by holder, and names this node as the
	// donor. It returns [ErrTokenAhead], [ErrTokenStale] or nil.
	Check(clusterID string, token uint64, holder string) error
	// YieldLeadership transfers Raft leadership to another healthy voter. It also returns nil if this node is not
	// the leader, or no voter could take over.
	YieldLeadership(ctx context.Context) error
	Pause(ctx context.Context, p Pause) error
	Resume(ctx context.Context, node string) error
	// Ack closes the circuit breaker and ends a critical lease whose holder will not finish.
	Ack(ctx context.Context, by string) error
	// Accept declares the recorded primary the source of truth.
	Accept(ctx context.Context, decision Acceptance) error
	// SetPrimary records next as the primary, in preference to the servers whose ids are in otherWritable. It
	// returns [ErrStateChanged] if the current record is not the expected one.
	SetPrimary(ctx context.Context, expected *state.PrimaryRecord, next state.PrimaryRecord, otherWritable []string) error
	// BeginRestore records that this node, which holds the lease with this token, is about to restore a backup.
	BeginRestore(ctx context.Context, token uint64, restore state.Restore) error
	// CompleteRestore records this node's restored server as the primary. A [*Refusal] means that it never will be.
	CompleteRestore(ctx context.Context, token uint64, restore state.Restore, server RestoredServer) error
	// ReadBarrier returns nil once the local copy has everything that was committed before the call.
	ReadBarrier(ctx context.Context) error
}

// Lease is the holder's handle on the right to rebuild.
type Lease interface {
	Token() uint64
	ClusterID() string
	// Context is cancelled with [ErrLeaseLost] when the lease ends. A critical lease has no deadline.
	Context() context.Context
	// EndRepair commits that a row repair or flashback falls back to a clone. It returns a [*Refusal] while another
	// node holds the rebuild lease.
	EndRepair(ctx context.Context) error
	// EnterCritical commits [PhaseCritical]. The stop step may run only if it returns nil.
	EnterCritical(ctx context.Context) error
	// Release ends the lease and adds rec to the history. It is idempotent, and returns an error only if the
	// outcome is not known to be committed.
	Release(ctx context.Context, rec Record) error
}

// LeasePhase is the phase of the rebuild lease. A critical lease does not expire.
type LeasePhase string

// The lease phases.
const (
	PhaseCopying  LeasePhase = "copying"
	PhaseCritical LeasePhase = "critical"
)

// Errors of lease and membership operations that callers test for.
var (
	// ErrLeaseLost is the cause with which a lease's context is cancelled.
	ErrLeaseLost = errors.New("lease lost")
	// ErrNoQuorum means that no Raft leader responded in time, so the outcome is unknown.
	ErrNoQuorum = errors.New("no quorum: no Raft leader responded")
	// ErrTokenAhead means that this node has not applied the token yet. The caller should wait and retry.
	ErrTokenAhead = errors.New("the lease token has not reached this node yet")
	// ErrTokenStale means that the token is not that of the current lease.
	ErrTokenStale = errors.New("the token does not belong to the current rebuild lease")
	// ErrStateChanged means that a command expected a different Raft state and did nothing.
	ErrStateChanged = errors.New("the cluster state has just changed: try again in a moment")
	// ErrNoDonor means that a node cannot serve this kind of clone until an operator changes something on it.
	ErrNoDonor = errors.New("the node cannot be the donor for this clone")
	// ErrRemoved means that an operator has removed the node from the cluster.
	ErrRemoved = errors.New("was removed from the cluster")
	// ErrNotMember means that a node has not joined the cluster.
	ErrNotMember = errors.New("is not a member of the cluster")
)

// Refusal is the Raft leader's definite rejection of a lease request.
type Refusal struct {
	Guard  string `json:"guard"` // lease, paused, breaker, budget-node, budget-cluster, cooldown or donor
	Reason string `json:"reason"`
}

func (r *Refusal) Error() string {
	return fmt.Sprintf("refused by safety check %s: %s", r.Guard, r.Reason)
}

// LeaseRequest requests the rebuild lease. Repeating it with the same ID returns the same grant.
type LeaseRequest struct {
	ID           string      `json:"id"` // the rebuild's id
	Donor        string      `json:"donor"`
	Method       string      `json:"method"`
	Trigger      string      `json:"trigger"`
	By           string      `json:"by"`
	Cause        state.Cause `json:"cause"`
	Budget       Budget      `json:"budget"`
	Provisioning bool        `json:"joins,omitempty"`    // see [Record.Provisioning]
	Override     []string    `json:"override,omitempty"` // any of budget-node, budget-cluster, cooldown, breaker
	// Flashback and Repair say what is tried instead of a clone. A leader of an older release ignores them.
	Flashback bool `json:"flashback,omitempty"`
	Repair    bool `json:"repair,omitempty"`
	CopyOnly  bool `json:"copy_only,omitempty"` // see [LeaseInfo.CopyOnly]
	// Store is set for a backup into backup.store.
	Store *StoreBackup `json:"store,omitempty"`
}

// Kind returns the kind of operation that the lease is requested for.
func (r *LeaseRequest) Kind() state.Kind { return state.KindOf(r.Trigger, r.Provisioning) }

// Attempt returns what a rebuild tries first: a flashback (undoing errant transactions), a row repair or a clone. The
// rate limits count each separately.
func (r *LeaseRequest) Attempt() AttemptKind {
	switch {
	case r.Flashback:
		return AttemptFlashback
	case r.Repair:
		return AttemptRepair
	}
	return AttemptClone
}

// LeaseInfo is the rebuild lease as stored in Raft.
type LeaseInfo struct {
	Token   uint64        `json:"token"`
	Holder  string        `json:"holder" api:"public"`
	Donor   string        `json:"donor" api:"always,public"`
	ID      string        `json:"id" api:"public"`
	Trigger string        `json:"trigger" api:"always,public"`
	Phase   LeasePhase    `json:"phase" api:"public"`
	Renewed uint64        `json:"renewed" api:"-"` // sequence number of the last acquire, renewal or phase change
	TTL     time.Duration `json:"ttl" api:"-"`
	Since   state.Stamp   `json:"since"`
	// Repair means that the holder repairs rows, and has not fallen back to a clone.
	Repair bool `json:"repair,omitempty"`
	// Flashback means that the holder rolls back errant transactions, and has not fallen back to a clone.
	Flashback bool `json:"flashback,omitempty" api:"-"`
	// CopyOnly means that the holder's clone leaves its server alone until the critical phase, and can continue with
	// another primary. An older holder never sets it and an older leader drops it, which blocks switchovers.
	CopyOnly bool `json:"copy_only,omitempty" api:"-"`
}

// Kind returns the kind of operation that holds the lease.
func (l *LeaseInfo) Kind() state.Kind { return state.KindOf(l.Trigger, false) }

// ReplacesData reports whether the operation under this lease may change the data of the node that holds it. If so, the
// lease can enter the critical phase, in which it does not expire. Only then can it open the circuit breaker, or keep a
// failover from promoting its holder.
func (l *LeaseInfo) ReplacesData() bool { return l.Kind().ChangesData() }
