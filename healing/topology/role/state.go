package role

import (
	"resilver/healing/node/replication"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// PersistentState holds the facts about this node's role that cannot be read from mysqld after a restart.
type PersistentState struct {
	// WasWritable is set if the server was last seen as a writable primary.
	WasWritable bool `json:"open,omitempty"`
	// HadSource is set if it still had a replication source configured at that time.
	HadSource bool `json:"sourced,omitempty"`
	// Async is set if semi-sync was off at that time.
	Async bool `json:"async,omitempty"`
	// ManualReadOnly is set if an operator has set the primary read-only. It then stays so after a restart.
	ManualReadOnly bool `json:"held,omitempty"`
	// WritableRestoredRun and WritableRestoredFor, its start time, name the mysqld that this sidecar made writable after a
	// restart. They are cleared when the server is set read-only.
	WritableRestoredRun state.RunID `json:"reopened_run,omitempty"`
	WritableRestoredFor state.Stamp `json:"reopened,omitzero"`

	// Promoting is set from just before a role change makes the server writable until that change is done. If an
	// operator chooses another primary meanwhile, the promotion must be undone. If mysqld restarts, it may have lost
	// commits.
	Promoting bool `json:"opens,omitempty"`
	// MayRunEvents is set at a promotion, or when this node stops being the primary, until its scheduled events are disabled.
	MayRunEvents bool `json:"may_run_events,omitempty"`

	// ReleasedLease is a lease that this primary has given up, or not recorded yet. It is kept until the server is seen
	// writable, so that a fenced or restarted server is still made writable, with the lease's settings.
	ReleasedLease *state.PrimaryLease `json:"leased,omitempty"`
	// HandoverEpoch is the epoch at which this node, as a restarted primary, last proposed a successor.
	HandoverEpoch uint64 `json:"hands_over,omitempty"`
	// Diverged is set if this replica was ahead of a writable primary; see noteDivergence.
	Diverged bool `json:"diverged,omitempty"`

	replication.LegacyState
}

// mayRunEvents reports whether a node that is not the primary may still have the events of one enabled.
func (s PersistentState) mayRunEvents() bool {
	return s.MayRunEvents || s.WasWritable || s.ManualReadOnly
}

// StateFromLastSeen builds a [PersistentState] for a sidecar that was upgraded from an older release. Those releases
// saved only the last observation of mysqld and its role.
func StateFromLastSeen(last state.Observation, role state.Role) PersistentState {
	writablePrimary := last.Writable() && (len(last.Sources) == 0 || role == state.RolePrimary)
	return PersistentState{
		WasWritable:    writablePrimary,
		HadSource:      writablePrimary && len(last.Sources) > 0,
		ManualReadOnly: last.Reachable && !writablePrimary && role == state.RolePrimary,
	}
}

// save writes this node's PersistentState to disk if it has changed. That state holds the facts about the node's role
// that cannot be read from mysqld after a restart. The caller holds actionLock.
func (r *Reconciler) save(saved PersistentState) {
	if saved != r.saved {
		r.saved = saved
		r.opts.Standing.Saved.Set(saved)
	}
}

// updateSavedState saves what an observation shows about the server's role, except during a role change.
func (r *Reconciler) updateSavedState(record *state.PrimaryRecord, obs *state.Observation) {
	saved := r.saved
	switch {
	case !obs.Reachable, record.ChangeInProgress():
		return
	case record != nil && record.Node != r.opts.Node, record == nil && len(obs.Sources) > 0: // a replica
		saved.MayRunEvents = saved.mayRunEvents()
		saved.WasWritable = false
		saved.HadSource = false
		saved.ManualReadOnly = false
		if !saved.MayRunEvents || !canAlterEvents(obs) { // disabling the events needs ReleasedLease, which lists them
			saved.ReleasedLease = nil
		}
	case obs.Writable():
		if record != nil && record.Lease == nil {
			r.startAsConfigured()
		}
		armedButUnrecorded := r.opts.LeaseHolder.ActiveLease() != nil && record.CurrentLease() == nil
		if !armedButUnrecorded {
			saved.ReleasedLease = nil
		}
		saved.WasWritable = true
		saved.HadSource = len(obs.Sources) > 0
		saved.Async = !obs.SemiSync.On
		saved.ManualReadOnly = false
	case r.manuallyReadOnly(obs) && !r.opts.LeaseHolder.MayBeFencedUnnoticed():
		saved.WasWritable = false
		saved.ManualReadOnly = true
	}
	if obs.MadeReadOnly {
		saved.WritableRestoredRun, saved.WritableRestoredFor = "", state.Stamp{}
	}

	saved.Promoting = saved.Promoting && obs.Writable() && record != nil && record.Node != r.opts.Node
	r.save(saved)
}

// manuallyReadOnly reports whether an operator or another tool has set the running server read-only. It is false if the
// server started read-only, or if resilver has fenced it.
func (r *Reconciler) manuallyReadOnly(obs *state.Observation) bool {
	if obs.MadeReadOnly && r.record() == nil && r.opts.FirstPrimary() {
		return false // not an operator: `resilver install` turns super_read_only off and on again to create accounts
	}

	leased := r.opts.LeaseHolder.ActiveLease() != nil || r.saved.ReleasedLease != nil
	return obs.MadeReadOnly && !(leased && r.opts.LeaseHolder.Fenced())
}

// OpenState opens role.json, in which this package saves its state. Earlier releases did not write that file. If it
// is missing, the state is derived from the last saved probe of mysqld. It is then saved at once, because the next
// probe overwrites the saved one.
func OpenState(files *statedir.Dir, last state.Observation, lastRole state.Role) *statedir.File[PersistentState] {
	file := statedir.Open[PersistentState](files, statedir.RoleFile)
	if !file.Exists() {
		file.Set(StateFromLastSeen(last, lastRole))
	}
	return file
}

// HandOverLegacyState moves what earlier releases kept in role.json about replication to that package.
func HandOverLegacyState(file *statedir.File[PersistentState], threads *replication.Reconciler) {
	if legacy := file.Get().LegacyState; legacy != (replication.LegacyState{}) {
		threads.Import(legacy)
		file.Update(func(saved *PersistentState) { saved.LegacyState = replication.LegacyState{} })
	}
}
