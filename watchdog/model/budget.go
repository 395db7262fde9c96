package model

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Budget holds the rebuild rate limits. It is sent with each lease request, because the Raft leader does not apply
// its own configuration.
type Budget struct {
	NodePerDay     int           `json:"node_per_day"`
	ClusterPerHour int           `json:"cluster_per_hour"`
	Cooldown       time.Duration `json:"cooldown"` // after a rebuild of the node; doubles with each failure
}

// Attempts tracks the healing attempts that count against the rate limits. Raft keeps them longer than the history.
// The Raft leader and the guards both use them.
type Attempts struct {
	Charges []BudgetCharge          `json:"charges"` // oldest first
	Nodes   map[string]NodeAttempts `json:"nodes"`
	// Flashbacks are the charges of rejoins without a clone. They have the same limits as Charges, but are
	// counted separately. Older releases ignore them.
	Flashbacks []BudgetCharge `json:"flashbacks,omitempty"`
}

// BudgetCharge is one rebuild counted against the budgets.
type BudgetCharge struct {
	Token uint64 `json:"token"`
	Node  string `json:"node"`
	At    int64  `json:"at"` // Unix milliseconds, like all integer times in this file
}

// NodeAttempts is the per-node state of the cooldown and the circuit breaker.
type NodeAttempts struct {
	ConsecutiveFailures int          `json:"fails"`
	LastEnded           int64        `json:"ended"`  // end of the last counted attempt
	HealedCause         *state.Cause `json:"healed"` // the fault that the last rebuild healed, until ack
}

// maxCharges limits the number of stored charges.
const maxCharges = 1024

const day = 24 * time.Hour

// Charge drops expired charges, and adds c if the rebuild is a healing attempt.
func (a *Attempts) Charge(c BudgetCharge, isAttempt bool) {
	a.Charges = charged(a.Charges, c, isAttempt)
}

// ChargeFlashback is [Attempts.Charge] for a rejoin without a clone.
func (a *Attempts) ChargeFlashback(c BudgetCharge) { a.Flashbacks = charged(a.Flashbacks, c, true) }

func charged(charges []BudgetCharge, c BudgetCharge, add bool) []BudgetCharge {
	charges = slices.DeleteFunc(charges, func(old BudgetCharge) bool { return !old.within(day, c.At) })
	if add {
		charges = append(charges, c)
	}
	if excess := len(charges) - maxCharges; excess > 0 {
		charges = slices.Delete(charges, 0, excess)
	}
	return charges
}

// ChargeFallback moves the charge of a flashback that fell back to a clone to the budgets for clones.
func (a *Attempts) ChargeFallback(rec Record) {
	i := slices.IndexFunc(a.Flashbacks, func(c BudgetCharge) bool { return c.Token == rec.Token })
	if i < 0 || rec.Method == "" || rec.Method == MethodFlashback {
		return
	}
	charge := a.Flashbacks[i]
	*a = a.Without(rec.Token)
	a.Charge(charge, true)
}

// Refund removes the charge of a rebuild that turned out not to be an attempt. Only the node's own sidecar can
// report that, so a sidecar that crashes during every clone still exhausts its budget.
func (a *Attempts) Refund(rec Record) {
	if rec.NotAttempted && !rec.CopyPending {
		*a = a.Without(rec.Token)
	}
}

// MoveCharge transfers a charge from one lease token to another.
func (a *Attempts) MoveCharge(from, to uint64) {
	if i := slices.IndexFunc(a.Charges, func(c BudgetCharge) bool { return c.Token == from }); i >= 0 {
		a.Charges = slices.Clone(a.Charges)
		a.Charges[i].Token = to
	}
}

// Without returns a copy of a without the charge of the given token.
func (a Attempts) Without(token uint64) Attempts {
	hasToken := func(c BudgetCharge) bool { return c.Token == token }
	a.Charges = slices.DeleteFunc(slices.Clone(a.Charges), hasToken)
	a.Flashbacks = slices.DeleteFunc(slices.Clone(a.Flashbacks), hasToken)
	return a
}

