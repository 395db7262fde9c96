package events

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// Words that a node's state may be, beside those of its health.
const (
	healthy     = string(state.HealthHealthy)
	unreachable = "silent"
	// starting is a container without a server yet, which is not down for that.
	starting = "starting"
)

// nodeEvent tells what has become of a node.
func (t *Tracker) nodeEvent(name string, s Snapshot, now time.Time) (e model.Event, tell bool) {
	n := s.View.Member(name)
	f, hold := observedState{name: unreachable}, unreachableDebounce
	switch {
	case n.Fresh(s.MaxReportAge):
		if isInTransition(&n) {
			return e, false
		}
		if f, hold = observeNode(&n), stateDebounce; f.name == healthy && state.ID(f.reason).Is(state.ChecksumMismatch) {
			hold = mismatchDebounce
		}
	case name == s.View.Self:
		return e, false // this sidecar lives: it is busy, or has just begun
	}
	c, tell := t.update(now, f, hold)
	if !tell {
		return e, false
	}
	return model.Event{Time: state.StampOf(c.at), Node: name, Kind: model.EventHealth, Text: c.text(), Hint: c.current.description().Hint, ID: c.healingRebuildID(name, s.Lease.History)}, true
}

// healingRebuildID is the rebuild after which a node is healthy again; empty for none.
func (c *change) healingRebuildID(node string, history []model.Record) string {
	if c.current.name != healthy || c.current.reason != "" || c.previous.State == "" || c.previous.State == unreachable {
		return ""
	}
	i := slices.IndexFunc(history, func(r model.Record) bool {
		return r.Node == node && r.Outcome == model.Healed && r.Ended.After(c.previous.Since.Time)
	})
	if i < 0 {
		return ""
	}
	return history[i].ID
}

// isInTransition says that a node is on the way from one state to another, which the history
// tells, or which ends by itself.
func isInTransition(n *state.NodeView) bool {
	return slices.Contains([]state.Health{state.HealthRebuilding, state.HealthCatchingUp, ""}, n.Health) ||
		slices.Contains([]state.ID{state.Recovering, state.ProbeFailed, state.WarmingUp}, n.Reason) ||
		n.Health == state.HealthUnknown && n.Reason == ""
}

// maxQuoted bounds what an event quotes, in bytes.
const maxQuoted = 200

func observeNode(n *state.NodeView) observedState {
	f := observedState{name: string(n.Health), reason: string(n.Reason), report: &n.Report}
	if n.Description != (state.Description{}) { // an earlier release that passes it on drops the conditions
		if n.Hint != "" {
			f.conditions = "cure"
		}
		return f
	}
	is := state.State{Conditions: n.Conditions}
	if is.Has(state.NoData) || is.Has(state.Starting) {
		f.name, f.reason = starting, ""
		return f
	}
	for _, c := range is.Displayed() {
		f.conditions += conditionIDs(c.ID + " ")
	}
	for _, c := range n.Outlook {
		f.conditions += conditionIDs(string(c.ID) + ":" + c.Object + " ")
	}
	return f
}

// description is what its report says.
func (f *observedState) description() state.Description {
	if f.report == nil {
		return state.Description{}
	}
	brief := f.report.Abbreviated(maxQuoted)
	brief.Detail = state.Abbreviate(brief.Detail, 2*maxQuoted)
	said := brief.Describe()
	if said.Detail == "" && brief.Health == state.HealthLagging && brief.LagSeconds != nil { // of an older release
		said.Detail = state.Condition{ID: state.Lagging, Lag: state.Seconds(*brief.LagSeconds)}.Message()
	}
	return said
}

func (c *change) text() string {
	since := state.FormatDuration(c.at.Sub(c.previous.Since.Time))
	words, well := c.describeState(), c.current.name == healthy && c.current.reason == "" && c.current.description().Detail == ""
	switch {
	case c.current.name == flapping:
		return "is flapping: " + c.flappingSummary()
	case c.current.name == unreachable:
		return state.Condition{ID: state.SidecarUnreachable}.Message()
	case c.newWhileFlapping:
		return words
	case c.previous.State == "":
		return "first seen: " + words
	case c.previous.State == unreachable:
		return "reachable again after " + since + ": " + words
	case c.previous.State == flapping:
		return words + ", and stable for " + state.FormatDuration(stablePeriod)
	case well && c.previous.State == healthy && state.ID(c.previous.Reason).Is(state.ChecksumMismatch):
		return "its rows match the primary's again, after " + since
	case well && c.previous.State == starting:
		return "healthy, after " + since
	case well:
		return "healthy again, after " + since
	case c.previous.State == c.current.name && c.previous.Reason == c.current.reason:
		return "still " + words
	default:
		return words
	}
}

// flappingSummary says how restless something is, and when more is told of it.
func (c *change) flappingSummary() string {
	return fmt.Sprintf("%d state changes in %s, now %s; further changes are not reported until it has been stable for %s", c.changes, state.FormatDuration(c.flappingFor), c.latestState, state.FormatDuration(stablePeriod))
}

// describeState are the state and why.
func (c *change) describeState() string {
	f, detail := c.current, c.current.description().Detail
	switch {
	case detail == "" && f.reason == "":
		return f.name
	case f.name == healthy && (f.reason == "" || state.ID(f.reason).Is(state.ChecksumMismatch) && detail != ""): // which says the same in plain words
		return "healthy, but " + detail
	case f.name == healthy:
		return joinNonEmpty("healthy, but "+f.reason, detail)
	case f.reason == string(state.Lagging):
		return joinNonEmpty(f.name, detail)
	}
	return joinNonEmpty(f.name, f.reason, detail)
}

// joinNonEmpty joins the parts that there are.
func joinNonEmpty(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}
