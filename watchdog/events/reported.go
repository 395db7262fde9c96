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

// ReportedState is what was told last, so that only changes are told. It is kept from one
// process to the next.
type ReportedState struct {
	Nodes        map[string]*Tracker `json:"nodes"`
	Primary      Tracker             `json:"primary"`
	Connectivity Tracker             `json:"touch"` // of this node with its group
	SemiSync     Tracker             `json:"semi_sync,omitzero"`
	Cluster      string              `json:"cluster"`
	Applied      uint64              `json:"applied"` // of raft's log, when it was last told of
	Breaker      model.Breaker       `json:"breaker"`
	Pauses       []model.Pause       `json:"pauses"`
	Accepted     *model.Acceptance   `json:"accepted,omitempty"`
	Restarts     Restarts            `json:"restarts"`
	// LastRoleChange is the last switch that was told, and HookRuns when each node's own has run last.
	LastRoleChange uint64                 `json:"switched,omitempty"`
	HookRuns       map[string]state.Stamp `json:"programs,omitempty"`
}

// Restarts are those of this sidecar in the last while, so that one that dies again
// and again does not fill the story.
type Restarts struct {
	Since state.Stamp `json:"since"`
	Count int         `json:"times"`
}

// Restarted returns the line of a start after a gap, in which this node saw nothing.
func (k *ReportedState) Restarted(node string, gap time.Duration, now time.Time) []model.Event {
	r := &k.Restarts
	if now.Sub(r.Since.Time) >= flappingReminder {
		*r = Restarts{Since: state.StampOf(now)}
	}
	r.Count++
	e := model.Event{Time: state.StampOf(now), Node: node, Kind: model.EventSidecar,
		Text: "sidecar restarted; events may be missing for up to " + state.FormatDuration(gap.Round(time.Second))}
	switch {
	case r.Count > flappingThreshold:
		return nil
	case r.Count == flappingThreshold:
		e.Text = "sidecar keeps restarting: check its log"
	}
	return []model.Event{e}
}

// Snapshot is the cluster as this node sees it now.
type Snapshot struct {
	View         state.View
	Lease        model.ConsensusState
	MaxReportAge time.Duration // how old a report may be
}

// Compare returns what has changed since it was last asked, by node. It reads no
// clock and asks nobody.
func (k *ReportedState) Compare(s Snapshot, now time.Time) []model.Event {
	var out []model.Event
	if k.Nodes == nil {
		k.Nodes = map[string]*Tracker{}
	}
	for name := range s.View.Members() {
		if k.Nodes[name] == nil {
			k.Nodes[name] = &Tracker{}
		}
	}
	for name, t := range k.Nodes {
		if e, ok := t.nodeEvent(name, s, now); ok {
			out = append(out, e)
		}
		if t.State == "" && t.lastObserved.name == "" && !s.hasMember(name) {
			delete(k.Nodes, name) // it was gone before anything was known of it
		}
	}
	out = append(out, k.roleChangeEvents(s.Lease.Primary, now)...)
	out = append(out, k.semiSyncEvents(s.Lease.Primary, now)...)
	out = append(out, k.hookEvents(s.View, now)...)
	out = append(out, k.primaryEvents(s, now)...)
	out = append(out, k.connectivityEvents(s, now)...)
	out = append(out, k.raftEvents(s.Lease, now)...)
	slices.SortStableFunc(out, func(a, b model.Event) int { return strings.Compare(a.Node, b.Node) })
	return out
}

func (s *Snapshot) hasMember(name string) bool { return s.View.Member(name).Node != "" }

// noPrimary stands for a primary that is not known.
const noPrimary = "-"

// primaryEvents tells which node is the primary.
func (k *ReportedState) primaryEvents(s Snapshot, now time.Time) []model.Event {
	who, why := findPrimary(s)
	hold := stateDebounce
	if who == noPrimary {
		hold = unreachableDebounce
	}
	c, tell := k.Primary.update(now, observedState{name: who, interim: who == noPrimary}, hold)
	if !tell {
		return nil
	}
	e := model.Event{Time: state.StampOf(c.at), Kind: model.EventPrimary}
	switch {
	case c.current.name == flapping:
		e.Text = "the primary keeps changing: " + c.flappingSummary()
	case who == noPrimary:
		e.Text = "the primary is unknown, so rebuilds are suspended: " + why
	case slices.Contains([]string{"", noPrimary, flapping}, c.previous.State):
		e.Node, e.Text = who, "is the primary"
	default:
		e.Node, e.Text = who, "is the primary now, replacing "+c.previous.State
	}
	return []model.Event{e}
}

// roleChangeEvents tells what a switch has come to, in the place of the change that the roles show.
func (k *ReportedState) roleChangeEvents(r *state.PrimaryRecord, now time.Time) []model.Event {
	if r.Stage() != state.StageDone || r.RoleChange.StartEpoch == k.LastRoleChange {
		return nil
	}
	k.LastRoleChange = r.RoleChange.StartEpoch
	k.Primary.markReported(now, r.Node, "", "")
	k.Primary.observe(now, observedState{name: r.Node})
	if r.LastFailover() != nil && r.RoleChange.AbortReason == "" { // the history tells it, also where this sidecar was away
		return nil
	}
	return []model.Event{{Time: state.StampOf(now), Node: r.Node, Kind: model.EventPrimary, Text: r.RoleChange.Outcome()}}
}

// hookEvents tells what came of those of node.on_role.
func (k *ReportedState) hookEvents(v state.View, now time.Time) (out []model.Event) {
	for name, n := range v.Nodes {
		told := n.ReportedState()
		c := cmp.Or(told.Get(state.OnRoleFailed), told.Get(state.OnRoleRan))
		if c.At.IsZero() || c.At.Equal(k.HookRuns[name].Time) {
			continue
		}
		if k.HookRuns == nil {
			k.HookRuns = map[string]state.Stamp{}
		}
		k.HookRuns[name] = c.At
		out = append(out, model.Event{Time: state.StampOf(now), Node: name, Kind: model.EventOnRole, Text: c.Detail(), Hint: c.HintOn(name)})
	}
	return out
}

// findPrimary is the primary that this node or another is judged by, or why there is none.
func findPrimary(s Snapshot) (who, why string) {
	own := state.RoleOf(s.View, s.View.Self, s.MaxReportAge)
	if own.Primary != "" {
		return own.Primary, ""
	}
	for _, name := range slices.Sorted(maps.Keys(s.View.Nodes)) {
		if p := state.RoleOf(s.View, name, s.MaxReportAge).Primary; p != "" {
			return p, ""
		}
	}
	return noPrimary, own.Why
}

// The states of this node's touch with its group.
const (
	connected = "in-touch"
	isolated  = "cut-off"
)

func (k *ReportedState) connectivityEvents(s Snapshot, now time.Time) []model.Event {
	f, cut := observedState{name: connected}, model.IsolationOf(s.View, s.Lease, now)
	if cut != nil {
		f.name = isolated
	}
	c, tell := k.Connectivity.update(now, f, stateDebounce)
	if !tell || c.previous.State == "" && cut == nil {
		return nil
	}
	e := model.Event{Time: state.StampOf(c.at), Node: s.View.Self, Kind: model.EventQuorum}
	switch {
	case c.current.name == flapping:
		e.Text = "its connection to the cluster is flapping: " + c.flappingSummary()
	case cut != nil:
		e.Text = cut.String()
	default:
		e.Text = "reconnected to the cluster after " + state.FormatDuration(c.at.Sub(c.previous.Since.Time))
	}
	return []model.Event{e}
}
