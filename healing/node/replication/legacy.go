package replication

import (
	"cmp"
	"maps"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file converts what earlier releases have saved.

// loadIntent reads the Intent. Earlier releases kept one record for each holder, and before that a file for a change of
// the source and one for a change of the password.
func (r *Reconciler) loadIntent() Intent {
	records := map[Holder]Intent{}
	if file := r.legacyRepoint; file.Exists() && file.Err() == nil {
		records[Repoint] = Intent{Change: file.Get()}
	}
	if file := r.legacyPassword; file.Exists() && file.Err() == nil {
		records[Password] = Intent{Stopped: Set{Receiver: true, Applier: file.Get()}}
	}
	maps.Copy(records, r.intentFile.Get())

	intent := records[intentKey]
	delete(records, intentKey)
	for _, holder := range slices.Sorted(maps.Keys(records)) {
		intent = intent.withLegacy(holder, records[holder])
	}
	return intent.trimmed()
}

// withLegacy returns i with one holder's record.
func (i Intent) withLegacy(holder Holder, record Intent) Intent {
	if change := record.Change; change.Primary != "" {
		i.Change = change
		if change.isPending() { // it started the threads itself
			record.Stopped = Set{Receiver: true, Applier: change.Repoint == nil || !change.Repoint.LeaveApplierStopped}
		}
	}
	if holder == RoleChange && i.Change.Primary == "" { // the server is repointed, whatever its source is
		options := &model.RepointOptions{LeaveApplierStopped: !record.Stopped.Applier}
		i.Change = SourceChange{Primary: cmp.Or(record.Primary, "unknown"), Repoint: options}
	}

	i = i.withStopped(record.Stopped, holder, record.Primary)
	i.Until = i.Until || record.Until
	i.RetryApplier = i.RetryApplier || record.Until
	return i
}

// LegacyState is the part of role.json that earlier releases kept about replication.
type LegacyState struct {
	ReceiverStopped      bool        `json:"stopped,omitempty"`      // by a role change
	ApplierWasRunning    bool        `json:"applied,omitempty"`      // at that time
	Reconnecting         bool        `json:"reconnecting,omitempty"` // to change semi-sync
	RepointedEpoch       uint64      `json:"followed,omitempty"`
	SemiSyncSetFor       state.Stamp `json:"acknowledges,omitzero"`
	SemiSyncOffForSource string      `json:"semi_sync_off_for_source,omitempty"` // the address of a former primary
}

// Import takes over the state of an earlier release. Call it before [Reconciler.Run], and then remove that state.
func (r *Reconciler) Import(old LegacyState) {
	if old == (LegacyState{}) {
		return
	}

	r.updateIntent(func(i Intent) Intent {
		switch {
		case old.ReceiverStopped:
			return i.withLegacy(RoleChange, Intent{Stopped: Set{Receiver: true, Applier: old.ApplierWasRunning}})
		case old.Reconnecting:
			return i.withLegacy(SemiSync, Intent{Stopped: Set{Receiver: true}})
		}
		return i
	})
	r.memory.Update(func(m *Memory) {
		m.Epoch = cmp.Or(old.RepointedEpoch, m.Epoch)
		m.SemiSyncSetFor = cmp.Or(old.SemiSyncSetFor, m.SemiSyncSetFor)
		if old.SemiSyncOffForSource != "" {
			m.Followed, m.SemiSyncOwed = Followed{Address: old.SemiSyncOffForSource}, true
		}
	})
}
