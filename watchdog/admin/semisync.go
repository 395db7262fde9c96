package admin

import (
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// SemiSyncState says how well policy.semi_sync currently protects commits.
type SemiSyncState string

// The values of SemiSyncState.
const (
	SemiSyncProtected   SemiSyncState = "protected"   // every acknowledged commit is on a replica
	SemiSyncUnprotected SemiSyncState = "unprotected" // automatic failover is suspended
	SemiSyncBlocked     SemiSyncState = "blocked"     // commits are waiting for a replica
	SemiSyncInactive    SemiSyncState = "inactive"    // resilver does not manage semi-sync yet
	SemiSyncUnknown     SemiSyncState = "unknown"     // no primary is observed to take writes
)

// SemiSync is the status of managed semi-sync; see [state.ManagedSemiSync].
type SemiSync struct {
	Mode       state.SemiSyncMode `json:"mode" api:"public"`
	State      SemiSyncState      `json:"state" api:"public"`
	Replicas   []string           `json:"replicas" api:"always,public"`
	Leaving    []string           `json:"leaving" api:"always,public"`
	WaitFor    int                `json:"wait_for"`
	Guaranteed int                `json:"guaranteed"`
	// Since is when protection last began or ended.
	Since state.Stamp `json:"since"`
	// Summary is the line that `resilver status` prints.
	Summary string `json:"summary" api:"public"`
}

// NewSemiSync returns the status of the semi-sync replication that resilver manages, based on the Raft record of the
// primary. configuredMode is the value of the configuration key policy.semi_sync. blocked means that commits on the
// primary are waiting for a replica. The result is nil if configuredMode is "manual" and the record has no managed
// semi-sync.
func NewSemiSync(configuredMode state.SemiSyncMode, record *state.PrimaryRecord, blocked bool) *SemiSync {
	managed := record.ManagedSemiSync()
	if managed == nil {
		return inactiveSemiSync(configuredMode, record)
	}

	s := &SemiSync{
		Mode:       managed.Mode,
		Replicas:   managed.Active(),
		WaitFor:    managed.WaitFor,
		Guaranteed: managed.Guaranteed,
		Since:      managed.Since,
	}
	for _, entry := range managed.Acknowledgers {
		if entry.Leaving {
			s.Leaving = append(s.Leaving, entry.Node)
		}
	}

	switch {
	case !managed.InUse():
		s.setState(SemiSyncUnprotected, "resilver is turning it off")
	case blocked:
		s.setState(SemiSyncBlocked, "BLOCKED, commits are waiting for a replica")
	case !managed.Protected():
		s.setState(SemiSyncUnprotected, "UNPROTECTED since "+s.Since.UTC().Format(time.RFC3339)+", because "+managed.UnprotectedReason())
	case len(s.Replicas) == 0:
		s.setState(SemiSyncProtected, "protected"+record.Exceptions().Caveat()+", but no replica is left to acknowledge new commits")
	default:
		awaited := strings.Join(s.Replicas, ", ")
		if s.WaitFor != len(s.Replicas) {
			awaited = fmt.Sprintf("%d of %s", s.WaitFor, awaited)
		}
		s.setState(SemiSyncProtected, "protected, each commit waits for "+awaited+record.Exceptions().Caveat())
	}
	return s
}

// CheckAgainst corrects s if it claims that semi-sync protects commits, but the nodes' status reports in view do not
// confirm that. The claim was derived from Raft alone. s.State becomes "unprotected" if the reports contradict the
// claim. It becomes "unknown" if no report younger than maxAge shows a writable primary. s may be nil.
func (s *SemiSync) CheckAgainst(view state.View, maxAge time.Duration) {
	if !s.Is(SemiSyncProtected) {
		return
	}

	if reason := view.WhyUnprotected(maxAge); reason != "" {
		s.Guaranteed = 0
		s.setState(SemiSyncUnprotected, "UNPROTECTED, because "+reason)
	} else if len(view.WritablePrimaries(maxAge)) == 0 {
		s.setState(SemiSyncUnknown, "unknown, because no primary is observed to take writes; it was in effect until then")
	}
}

// inactiveSemiSync returns the status for a cluster in which resilver should manage semi-sync, but does not yet.
// configuredMode is the value of the configuration key policy.semi_sync. The result is nil if that is "manual".
func inactiveSemiSync(configuredMode state.SemiSyncMode, record *state.PrimaryRecord) *SemiSync {
	if configuredMode == state.SemiSyncManual {
		return nil
	}

	s := &SemiSync{Mode: configuredMode}
	if record.CurrentLease() == nil {
		s.setState(SemiSyncInactive, "not in effect until automatic failover is active")
	} else {
		s.setState(SemiSyncInactive, "NOT IN EFFECT yet; `resilver doctor` lists what is in the way")
	}
	return s
}

// setState sets the state, and builds the summary line from the mode and text.
func (s *SemiSync) setState(newState SemiSyncState, text string) {
	s.State = newState
	s.Summary = "semi-sync: " + string(s.Mode) + "; " + text
}

// Is reports whether s.State equals wanted. It returns false if s is nil, which means that resilver does not manage
// semi-sync.
func (s *SemiSync) Is(wanted SemiSyncState) bool { return s != nil && s.State == wanted }

// SemiSyncForMetrics returns the semi-sync status that the primary exports as metrics. It returns a status if
// resilver manages semi-sync, or if automatic failover is active without any semi-sync. Otherwise it returns nil. It
// also returns nil if this node is not the primary.
func SemiSyncForMetrics(configuredMode state.SemiSyncMode, view state.View, maxReportAge time.Duration) *SemiSync {
	record := view.Primary
	if record == nil || record.Node != view.Self {
		return nil
	}

	// record.SemiSync is nil until resilver manages semi-sync. record.Lease is nil without automatic failover, and
	// record.Lease.SemiSync is nil without any semi-sync.
	if record.SemiSync == nil && (record.Lease == nil || record.Lease.SemiSync != nil) {
		return nil
	}

	status := NewSemiSync(configuredMode, record, false)
	status.CheckAgainst(view, maxReportAge)
	return status
}