// RecordOutcome updates a node's state for a rebuild that ended at the given time. Drills, rollbacks and cancelled
// rebuilds are not attempts.
func (a *Attempts) RecordOutcome(rec Record, at int64) {
	node := a.Nodes[rec.Node]
	cause := rec.Cause
	if rec.IsRollback() && rec.Outcome == RolledBack {
		node.HealedCause = nil // the healed fault is expected to return with the old data
	}

	if rec.IsHealAttempt() {
		switch rec.Outcome {
		case Healed:
			node.ConsecutiveFailures = 0
			node.LastEnded = at
			node.HealedCause = &cause
		case Failed, RolledBack:
			node.ConsecutiveFailures++
			node.LastEnded = at
		}
	}

	if node != a.Nodes[rec.Node] {
		a.Nodes[rec.Node] = node
	}
}

// RateLimit is one limit on rebuilds and its current usage.
type RateLimit struct {
	Guard     string      // budget-node, budget-cluster or cooldown
	Used      int         // rebuilds counted; budgets only
	Max       int         // rebuilds allowed; budgets only
	Until     state.Stamp // when the next rebuild may start, if known
	Exhausted bool        // no rebuild may start now
	Flashback bool        // the limit counts rejoins without a clone instead of rebuilds
}

// Message describes the limit's usage for the given node.
func (l RateLimit) Message(node string) string {
	counted := "rebuilds"
	if l.Flashback {
		counted = "rejoins"
	}

	switch l.Guard {
	case "budget-node":
		return fmt.Sprintf("%d of %d allowed %s of %s started within the last day", l.Used, l.Max, counted, node)
	case "budget-cluster":
		return fmt.Sprintf("%d of %d allowed %s started in the cluster within the last hour", l.Used, l.Max, counted)
	}
	return fmt.Sprintf("%s is in its rebuild cooldown until %s", node, l.Until)
}

// RateLimits returns the node budget, the cluster budget and the cooldown for a rebuild of node that starts now.
func (a Attempts) RateLimits(b Budget, node string, now time.Time) []RateLimit {
	cooldownLimit := RateLimit{Guard: "cooldown"}
	if past := a.Nodes[node]; past.LastEnded != 0 {
		delay := cooldown(b.Cooldown, past.ConsecutiveFailures)
		cooldownLimit.Until = state.StampOf(time.UnixMilli(past.LastEnded).Add(delay))
		cooldownLimit.Exhausted = time.Duration(now.UnixMilli()-past.LastEnded)*time.Millisecond < delay
	}

	return []RateLimit{
		a.budget("budget-node", node, day, b.NodePerDay, now),
		a.budget("budget-cluster", "", time.Hour, b.ClusterPerHour, now),
		cooldownLimit,
	}
}

// FlashbackLimits is [Attempts.RateLimits] for a rejoin without a clone. The cooldown is the same for both.
func (a Attempts) FlashbackLimits(b Budget, node string, now time.Time) []RateLimit {
	limits := Attempts{Charges: a.Flashbacks, Nodes: a.Nodes}.RateLimits(b, node, now)
	for i := range limits {
		limits[i].Flashback = true
	}
	return limits
}

// budget counts the charges within the window, for one node or, if node is empty, for all.
func (a Attempts) budget(guard, node string, window time.Duration, allowed int, now time.Time) RateLimit {
	limit := RateLimit{Guard: guard, Max: allowed}
	var times []int64
	for _, c := range a.Charges {
		if (node == "" || c.Node == node) && c.within(window, now.UnixMilli()) {
			times = append(times, c.At)
		}
	}

	limit.Used = len(times)
	limit.Exhausted = limit.Used >= allowed
	if limit.Exhausted && allowed > 0 {
		slices.Sort(times)
		limit.Until = state.StampOf(time.UnixMilli(times[len(times)-allowed]).Add(window))
	}

	return limit
}

func (c BudgetCharge) within(window time.Duration, now int64) bool {
	return c.At > now-window.Milliseconds()
}

// MaxCooldown caps the growth of a node's cooldown.
const MaxCooldown = 7 * day

// cooldown returns base, doubled for each consecutive failure up to [MaxCooldown].
func cooldown(base time.Duration, failures int) time.Duration {
	for range failures {
		if base >= MaxCooldown {
			break
		}
		base = min(2*base, MaxCooldown)
	}
	return base
}
