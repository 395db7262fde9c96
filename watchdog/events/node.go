package events

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The tracked states of a node. Any other state.Health value is one, too.
const (
	healthy     = string(state.HealthHealthy)
	unreachable = "silent"
	// starting is a container whose server is not running yet. It does not count as down.
	starting = "starting"
)

// nodeEvent feeds the health of the named node in the snapshot to t, which must be that node's tracker. It returns an
// event and true if the health has changed and the change has lasted long enough to be reported. A node without a
// recent status report counts as unreachable, unless it is the local node.
func (t *Tracker) nodeEvent(name string, s Snapshot, now time.Time) (event model.Event, report bool) {
	observed := observedState{name: unreachable}
	debounce := unreachableDebounce

	node := s.View.Member(name)
	switch {
	case node.Fresh(s.MaxReportAge):
		if isInTransition(&node) {
			return model.Event{}, false
		}
		observed = observeNode(&node)
		debounce = stateDebounce
		if observed.name == healthy && state.ID(observed.reason).Is(state.ChecksumMismatch) {
			debounce = mismatchDebounce
		}
	case name == s.View.Self:
		return model.Event{}, false // its own report is late only because this sidecar is busy or just started
	}

	c, report := t.update(now, observed, debounce)
	if !report {
		return model.Event{}, false
	}
	return model.Event{
		Time: state.StampOf(c.at),
		Node: name,
		Kind: model.EventHealth,
		Text: c.text(),
		Hint: c.current.description().Hint,
		ID:   c.healingRebuildID(name, s.Lease.History),
	}, true
}

// healingRebuildID returns the ID of the rebuild in history that made the node healthy again. It returns "" if the
// change c is not a return to full health from a reported fault, or if no rebuild has healed the node since that fault
// began.
func (c *change) healingRebuildID(node string, history []model.Record) string {
	if c.current.name != healthy || c.current.reason != "" || c.previous.State == "" || c.previous.State == unreachable {
		return ""
	}

	for _, r := range history {
		if r.Node == node && r.Outcome == model.Healed && r.Ended.After(c.previous.Since.Time) {
			return r.ID
		}
	}
	return ""
}

// isInTransition reports whether a node is in a temporary state, such as rebuilding, catching up or warming up, or its
// health is not known yet. Such a state needs no event, because the rebuild history covers it or it ends automatically.
func isInTransition(n *state.NodeView) bool {
	return slices.Contains([]state.Health{state.HealthRebuilding, state.HealthCatchingUp, ""}, n.Health) ||
		slices.Contains([]state.ID{state.Recovering, state.ProbeFailed, state.WarmingUp}, n.Reason) ||
		n.Health == state.HealthUnknown && n.Reason == ""
}

// maxQuoted limits the server text that an event quotes, in bytes.
const maxQuoted = 200

// observeNode reduces the status that a node has gossiped to the parts whose change is worth an event: its health, the
// reason for it, and the IDs of its conditions. Measurements such as the lag are left out.
func observeNode(node *state.NodeView) observedState {
	observed := observedState{name: string(node.Health), reason: string(node.Reason), report: &node.Report}

	// A report that was rendered for another release, or cut to fit a packet, has a description and may lack conditions.
	if node.Description != (state.Description{}) {
		if node.Hint != "" {
			observed.conditions = "cure" // a placeholder ID, which stands for any condition that has a suggested fix
		}
		return observed
	}

	health := state.State{Conditions: node.Conditions}
	if health.Has(state.NoData) || health.Has(state.Starting) {
		observed.name = starting
		observed.reason = ""
		return observed
	}

	for _, c := range health.Displayed() {
		observed.conditions += conditionIDs(c.ID + " ")
	}
	for _, c := range node.Outlook { // the conditions that say what happens next
		observed.conditions += conditionIDs(string(c.ID) + ":" + c.Object + " ")
	}
	return observed
}

// description returns the details of a node's health and the suggested fix, shortened for an event. Both come from the
// node's status report, s.report. The result is empty if there is no report. That is the case for an unreachable node,
// and if s does not describe a node at all, but for example semi-sync.
func (s *observedState) description() state.Description {
	if s.report == nil {
		return state.Description{}
	}

	brief := s.report.Abbreviated(maxQuoted)
	brief.Detail = state.Abbreviate(brief.Detail, 2*maxQuoted)
	description := brief.Describe()

	// The shortest form of a report has the lag, but no description.
	if description.Detail == "" && brief.Health == state.HealthLagging && brief.LagSeconds != nil {
		description.Detail = state.Condition{ID: state.Lagging, Lag: state.Seconds(*brief.LagSeconds)}.Message()
	}
	return description
}

// text returns the text of the event for a change of a node's health.
func (c *change) text() string {
	elapsed := state.FormatDuration(c.at.Sub(c.previous.Since.Time))
	current := c.describeState()
	fullyHealthy := c.current.name == healthy && c.current.reason == "" && c.current.description().Detail == ""

	switch {
	case c.current.name == flapping:
		return "is flapping: " + c.flappingSummary()
	case c.current.name == unreachable:
		return state.Condition{ID: state.SidecarUnreachable}.Message()
	case c.newWhileFlapping:
		return current
	case c.previous.State == "":
		return "first seen: " + current
	case c.previous.State == unreachable:
		return "reachable again after " + elapsed + ": " + current
	case c.previous.State == flapping:
		return current + ", and stable for " + state.FormatDuration(stablePeriod)
	case fullyHealthy && c.previous.State == healthy && state.ID(c.previous.Reason).Is(state.ChecksumMismatch):
		return "its rows match the primary's again, after " + elapsed
	case fullyHealthy && c.previous.State == starting:
		return "healthy, after " + elapsed
	case fullyHealthy:
		return "healthy again, after " + elapsed
	case c.previous.State == c.current.name && c.previous.Reason == c.current.reason:
		return "still " + current
	default:
		return current
	}
}

// flappingSummary returns a text that says how often a flapping state has changed, what it is now, and when its changes
// will be reported again.
func (c *change) flappingSummary() string {
	return fmt.Sprintf("%d state changes in %s, now %s; further changes are not reported until it has been stable for %s",
		c.changes, state.FormatDuration(c.flappingFor), c.latestState, state.FormatDuration(stablePeriod))
}

// describeState returns the node's current health, followed by the reason and the details.
func (c *change) describeState() string {
	health, reason := c.current.name, c.current.reason
	detail := c.current.description().Detail
	detailRepeatsReason := state.ID(reason).Is(state.ChecksumMismatch) && detail != ""

	switch {
	case detail == "" && reason == "":
		return health
	case health == healthy && (reason == "" || detailRepeatsReason):
		return "healthy, but " + detail
	case health == healthy:
		return joinNonEmpty("healthy, but "+reason, detail)
	case reason == string(state.Lagging):
		return joinNonEmpty(health, detail)
	}
	return joinNonEmpty(health, reason, detail)
}

// joinNonEmpty joins the parts that are not empty with ": ".
func joinNonEmpty(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ": ")
}
