package notify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// event is something that has happened once. Its key comes from the Raft state, so all nodes agree on it.
//
// Its text must not use Record.Error or the texts of package events, which can quote rows.
type event struct {
	key      string
	kind     Kind
	severity Severity
	node     string
	at       time.Time
	text     string
}

// eventsOf returns an event for each failover, switchover and finished recovery that is still recorded in the Raft
// state, oldest first.
func eventsOf(raft model.ConsensusState) []event {
	var all []event
	for _, change := range raft.Failovers {
		all = append(all, failoverEvent(change))
		if !change.Failover.Missing.RevisedAt.IsZero() {
			all = append(all, failoverUpdateEvent(change))
		}
	}
	if e, ok := switchoverEvent(raft); ok {
		all = append(all, e)
	}
	if e, ok := archiveGapEvent(raft); ok {
		all = append(all, e)
	}
	for _, record := range raft.History {
		if e, ok := historyEvent(record); ok {
			all = append(all, e)
		}
	}

	slices.SortStableFunc(all, func(a, b event) int { return a.at.Compare(b.at) })
	return all
}

// failoverEvent returns the event that announces the failover in change, with its cause, write downtime and data loss.
// The event is critical if data was lost or may have been, and a warning otherwise.
func failoverEvent(change state.RoleChange) event {
	f := change.Failover
	e := event{
		key:      string(KindFailover) + ":" + model.FailoverRecord(change).ID,
		kind:     KindFailover,
		severity: Warning,
		node:     change.To,
		at:       cmp.Or(f.WritableAt, f.LastAliveAt).Time,
		text: fmt.Sprintf("Failover from %s to %s: %s. Write downtime %s; %s.", change.From, change.To,
			f.CauseMessage(change.From), state.FormatDuration(f.WriteDowntime()), f.DataLossMessage(change.From)),
	}
	if f.SchemaWarning != "" {
		e.text += " " + f.SchemaWarning + "."
	}
	if f.UnmanagedWarning != "" {
		e.text += " " + f.UnmanagedWarning
	}
	return e.escalatedIfDataLost(f)
}

// failoverUpdateEvent returns the event that corrects what the first message about a failover said about data loss.
func failoverUpdateEvent(change state.RoleChange) event {
	f := change.Failover
	e := event{
		key:      string(KindFailoverUpdate) + ":" + model.FailoverRecord(change).ID,
		kind:     KindFailoverUpdate,
		severity: Info,
		node:     change.To,
		at:       f.Missing.RevisedAt.Time,
		text:     fmt.Sprintf("Update on the failover from %s to %s: %s.", change.From, change.To, f.DataLossMessage(change.From)),
	}
	return e.escalatedIfDataLost(f)
}

// escalatedIfDataLost returns e with critical severity if the failover f lost data, or may have. Otherwise it returns e
// unchanged.
func (e event) escalatedIfDataLost(f *state.Failover) event {
	if f.DataLoss() != state.LossNone {
		e.severity = Critical
		e.text += seeStatus
	}
	return e
}

// switchoverEvent returns the event for the last role change if that was a successful switchover, and false otherwise.
func switchoverEvent(raft model.ConsensusState) (event, bool) {
	record := raft.Primary
	if record.Stage() != state.StageDone {
		return event{}, false
	}
	change := record.RoleChange
	if change.Failover != nil || change.Restore != nil || change.AbortReason != "" || change.To != record.Node {
		return event{}, false
	}

	return event{
		// StartEpoch numbers the role changes only within one Raft cluster, so the key includes the cluster's ID.
		key:      fmt.Sprintf("%s:%.8s-%d", KindSwitchover, raft.ClusterID, change.StartEpoch),
		kind:     KindSwitchover,
		severity: Info,
		node:     change.To,
		at:       record.Since.Time,
		text:     fmt.Sprintf("Switchover from %s to %s, requested by %s.", change.From, change.To, cmp.Or(change.By, "resilver")),
	}, true
}

// historyEvent returns the event for a rebuild or other operation in the history, if it healed its node or failed. It
// returns false for any other outcome.
func historyEvent(r model.Record) (event, bool) {
	e := event{node: r.Node, at: r.Ended.Time, severity: Warning}
	seeHistory := fmt.Sprintf(` Run "resilver history %s" for details.`, r.ID)
	failed := r.Outcome == model.Failed || r.Outcome == model.RolledBack && !r.IsRollback()

	switch {
	case r.IsRestore() && r.Outcome == model.Healed:
		e.kind = KindRestored
		e.text = fmt.Sprintf("%s is the primary after a restore requested by %s: %s.", r.Node, r.By, r.Error)
	case r.Result() == model.Healed:
		e.kind, e.severity = KindHealed, Info
		e.text = fmt.Sprintf("The %s of %s succeeded in %s%s.", operationName(r), r.Node, state.FormatDuration(r.Ended.Sub(r.Started.Time)), causeSuffix(r))
		if r.Archive != nil && !r.Archive.Unacknowledged || r.ExtraRows != nil {
			e.severity = Warning
			e.text += " Data that existed only on " + r.Node + " was set aside for you to review." + seeHistory
		}
	case failed && r.Store == nil && !r.IsRestoreTest(): // see backupProblems
		e.kind = KindHealFailed
		if r.TestsCloning() {
			e.kind = KindDrillFailed
		}
		e.text = fmt.Sprintf("The %s of %s failed%s.%s", operationName(r), r.Node, causeSuffix(r), seeHistory)
	default:
		return event{}, false
	}

	e.key = string(e.kind) + ":" + r.ID
	return e, true
}

// operationName returns the name that messages use for the operation in a history record, such as "rebuild" or "row
// repair".
func operationName(r model.Record) string {
	switch r.Method {
	case model.MethodRepair:
		return "row repair"
	case model.MethodFlashback:
		return "flashback"
	}
	return r.Kind().String()
}

// causeSuffix returns the fault that triggered an operation as a suffix for a message, or "" if there was none.
func causeSuffix(r model.Record) string {
	if r.Cause.Reason == "" || !r.Kind().ChangesServer() || r.Provisioning {
		return ""
	}
	return " (fault: " + string(r.Cause.Reason) + ")"
}
