package policy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// restartGracePeriod is how long an unresponsive server is assumed to be restarting.
const restartGracePeriod = time.Minute

// donorEvaluation collects the reasons why one candidate cannot be the donor.
type donorEvaluation struct {
	in         Input
	now        time.Time
	primary    string // node name
	reasons    []string
	persistent bool // at least one reason does not clear automatically
	unsuitable bool // see [model.Candidate.Unsuitable]
}

// rejectAsUnsuitable rules the node out as a donor, however healthy it is.
func (d *donorEvaluation) rejectAsUnsuitable(format string, args ...any) {
	d.reject(format, args...)
	d.unsuitable = true
}

// reject rules the node out as a donor, for a reason that needs an operator or lasts long.
func (d *donorEvaluation) reject(format string, args ...any) {
	d.rejectForNow(format, args...)
	d.persistent = true
}

// rejectForNow rules the node out as a donor, for a reason that is expected to clear soon.
func (d *donorEvaluation) rejectForNow(format string, args ...any) {
	d.reasons = append(d.reasons, fmt.Sprintf(format, args...))
}

// checkBackoff rejects a donor that recently caused a clone to fail.
func (d *donorEvaluation) checkBackoff(donor string) {
	if until, why := donorBackoff(d.in.Lease.History, donor); until.After(d.now) {
		d.reject("not used as a donor until %s: %s", state.StampOf(until), why)
	}
}

// evaluate returns whether a node is eligible as the donor of a clone, with the reasons against it or its score. The
// rules are in docs/guards.md. The node's direct response takes precedence over gossip, because it is newer.
func (d *donorEvaluation) evaluate(node state.NodeView, facts DonorFacts) model.Candidate {
	candidate := model.Candidate{Name: node.Node}
	if facts.State != nil && facts.State.Report.Node == node.Node {
		node.Report = facts.State.Report
		node.Age = 0
		node.HasReport = true
	}

	current := d.in.View.StateOf(node.Node, d.primary, d.in.Policy.MaxReportAge)
	d.checkReport(node)
	switch {
	case !node.Fresh(d.in.Policy.MaxReportAge): // already rejected as unreachable
	case d.in.Facts == nil: // gossip can rule a donor out, but cannot confirm it
		d.checkConditions(current)
	case d.checkResponded(facts):
		current = facts.State.State(node.Node, d.primary)
		d.checkResponse(node, current, facts)
		candidate.ExternalTablespaces = facts.State.Contents.ExternalTablespaces
	}

	candidate.Reasons = append([]string{}, d.reasons...)
	candidate.Eligible = len(d.reasons) == 0
	candidate.TemporarilyIneligible = len(d.reasons) > 0 && !d.persistent
	candidate.Unsuitable = d.unsuitable
	if !candidate.Eligible || d.in.Facts == nil {
		return candidate
	}

	sameZone := node.Zone != "" && node.Zone == d.in.View.Nodes[d.in.View.Self].Zone
	candidate.Score = donorScore(current, sameZone)
	if lastRebuildFailedWith(d.in, node.Node) {
		candidate.Score -= 1000
	}

	return candidate
}

// checkReport rejects the node as a donor if gossip or Raft rules it out: it is unreachable, is configured never to
// donate, has an outdated sidecar, or takes part in a rebuild.
func (d *donorEvaluation) checkReport(node state.NodeView) {
	if !node.Fresh(d.in.Policy.MaxReportAge) {
		d.reject("%s", state.Condition{ID: state.SidecarUnreachable}.Message())
		return
	}

	if !node.MayDonate {
		d.rejectAsUnsuitable("configured never to be a donor")
	}

	// A downgraded sidecar cannot validate the lease token.
	if slices.Contains(d.in.Lease.Downgraded, node.Node) {
		d.reject("%s", state.OutdatedSidecarMessage(node.Node))
	}

	if busy := busyReason(d.in.Lease, node.Node); busy != "" {
		d.rejectForNow("%s", busy)
	}
}

// checkResponded reports whether the donor candidate has answered a direct query, and enough is known about the local
// server and the primary to judge that answer. Otherwise it rejects the candidate.
func (d *donorEvaluation) checkResponded(facts DonorFacts) bool {
	switch {
	case facts.Err != "":
		d.reject("did not respond: %s", facts.Err)
	case facts.State == nil:
		d.reject("was not queried")
	case !d.in.Facts.serverKnown() || d.in.Facts.PrimaryErr != "":
		d.reject("cannot be evaluated until the other safety checks pass")
	default:
		return true
	}

	return false
}

