package events

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// ReportedState is the state of the cluster as of the last events, so that only changes produce new ones. It is saved
// across restarts.
type ReportedState struct {
	Nodes        map[string]*Tracker `json:"nodes"`
	Primary      Tracker             `json:"primary"`
	Connectivity Tracker             `json:"touch"` // between this node and the rest of the cluster
	SemiSync     Tracker             `json:"semi_sync,omitzero"`
	Cluster      string              `json:"cluster"`
	Applied      uint64              `json:"applied"` // the Raft log index of the last reported state
	Breaker      model.Breaker       `json:"breaker"`
	Pauses       []model.Pause       `json:"pauses"`
	Accepted     *model.Acceptance   `json:"accepted,omitempty"`
	Restarts     Restarts            `json:"restarts"`
	Backups      reportedBackups     `json:"backups,omitzero"`
	Archive      reportedArchive     `json:"binlog_archive,omitzero"`
	// LastRoleChange is the start epoch of the last switchover or failover that was reported.
	LastRoleChange uint64 `json:"switched,omitempty"`
	// HookRuns has, by node, the time of the last reported run of the node.on_role hook.
	HookRuns map[string]state.Stamp `json:"programs,omitempty"`
}

// Restarts counts the recent restarts of this sidecar, so that a restart loop does not flood the event log.
type Restarts struct {
	Since state.Stamp `json:"since"`
	Count int         `json:"times"`
}

// RecordRestart counts a restart of this sidecar, and returns the event for it. gap is how long the sidecar was down.
// So that a restart loop does not flood the log, the restart that brings the count to flappingThreshold is reported as
// a loop, and later restarts return no event. The count starts again an hour (flappingReminder) after the first counted
// restart.
func (r *ReportedState) RecordRestart(node string, gap time.Duration, now time.Time) []model.Event {
	if now.Sub(r.Restarts.Since.Time) >= flappingReminder {
		r.Restarts = Restarts{Since: state.StampOf(now)}
	}
	r.Restarts.Count++

	text := "sidecar restarted; events may be missing for up to " + state.FormatDuration(gap.Round(time.Second))
	switch {
	case r.Restarts.Count > flappingThreshold:
		return nil
	case r.Restarts.Count == flappingThreshold:
		text = "sidecar keeps restarting: check its log"
	}
	return []model.Event{{Time: state.StampOf(now), Node: node, Kind: model.EventSidecar, Text: text}}
}

// Snapshot is the cluster as this node sees it now.
type Snapshot struct {
	View         state.View
	Lease        model.ConsensusState
	MaxReportAge time.Duration // a node with an older report counts as unreachable
}

// Compare compares the cluster snapshot s with the state that was last reported, and returns an event for each change,
// sorted by node. It updates r, so that each change is reported once. It does no I/O and does not read the clock.
// Despite its name, s.Lease holds the whole Raft state.
func (r *ReportedState) Compare(s Snapshot, now time.Time) []model.Event {
	if r.Nodes == nil {
		r.Nodes = map[string]*Tracker{}
	}
	for name := range s.View.Members() {
		if r.Nodes[name] == nil {
			r.Nodes[name] = &Tracker{}
		}
	}

	var events []model.Event
	for name, tracker := range r.Nodes {
		if event, ok := tracker.nodeEvent(name, s, now); ok {
			events = append(events, event)
		}
		if tracker.State == "" && tracker.lastObserved.name == "" && !s.hasMember(name) {
			delete(r.Nodes, name) // the node left before it was ever observed
		}
	}

	events = append(events, r.roleChangeEvents(s.Lease.Primary, now)...)
	events = append(events, r.semiSyncEvents(s.Lease.Primary, now)...)
	events = append(events, r.hookEvents(s.View, now)...)
	events = append(events, r.primaryEvents(s, now)...)
	events = append(events, r.connectivityEvents(s, now)...)
	events = append(events, r.backupEvents(s, now)...)
	events = append(events, r.archiveEvents(s, now)...)
	events = append(events, r.raftEvents(s.Lease, now)...)
	slices.SortStableFunc(events, func(a, b model.Event) int { return strings.Compare(a.Node, b.Node) })
	return events
}

func (s *Snapshot) hasMember(name string) bool { return s.View.Member(name).Node != "" }

// noPrimary is the tracked state while the primary is unknown.
const noPrimary = "-"

