// Package pass holds the values of one pass of the watchdog loop. A pass reads the world once, into a [Snapshot]. Each
// [Check] derives conditions from that, and the loop assesses and decides from the same snapshot. The [Result] then goes
// to each [Observer] and [Poller]. What a poller finds comes back in the [Facts] of a later pass.
//
// A snapshot may be seconds old when a poller works with it. So it never permits a change of a server: whoever acts checks
// again just before.
package pass

import (
	"context"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Snapshot is all that one pass knows. It is shared, and must not be modified.
type Snapshot struct {
	Now     time.Time
	Local   state.Observation
	View    state.View
	Cluster model.ConsensusState
	Policy  policy.Policy
	Facts
}

// Role returns this node's role, and its primary.
func (s *Snapshot) Role() state.RoleVerdict {
	return state.RoleOf(s.View, s.View.Self, s.Policy.MaxReportAge)
}

// Facts are the latest results of the sidecar's other components, and what a pass reads from the disks.
type Facts struct {
	// DataID identifies the data that mysqld runs on; empty if unknown.
	DataID string
	// DataConditions are the problems that background checks have found in this node's data.
	DataConditions []state.Condition
	Rows           RowComparison
	Dataless       model.DatalessGTIDs
	CloneObstacle  state.CloneObstacle
	CurrentBinlog  string

	// NoData means that the datadir has not been initialised yet.
	NoData bool
	// FirstStart is the stage of a new node's first start.
	FirstStart state.Condition

	ThreadHolders state.ThreadHolders
	// LeftBehind means that a role change could not repoint this replica.
	LeftBehind bool
	// CannotConnectTo names the primary if its mysqld runs, but its SQL port cannot be reached from here.
	CannotConnectTo string
	// PrimaryLinkDown means that neither the primary's sidecar nor its SQL port can be reached.
	PrimaryLinkDown bool

	// Fenced means that the server was set read-only because the primary lease had run out.
	Fenced bool
	// WritableRestoredFor is the mysqld that this sidecar made writable again after a restart. That counts as having
	// started writable, not as a promotion.
	WritableRestoredFor state.Run
	VirtualIP           state.VirtualIPReport
	Readiness           *state.Readiness
	UpcomingPurges      map[string]state.Stamp
}

// RowComparison is the result of comparing this node's rows with the primary's.
type RowComparison struct {
	// VerifiedAt is the time as of which all rows are verified, or zero.
	VerifiedAt state.Stamp
	// EqualSince is the start time of the comparison that found all comparable rows equal, or zero if none has.
	EqualSince time.Time
	// Differs is true if rows currently differ.
	Differs bool
	// Unrepairable is true if an in-place repair cannot fix the difference.
	Unrepairable bool
}

// Check returns a component's conditions. It reads only the snapshot and the component's own memory, and changes
// nothing: a last check before an action calls it too.
type Check func(*Snapshot) []state.Condition

// Result is the outcome of a pass. While the sidecar is changing the server, probes are ignored; Local and State are
// then those of the last probe that was not.
type Result struct {
	Snapshot
	State    state.State
	Decision model.Decision
	Serving  state.Serving
	// Rebuild is the operation that runs on this node, or nil.
	Rebuild *state.Progress
}

// Observer is called at the end of every pass, and must not block.
type Observer func(*Result)

// Poller is work that waits for a server, a disk or a peer. A pass starts it in the background, unless the previous call
// still runs. It returns at once if nothing is due.
type Poller func(context.Context, *Result)

// Loop is what watchdog.Loop offers to a component that it calls, for the last check before an action.
type Loop interface {
	State() state.State
	Reassess(ctx context.Context) (state.Observation, state.State)
	RecordReadOnly(before state.Observation)
	IgnoresProbes() bool
	TriggerProbe()
}