// checkConditions rejects the node as a donor for each condition in its state that forbids donating. Of several
// replication thread faults it reports only the most severe.
func (d *donorEvaluation) checkConditions(current state.State) {
	for _, c := range current.Blockers(state.Donate) {
		explainedByThreadFault := c.ID == state.NotReplicating && current.Is(state.ThreadFault)
		lesserThreadFault := c.Is(state.ThreadFault) && c != current.Find(state.ThreadFault)
		if c.ID == state.SecondHand || explainedByThreadFault || lesserThreadFault {
			continue
		}

		// The message ends up in the rebuild history. Omit the details (c.Quoted) of thread and host faults, because
		// `resilver status` shows them.
		message := current.MessageFor(c)
		if c.Quoted != "" && !c.Is(state.ThreadFault|state.HostFault) {
			message += ": " + state.OneLine(c.Quoted)
		}

		// The server may only be restarting, so the rejection is temporary during restartGracePeriod. A server that
		// has not returned by then is not expected to.
		transient := c.Is(state.Unresponsive|state.Temporary) && !c.Is(state.DataFault)
		if transient && d.now.Sub(c.Since.Time) <= restartGracePeriod {
			d.rejectForNow("%s", message)
		} else {
			d.reject("%s", message)
		}
	}
}

// checkResponse rejects the node as a donor for each problem in its answer to a direct query: a fault, another version,
// tables that cannot be cloned, lag, or missing or errant transactions.
func (d *donorEvaluation) checkResponse(node state.NodeView, current state.State, facts DonorFacts) {
	d.checkConditions(current)

	obs := facts.State.Observation
	if !obs.Reachable {
		// A node that is not the primary and has no source is a former primary. It is not worth waiting for, because it
		// will still be ineligible when its mysqld returns.
		if current.Role != state.RolePrimary && node.Channels == 0 {
			d.persistent = true
		}
		return
	}

	self := d.in.Facts.Self
	if obs.Executed == "" {
		d.reject("is empty: it has executed no transactions")
	}

	if obs.Flavor != self.Flavor || obs.VersionNumber/100 != self.VersionNumber/100 {
		d.rejectAsUnsuitable("runs %s %s, but %s runs %s %s", obs.Flavor, obs.Version, d.in.View.Self, self.Flavor, self.Version)
	}

	contents := facts.State.Contents
	method := d.in.cloneMethod(node.Node, d.primary)
	switch {
	case current.Is(state.DataFault) && current.May(state.Donate) == state.No:
		// checkConditions has rejected the node for this data fault. Ignore contents.Err, in which the node repeats the
		// fault for sidecars of older releases.
	case contents.Err != "":
		d.rejectForNow("its tables could not be inspected: %s", contents.Err)
	case method == "clone" || method == "mariabackup":
		for _, missing := range contents.MissingForClone {
			d.rejectAsUnsuitable("%s", missing)
		}
	}

	if reason := obs.WhyNoCloneConnections(); reason != "" {
		d.rejectForNow("%s", reason)
	}

	if tables := contents.Engines; len(tables) > 0 && SpecOf("engines").AppliesTo(d.in.Kind) && !slices.Contains(d.in.Override, "engines") {
		d.reject("has tables that would be empty in a clone: %s", strings.Join(tables, ", "))
	}

	maxLag := d.in.Policy.Donor.MaxLag
	switch {
	case current.Role == state.RolePrimary || current.May(state.Donate) != state.Yes: // lag is irrelevant
	case !current.Lag.Known:
		d.reject("its replication lag is unknown")
	case current.Lag.Behind > maxLag:
		d.reject("lags by %s; the limit is %s", current.Lag.Behind, maxLag)
	}

	d.checkGTIDs(facts)
}

// checkGTIDs rejects the node as a donor if it lacks needed transactions or has errant ones. Lacking transactions that
// the local node needs is only a temporary reason, because the donor may just have to catch up.
func (d *donorEvaluation) checkGTIDs(facts DonorFacts) {
	if d.in.Kind.ReplacesData() { // otherwise no transaction can be lost
		d.applyResult(facts.Missing, "lacks transactions that "+d.in.View.Self+" needs", d.rejectForNow)
	}
	if facts.Node != d.primary {
		d.applyResult(facts.Purged, "lacks transactions that the primary has purged", d.reject)
		d.applyResult(facts.Errant, "has errant transactions", d.reject)
	}
}

// applyResult rejects the donor candidate unless result shows that a check has passed. If the check found a problem, it
// calls onProblem, which is d.reject or d.rejectForNow. If the check was inconclusive, it always calls d.reject.
// description names the problem, as in "has errant transactions".
func (d *donorEvaluation) applyResult(result CheckResult, description string, onProblem func(string, ...any)) {
	if result.UnknownReason() != "" {
		d.reject("cannot tell whether it %s: %s", description, result.UnknownReason())
	} else if result.Problem != "" {
		onProblem("%s: %s", description, result.Problem)
	}
}