// primaryEvents returns an event if another node has become the primary, or the primary has become unknown. The new
// state must first have lasted for a few seconds. If the primary keeps changing, it returns a summary instead of an
// event for each change.
func (r *ReportedState) primaryEvents(s Snapshot, now time.Time) []model.Event {
	primary, whyUnknown := findPrimary(s)
	debounce := stateDebounce
	if primary == noPrimary {
		debounce = unreachableDebounce
	}

	c, report := r.Primary.update(now, observedState{name: primary, interim: primary == noPrimary}, debounce)
	if !report {
		return nil
	}

	event := model.Event{Time: state.StampOf(c.at), Kind: model.EventPrimary}
	switch {
	case c.current.name == flapping:
		event.Text = "the primary keeps changing: " + c.flappingSummary()
	case primary == noPrimary:
		event.Text = "the primary is unknown, so rebuilds are suspended: " + whyUnknown
	case slices.Contains([]string{"", noPrimary, flapping}, c.previous.State):
		event.Node = primary
		event.Text = "is the primary"
	default:
		event.Node = primary
		event.Text = "is the primary now, replacing " + c.previous.State
	}
	return []model.Event{event}
}

// roleChangeEvents returns an event with the outcome of a finished switchover or an aborted failover, once for each.
// record is the Raft record of the primary. A completed failover gets no event here, because [Merge] derives its events
// from the history. After any finished role change, the primary is marked as reported, so that primaryEvents does not
// report the change again.
func (r *ReportedState) roleChangeEvents(record *state.PrimaryRecord, now time.Time) []model.Event {
	if record.Stage() != state.StageDone || record.RoleChange.StartEpoch == r.LastRoleChange {
		return nil
	}

	r.LastRoleChange = record.RoleChange.StartEpoch
	r.Primary.markReported(now, record.Node, "", "")
	r.Primary.observe(now, observedState{name: record.Node})

	// The events of a completed failover come from the history, which has them even if this sidecar was down.
	if record.LastFailover() != nil && record.RoleChange.AbortReason == "" {
		return nil
	}
	return []model.Event{{Time: state.StampOf(now), Node: record.Node, Kind: model.EventPrimary, Text: record.RoleChange.Outcome()}}
}

// hookEvents returns an event for each node whose hook script (the configuration key node.on_role) has run since the
// last report. The event has the result of the latest run.
func (r *ReportedState) hookEvents(view state.View, now time.Time) (events []model.Event) {
	for name, node := range view.Nodes {
		nodeState := node.ReportedState()
		run := cmp.Or(nodeState.Get(state.OnRoleFailed), nodeState.Get(state.OnRoleRan))
		if run.At.IsZero() || run.At.Equal(r.HookRuns[name].Time) {
			continue
		}

		if r.HookRuns == nil {
			r.HookRuns = map[string]state.Stamp{}
		}
		r.HookRuns[name] = run.At
		events = append(events, model.Event{
			Time: state.StampOf(now),
			Node: name,
			Kind: model.EventOnRole,
			Text: run.Detail(),
			Hint: run.HintOn(name),
		})
	}
	return events
}

// findPrimary returns the name of the primary. Each node's replication role may name a primary. findPrimary takes the
// first such name, and looks at this node's role before those of the others. If no role names one, it returns noPrimary
// and the reason.
func findPrimary(s Snapshot) (primary, whyUnknown string) {
	ownRole := state.RoleOf(s.View, s.View.Self, s.MaxReportAge)
	if ownRole.Primary != "" {
		return ownRole.Primary, ""
	}

	for _, name := range slices.Sorted(maps.Keys(s.View.Nodes)) {
		if role := state.RoleOf(s.View, name, s.MaxReportAge); role.Primary != "" {
			return role.Primary, ""
		}
	}
	return noPrimary, ownRole.Why
}

// The tracked states of this node's connectivity.
const (
	connected = "in-touch"
	isolated  = "cut-off"
)

// connectivityEvents returns an event if this node has become isolated from the cluster or has reconnected, or if its
// connection is flapping.
func (r *ReportedState) connectivityEvents(s Snapshot, now time.Time) []model.Event {
	isolation := model.IsolationOf(s.View, s.Lease, now)
	observed := observedState{name: connected}
	if isolation != nil {
		observed.name = isolated
	}

	c, report := r.Connectivity.update(now, observed, stateDebounce)
	connectedFromStart := c.previous.State == "" && isolation == nil
	if !report || connectedFromStart {
		return nil
	}

	event := model.Event{Time: state.StampOf(c.at), Node: s.View.Self, Kind: model.EventQuorum}
	switch {
	case c.current.name == flapping:
		event.Text = "its connection to the cluster is flapping: " + c.flappingSummary()
	case isolation != nil:
		event.Text = isolation.String()
	default:
		event.Text = "reconnected to the cluster after " + state.FormatDuration(c.at.Sub(c.previous.Since.Time))
	}
	return []model.Event{event}
}
