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

// severities holds a rule's severity for each [Purpose].
type severities [3]severity

// rule is one check of a replica. Several rules may make up one guard.
type rule struct {
	guard    string
	severity severities
	check    func(*planner, *Candidate) Finding
}

// rules is ordered by importance: failing a rule ranks a replica below those that fail only later ones.
var rules = []rule{
	{
		guard:    GuardCandidate,
		check:    (*planner).checkClone,
		severity: severities{Switchover: refuses, Failover: ignored, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkPosition,
		severity: severities{Switchover: ignored, Failover: refuses, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkReplication,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkConditions,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkBinlogSettings,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkLock,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkPause,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkFetch,
		severity: severities{Switchover: ignored, Failover: refuses, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkSchema,
		severity: severities{Switchover: ignored, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkCrash,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    GuardErrant,
		check:    (*planner).checkErrant,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: ignored},
	},
	{
		guard:    "semi-sync",
		check:    (*planner).checkSemiSyncPlugin,
		severity: severities{Switchover: refuses, Failover: refuses, Advice: ignored},
	},
	{
		guard:    "semi-sync",
		check:    (*planner).checkSemiSyncReplicas,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkStopping,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: refuses},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkProgress,
		severity: severities{Switchover: ignored, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    "followers",
		check:    (*planner).checkLogins,
		severity: severities{Switchover: ignored, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    "series",
		check:    (*planner).checkSeries,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    "series",
		check:    (*planner).checkOlderSeries,
		severity: severities{Switchover: ranksLower, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    "series",
		check:    (*planner).checkDataSeries,
		severity: severities{Switchover: ranksLower, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    "followers",
		check:    (*planner).checkOthersCanRepoint,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: refuses},
	},
	{
		guard:    "events",
		check:    (*planner).checkEvents,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: ignored},
	},
	{
		guard:    GuardCandidate,
		check:    (*planner).checkLag,
		severity: severities{Switchover: refuses, Failover: ranksLower, Advice: ignored},
	},
}

// guards lists the safety checks in display order.
var guards = []model.Guard{
	{ID: GuardCandidate, Want: "a healthy replica with little lag and no lock"},
	{ID: GuardErrant, Want: "no errant transactions that change data", Overridable: true},
	{ID: "series", Want: "no other node on an older release series, unless the primary already has this one", Overridable: true},
	{ID: "followers", Want: "all other nodes can replicate from it", Overridable: true},
	{ID: "semi-sync", Want: "same as on the primary"},
	{ID: "events", Want: "same as on the primary"},
}

// OverridableGuards returns the ids of the safety checks of a promotion that an operator may override.
func OverridableGuards() (ids []string) {
	for _, g := range guards {
		if g.Overridable {
			ids = append(ids, g.ID)
		}
	}
	return ids
}

// evaluate runs every promotion rule on one replica, and stores the results in c. Rules that can forbid the promotion
// are grouped into safety checks, whose results go into c.Guards. Failed rules that only rank the replica lower go into
// c.Drawbacks. It also sets the sort key c.rank.
func (p *planner) evaluate(c *Candidate) {
	if c.UnreachableReason != "" {
		absent := Finding{
			Value:  "unknown",
			Reason: c.Name + " is not responding: " + c.UnreachableReason,
			Fix:    "start mysqld and resilver on " + c.Name,
		}
		c.Guards = []model.Guard{p.verdict(guards[0], c, absent)}
		c.rank = []int{len(rules)} // after every replica that has answered
		return
	}

	found := map[string]Finding{} // by safety check (guard): the finding of its first failed rule, or of its last rule
	for _, r := range rules {
		level := r.severity[p.Purpose]
		if level == ignored {
			continue
		}
		finding := r.check(p, c)
		c.rank = append(c.rank, penalty(finding.Reason != ""))

		switch {
		case level == ranksLower && finding.Reason != "":
			c.Drawbacks = append(c.Drawbacks, finding)
		case level == refuses && found[r.guard].Reason == "":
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

// verdict returns the safety check g with its result filled in from the finding f. A failed check counts as passed if
// the operator has overridden it with --override. If it was not overridden but can be, the hint names the command for
// that.
func (p *planner) verdict(g model.Guard, c *Candidate, f Finding) model.Guard {
	g.Verdict = model.Fail
	g.Value = f.Value
	g.Reason = f.Reason
	g.Hint = f.Fix

	// A failover promotes a replica despite a failed check only if the operator names it.
	mayOverride := g.Overridable && (p.Purpose == Switchover || p.Request.To == c.Name)
	overridden := mayOverride && slices.Contains(p.Request.Override, g.ID)
	switch {
	case f.Reason == "":
		g.Verdict = model.Pass
	case overridden:
		g.Verdict = model.Pass
		g.Reason = "overridden: " + f.Reason
		g.Hint = ""
	case p.Forecast:
		// The failover is only being ranked in advance. Suggest no override: with a live primary, that command would
		// start a switchover.
	case g.Overridable && f.Fix == "":
		g.Hint = "run " + OverrideCommand(c.Name, g.ID)
	case g.Overridable:
		g.Hint += "; or run " + OverrideCommand(c.Name, g.ID)
	}
	return g
}

// OverrideCommand returns the command that promotes a replica despite a failed safety check. guard is the id of that
// check.
func OverrideCommand(node, guard string) string {
	return "`resilver switch " + quote.Shell(node) + " --override " + quote.Shell(guard) + "`"
}

// preferIntactData marks a replica with a known data defect as ineligible for promotion if a better choice exists. A
// better choice is an intact replica, or the primary while it still has the correct data. It does so by failing the
// replica's first safety check, c.Guards[0]. Another defective replica is never a better choice, because the cluster
// would be left without a primary.
func (p *planner) preferIntactData() {
	intact := p.candidates.Filter(func(c *Candidate) bool {
		return c.Eligible() && c.state.May(state.PromoteFirst) == state.Yes
	})
	lag := func(c *Candidate) time.Duration { return max(c.state.Lag.Behind, c.Report.ReportedState().Lag.Behind) }
	slices.SortFunc(intact, func(a, b *Candidate) int {
		return cmp.Or(cmp.Compare(lag(a), lag(b)), cmp.Compare(a.Name, b.Name))
	})

	for _, c := range p.candidates.Filter((*Candidate).Eligible) {
		defect := c.state.DataDefect()
		reason := c.Name + ": " + c.state.MessageFor(defect)
		switch {
		case defect.ID == "":
			continue
		case defect.Is(state.DataFault) && c.Observation.Source().Receiver.Running == state.ThreadRunning:
			reason += ", and its source has the correct data"
		case len(intact) > 0:
			reason += ": make " + intact[0].Name + " the primary"
			c.BetterLag = lag(intact[0])
		default:
			continue
		}
		c.Guards[0] = p.verdict(guards[0], c, Finding{Value: string(defect.ID), Reason: reason})
	}
}
