//go:build proof

package e2e

import (
	"context"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file has the only interventions that a round of `make soak` allows: real decisions, and raising a rate limit.

// defaultSystemicWindow is the default of policy.systemic_window.
const defaultSystemicWindow = 10 * time.Minute

// soakLimits are the rate limits by the id of their guard.
var soakLimits = map[string]struct{ key, raised string }{
	"cooldown":       {"policy.cooldown", "0s"},
	"budget-node":    {"policy.budget.node_per_day", "1000"},
	"budget-cluster": {"policy.budget.cluster_per_hour", "1000"},
}

// operate intervenes where that is allowed, until ctx ends.
func (r *soakRound) operate(ctx context.Context) {
	for lab.Sleep(ctx, time.Second) == nil {
		for _, n := range r.Nodes {
			if self, err := n.OwnStatus(ctx); err == nil && self.Rebuild == nil {
				r.intervene(ctx, n, self)
			}
		}
	}
}

func (r *soakRound) intervene(ctx context.Context, n *lab.Node, self *admin.NodeStatus) {
	var blockedBy string
	for _, c := range self.Outlook {
		if c.ID == state.RebuildBlocked || c.ID == state.RejoinBlocked {
			blockedBy = c.Object
		}
	}
	_, limited := soakLimits[blockedBy]
	errant := blockedBy == "errant" || state.State{Conditions: self.Conditions}.Has(state.ErrantTransactions)

	switch {
	case limited:
		r.raiseLimits(ctx, n)
	case errant && r.wroteErrant(n) && strings.Contains(self.Hint, "`resilver rejoin`"):
		r.decide(ctx, n, "errant transaction", "rejoin")
	case blockedBy == "fixable-by-rebuild" && r.plan[0].name == "temporary-table-lost":
		r.decide(ctx, n, "temporary table no longer in use", "rebuild")
	case blockedBy == "not-systemic" && r.brokeSeveral(n) && strings.Contains(self.Hint, "--override not-systemic"):
		r.decide(ctx, n, "several replicas diverged", "rebuild", "--override", "not-systemic")
	}
}

// wroteErrant reports whether the round wrote to n as a replica. A former primary's unacknowledged commits need no
// decision.
func (r *soakRound) wroteErrant(n *lab.Node) bool {
	first := r.plan[0]
	return r.roles[first.role] == n && (first.name == "errant-transaction" || first.name == "ahead-of-source")
}

// brokeSeveral reports whether the test gave resilver a reason to suspect the primary of n's fault.
func (r *soakRound) brokeSeveral(n *lab.Node) bool {
	if r.plan[0].name == "events-lost" { // stops all replicas
		return true
	}
	brokenBefore := func(peer *lab.Node) bool { return r.brokenAt[n].Sub(r.brokenAt[peer]) < defaultSystemicWindow }
	return r.brokenAt[n].After(r.began) && slices.ContainsFunc(r.peersOf(n), brokenBefore)
}

// decide runs the command that status advises. If that is refused, the next pass tries again.
func (r *soakRound) decide(ctx context.Context, n *lab.Node, decision string, command ...string) {
	if err := n.RunResilver(r.ctx, command...); err != nil {
		r.logStep(n.Name + ": " + err.Error())
		for id := range soakLimits { // the plan may be for a row repair, which has limits of its own
			if strings.Contains(err.Error(), id) {
				r.raiseLimit(n, id, "it refuses `resilver "+command[0]+"`")
			}
		}
		r.raiseLimits(ctx, n)
		return
	}
	r.logStep("ran `resilver " + strings.Join(command, " ") + "` on " + n.Name)
	r.counts.add("decisions (" + decision + ")")
}

// raiseLimits raises the limits that block a repair or clone of n. None may delay a rejoin without a clone after a
// failover.
func (r *soakRound) raiseLimits(ctx context.Context, n *lab.Node) {
	plan, err := n.Plan(ctx)
	if err != nil || plan.Flashback && !r.wroteErrant(n) {
		return
	}

	// A rebuild that has just started is charged already, and would count as blocking itself.
	if status, err := n.Status(ctx); err != nil || status.Lease != nil {
		return
	}

	for _, guard := range plan.Guards {
		if _, isLimit := soakLimits[guard.ID]; isLimit && guard.Verdict == model.Fail {
			r.raiseLimit(n, guard.ID, guard.Reason)
		}
	}
}

// raiseLimit raises the limit of a safety check until the round ends.
func (r *soakRound) raiseLimit(n *lab.Node, id, reason string) {
	if slices.Contains(r.raised, id) {
		return
	}
	limit := soakLimits[id]
	if err := n.RunResilver(r.ctx, "config", "set", limit.key+"="+limit.raised); err != nil {
		r.logStep(n.Name + ": " + err.Error())
		return
	}
	r.logStep("raised " + limit.key + ": " + reason)
	r.raised = append(r.raised, id)
	r.counts.add("limits raised (" + id + ")")
}

// restoreLimits lets the next round start at the defaults.
func (r *soakRound) restoreLimits(primary *lab.Node) {
	for _, guard := range r.raised {
		r.command(primary, "config", "unset", soakLimits[guard].key)
	}
}
