package promotion

import (
	"cmp"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// The guards that other packages refer to.
const (
	GuardCandidate = "candidate"
	GuardErrant    = "own-transactions"
)

// severity is what a finding means for one purpose.
type severity int

const (
	ignored severity = iota
	ranksLower
	refuses
)

// severities are indexed by Purpose: switchover, failover, advice.
type severities [3]severity

// rule is one check of a replica. Several rules may make up one guard.
type rule struct {
	guard    string
	severity severities
	check    func(*planner, *Candidate) Finding
}

// rules are in the order of their importance for the rank.
var rules = []rule{
	{GuardCandidate, severities{ignored, refuses, refuses}, (*planner).checkPosition},
	{GuardCandidate, severities{refuses, refuses, refuses}, (*planner).checkReplication},
	{GuardCandidate, severities{refuses, refuses, refuses}, (*planner).checkConditions},
	{GuardCandidate, severities{refuses, refuses, refuses}, (*planner).checkSettings},
	{GuardCandidate, severities{refuses, refuses, refuses}, (*planner).checkLock},
	{GuardCandidate, severities{ignored, refuses, ignored}, (*planner).checkPause},
	{GuardCandidate, severities{ignored, refuses, ignored}, (*planner).checkFetch},
	{GuardCandidate, severities{refuses, ranksLower, ignored}, (*planner).checkCrash},
	{GuardErrant, severities{refuses, refuses, ignored}, (*planner).checkErrant},
	{"semi-sync", severities{refuses, refuses, ignored}, (*planner).checkSemiSyncPlugin},
	{"semi-sync", severities{refuses, ranksLower, ignored}, (*planner).checkSemiSyncReplicas},
	{GuardCandidate, severities{ignored, ranksLower, ignored}, (*planner).checkProgress},
	{"series", severities{refuses, ranksLower, ignored}, (*planner).checkSeries},
	{"followers", severities{refuses, ranksLower, refuses}, (*planner).checkFollowers},
	{"events", severities{refuses, ranksLower, ignored}, (*planner).checkEvents},
	{GuardCandidate, severities{refuses, ranksLower, ignored}, (*planner).checkLag},
}

// guards are in the order in which they are shown.
var guards = []model.Guard{
	{ID: GuardCandidate, Want: "a healthy replica with little lag and no lock"},
	{ID: GuardErrant, Want: "no errant transactions that change data", Overridable: true},
	{ID: "series", Want: "no other node on an older release series", Overridable: true},
	{ID: "followers", Want: "all other nodes can replicate from it", Overridable: true},
	{ID: "semi-sync", Want: "same as on the primary"},
	{ID: "events", Want: "same as on the primary"},
}

// OverridableGuards returns the ids of the guards that an operator may override.
func OverridableGuards() (ids []string) {
	for _, g := range guards {
		if g.Overridable {
			ids = append(ids, g.ID)
		}
	}
	return ids
}

// evaluate applies the rules to one replica.
func (p *planner) evaluate(c *Candidate) {
	if c.UnreachableReason != "" {
		absent := Finding{Value: "unknown", Reason: c.Name + " is not responding: " + c.UnreachableReason, Fix: "start mysqld and resilver on " + c.Name}
		c.Guards = []model.Guard{p.verdict(guards[0], c, absent)}
		c.rank = []int{len(rules)} // after every replica that has answered
		return
	}

	found := map[string]Finding{} // by guard: the first finding that refuses, or else the last
	for _, r := range rules {
		weight := r.severity[p.Purpose]
		if weight == ignored {
			continue
		}
		finding := r.check(p, c)
		c.rank = append(c.rank, penalty(finding.Reason != ""))

		switch {
		case weight == ranksLower && finding.Reason != "":
			c.Drawbacks = append(c.Drawbacks, finding)
		case weight == refuses && found[r.guard].Reason == "":
			found[r.guard] = finding
		}
	}
	c.rank = append(c.rank, p.preferences(c)...)

	for _, g := range guards {
		if finding, checked := found[g.ID]; checked {
			c.Guards = append(c.Guards, p.verdict(g, c, finding))
		}
	}
}

func (p *planner) verdict(g model.Guard, c *Candidate, f Finding) model.Guard {
	g.Verdict, g.Value, g.Reason, g.Hint = model.Fail, f.Value, f.Reason, f.Fix

	// A failover promotes a replica despite a guard only if the operator names it.
	overridden := g.Overridable && slices.Contains(p.Request.Override, g.ID) && (p.Purpose == Switchover || p.Request.To == c.Name)
	switch {
	case f.Reason == "":
		g.Verdict = model.Pass
	case overridden:
		g.Verdict, g.Reason, g.Hint = model.Pass, "overridden: "+f.Reason, ""
	case p.Forecast: // the override would be a switchover
	case g.Overridable && f.Fix == "":
		g.Hint = "run " + OverrideCommand(c.Name, g.ID)
	case g.Overridable:
		g.Hint += "; or run " + OverrideCommand(c.Name, g.ID)
	}
	return g
}

// OverrideCommand promotes a replica despite a guard.
func OverrideCommand(node, guard string) string {
	return "`resilver switch " + quote.Shell(node) + " --override " + quote.Shell(guard) + "`"
}

// preferIntactData refuses a replica whose data have a known flaw if there is a better choice: another
// replica, or the primary while it still has what this one lacks. Two flawed replicas never defer to
// each other, which would leave the cluster without a primary.
func (p *planner) preferIntactData() {
	flawless := p.candidates.Filter(func(c *Candidate) bool { return c.Eligible() && c.state.May(state.PromoteFirst) == state.Yes })
	lag := func(c *Candidate) time.Duration { return max(c.state.Lag.Behind, c.Report.ReportedState().Lag.Behind) }
	slices.SortFunc(flawless, func(a, b *Candidate) int { return cmp.Or(cmp.Compare(lag(a), lag(b)), cmp.Compare(a.Name, b.Name)) })

	for _, c := range p.candidates.Filter((*Candidate).Eligible) {
		flaw := c.state.DataDefect()
		reason := c.Name + ": " + c.state.MessageFor(flaw)
		switch {
		case flaw.ID == "":
			continue
		case flaw.Is(state.DataFault) && c.Observation.Source().Receiver.Running == state.ThreadRunning:
			reason += ", and its source has the correct data"
		case len(flawless) > 0:
			reason += ": make " + flawless[0].Name + " the primary"
			c.BetterLag = lag(flawless[0])
		default:
			continue
		}
		c.Guards[0] = p.verdict(guards[0], c, Finding{Value: string(flaw.ID), Reason: reason})
	}
}
