package watchdog

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/pass"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// Prober probes this node's mysqld.
type Prober interface {
	Observe(ctx context.Context) state.Observation
}

// Gatherer queries servers and disks for the facts that a rebuild's guards need; see package preflight.
type Gatherer interface {
	GatherFacts(ctx context.Context, view state.View, req policy.RebuildRequest) policy.Facts
}

// Healer runs rebuilds; see package healing.
type Healer interface {
	// Begin takes the rebuild lease and starts the rebuild in the background. A definite refusal is a
	// *model.Refusal.
	Begin(ctx context.Context, plan RebuildPlan) (model.Record, error)

	// PendingCopyID returns the ID of the rebuild whose finished copy waits to be swapped in, or "".
	PendingCopyID() string
	// EvaluatePendingCopy decides whether Begin may swap that copy in now.
	EvaluatePendingCopy(ctx context.Context, id string, req policy.RebuildRequest, current state.State) model.Decision
	// MaintainPendingCopy keeps or discards a copy that may not be swapped in.
	MaintainPendingCopy(ctx context.Context, decision model.Decision) error

	// Progress returns the running rebuild, or nil.
	Progress() *state.Progress
	// Last returns the last rebuild of this process, or the zero Record.
	Last() model.Record
	// LeftOfflineBy returns the ID of a failed rebuild that left the server on this datadir in
	// offline_mode, or "".
	LeftOfflineBy(datadir string) string
	// Wiped says who removed this node's data with --wipe-first. It is nil if the node has data.
	Wiped() *model.Wiped
}

// ReadOnlyEnforcer sets the server read-only if it must not be writable; see role.ReadOnlyEnforcer.
type ReadOnlyEnforcer interface {
	Enforce(ctx context.Context, tasks *sync.WaitGroup, loop pass.Loop)
	// FormerPrimaryCondition returns a condition that tells operators what the enforcer will do next. It is called with the loop's
	// lock held.
	FormerPrimaryCondition() state.Condition
}

// PrimaryConfirmer confirms the primary record with a quorum after mysqld starts; see role.Confirmer.
type PrimaryConfirmer interface {
	Confirm(ctx context.Context, tasks *sync.WaitGroup, run state.Run)
	// Confirmed is called with the loop's lock held.
	Confirmed(run state.Run) bool
}

// LoopOptions configures a Loop.
type LoopOptions struct {
	Node      string
	Zone      string
	MayDonate bool
	Interval  time.Duration // between probes
	Timeout   time.Duration // of one probe
	BootTime  time.Time     // of this host or container; zero if unknown

	// Policy and Limits are functions because settings can change at run time.
	Policy     func() policy.Policy
	Limits     func() state.Limits
	Latest     *pass.Latest
	Prober     Prober
	Cluster    model.Cluster
	Leases     model.Leases
	Gatherer   Gatherer
	Healer     Healer
	Remediator model.Remediator
	Enforcer   ReadOnlyEnforcer
	Confirmer  PrimaryConfirmer
	Logger     *slog.Logger

	// All remaining fields are optional.

	// SavedRemedies is the history that the previous sidecar process saved.
	SavedRemedies model.RemedyHistory
	// SaveRemedies is called whenever the history changes. It must not block.
	SaveRemedies func(model.RemedyHistory)
	// SavedSkips is the finding that the previous sidecar process saved. SaveSkips is called whenever it changes, and
	// must not block.
	SavedSkips state.SkippedTransactions
	SaveSkips  func(state.SkippedTransactions)
	// SavedObservation is the last successful probe of the previous sidecar process.
	SavedObservation state.Observation
	// SaveObservation is called after each successful probe. It must not block.
	SaveObservation func(state.Observation, state.Role)

	// Busy reports whether this sidecar is briefly changing the server, for a row repair or a role
	// change. Probes are ignored meanwhile, because the replication threads that it stops would look like a fault.
	Busy func() bool
	// AwaitElection blocks while a Raft election may be in progress.
	AwaitElection func(context.Context)
	// Backup is reported to the other nodes. It changes only with a restart of the sidecar.
	Backup state.BackupSettings
	// VerifiedSeries returns the release series for which a clone has been test-started here. It is
	// called at startup and after each rebuild.
	VerifiedSeries func() model.VerifiedSeries

	// Facts collects the other components' latest results for a snapshot. It must not wait for a hung disk.
	Facts func() pass.Facts
	// Checks return the conditions that concern this node's role. Their order breaks ties in severity.
	Checks    []pass.Check
	Observers []pass.Observer
}

func (o *LoopOptions) validate() error {
	switch {
	case o.Node == "":
		return errors.New("watchdog loop: no node name")
	case o.Interval <= 0, o.Timeout <= 0:
		return errors.New("watchdog loop: interval and timeout must be positive")
	case o.Policy == nil, o.Limits == nil, o.Logger == nil,
		o.Latest == nil, o.Prober == nil, o.Cluster == nil, o.Leases == nil, o.Gatherer == nil,
		o.Healer == nil, o.Remediator == nil, o.Enforcer == nil, o.Confirmer == nil:
		return errors.New("watchdog loop: a dependency is missing")
	}
	return nil
}

// callOptional returns the result of an optional function, or the zero value if it is nil.
func callOptional[T any](f func() T) T {
	if f == nil {
		var zero T
		return zero
	}
	return f()
}
