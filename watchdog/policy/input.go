package policy

import (
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Input is everything that a decision depends on.
type Input struct {
	State  state.State
	View   state.View
	Lease  model.ConsensusState
	Policy Policy
	// Facts is nil until the facts are gathered. Guards that need them are omitted until then.
	Facts *Facts
	// Wiped is set if --wipe-first has removed the node's data.
	Wiped *model.Wiped
	// Recheck is nil until a rebuild has finished its preflight.
	Recheck *Recheck

	RebuildRequest

	// OwnRebuildID identifies the rebuild that is being evaluated. Its own lease and budget charge do not block it.
	OwnRebuildID string
	// PastPreflight means that mysqld responded during this rebuild's preflight. The clone is still wanted if
	// mysqld has died since.
	PastPreflight bool
	// AutomaticDonor means that From names the donor that resilver has reserved, and not an operator's choice.
	AutomaticDonor bool
	// DonorWaitExpired means that resilver has waited long enough for a replica to become eligible as the donor,
	// and may use the primary.
	DonorWaitExpired bool
	// UpstreamFault means that the servers were just queried about this same fault, and its cause is upstream.
	UpstreamFault bool
}

// RebuildRequest holds the kind and options of an operation. The zero value is an automatic rebuild.
type RebuildRequest struct {
	Kind state.Kind
	// Manual means that an operator requested the rebuild. The guards that substitute for an operator's judgement
	// pass: mode, broken-long-enough, fixable-by-rebuild and size.
	Manual bool
	// Restore is the backup that a restore or a restore test reads; nil for other kinds.
	Restore *model.BackupSummary
	// WipeFirst removes the live data before cloning. It is never automatic, and adds the wipe-first guard.
	WipeFirst bool
	// Rejoin is set for a node that should replicate from the recorded primary and does not yet. See
	// [RebuildRequest.AvoidsClone] for whether it is cloned.
	Rejoin bool
	// AfterRoleChange is set if the primary has changed during the rebuild. The node may then still point at the
	// former primary, which may be down.
	AfterRoleChange bool
	// Archive archives errant transactions regardless of policy.errant.
	Archive bool
	// RowsOnly rules out a clone, so facts that only a clone needs are not gathered.
	RowsOnly bool
	// Listings says how current the facts must be that take longer to gather with more tables.
	Listings Listings
	// PlannedFor is set if the checks are evaluated ahead of the operation, which cannot start on that decision. Space
	// that resilver will have freed by then counts as free.
	PlannedFor time.Time

	From     string   // the requested donor; empty for the best one
	Method   string   // the requested clone method; empty for the first compatible one
	Override []string // ids of overridable guards that are allowed to fail
	BackupTo string   // the directory of a backup; empty for backup.store
}

// Trigger returns the form in which the request's kind is stored.
func (r RebuildRequest) Trigger() string { return r.Kind.Trigger(r.Manual) }

// provisions reports whether the request is to turn an empty server into a replica.
func (r RebuildRequest) provisions() bool { return r.Kind == state.KindProvision }

// Listings says how current the lists of external tablespaces and local objects must be. A rebuild always reads both
// again under its lease, before it clones.
type Listings int

const (
	// ListingsCurrent waits for the servers.
	ListingsCurrent Listings = iota
	// ListingsRecent accepts earlier results if the servers are slow. It is for a decision that is only displayed.
	ListingsRecent
	// ListingsRecorded uses only what the sidecar already knows. It is for deciding on a row repair.
	ListingsRecorded
)

// Overrides returns the ids of the safety checks that are overridden. If --wipe-first has removed the node's data, it
// adds the checks in overriddenIfWiped, because they protect data that the node no longer has. The circuit breaker,
// which blocks rebuilds after a failure, is not among them. It can be open only because of a failure after the wipe.
func (in Input) Overrides() []string { return slices.Concat(in.Override, in.automaticOverrides()) }

// automaticOverrides returns the ids of the safety checks that are overridden without an operator naming them.
func (in Input) automaticOverrides() (ids []string) {
	if in.Wiped != nil {
		ids = append(ids, overriddenIfWiped...)
	}
	if in.predatesRestore() {
		ids = append(ids, overriddenAfterRestore...)
	}
	return ids
}

var overriddenIfWiped = []string{"keep-serving", "budget-node", "budget-cluster", "cooldown", "size"}

// operatorRequest returns the request without the overrides that apply automatically, as an operator would type it.
func (in Input) operatorRequest() RebuildRequest {
	req := in.RebuildRequest
	automatic := in.automaticOverrides()
	req.Override = slices.DeleteFunc(slices.Clone(req.Override), func(id string) bool { return slices.Contains(automatic, id) })
	return req
}

// LocalRole returns whether the local node is the primary or a replica, and which node is its primary, as seen for this
// request. See [LocalRoleOf].
func (in Input) LocalRole() state.RoleVerdict {
	return LocalRoleOf(in.View, in.RebuildRequest, in.Policy)
}

// LocalRoleOf returns the local node's role and its primary, for a rebuild request. The request changes the usual
// result in four cases. If the node is to rejoin (req.Rejoin), being read-only is enough to count as a replica. The
// same holds if its role is unknown because the primary changed during its rebuild (req.AfterRoleChange). An empty
// server that is to be cloned into a replica ([state.KindProvision]) has no role, and its primary is its future source. For
// a restore, the primary is the recorded one, even if that is read-only or down.
func LocalRoleOf(view state.View, req RebuildRequest, p Policy) state.RoleVerdict {
	role := state.RoleOf(view, view.Self, p.MaxReportAge)
	if req.Restore != nil && view.Primary != nil {
		role.Primary = view.Primary.Node
		return role
	}
	if req.Rejoin {
		return view.RoleForRejoin(role, p.MaxReportAge)
	}

	if req.AfterRoleChange && !req.provisions() && role.Role == state.RoleUnknown {
		return view.RoleForRejoin(role, p.MaxReportAge)
	}

	if !req.provisions() {
		return role
	}

	primary, why := primaryForProvisioning(view, p)
	return state.RoleVerdict{Role: state.RoleUnknown, Primary: primary, Why: why}
}
