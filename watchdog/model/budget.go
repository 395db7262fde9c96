package model

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/state"
)

// Attempts are the attempts at healing that count, as the group keeps them: for
// longer than its history. Its leader and the guards both go by them.
type Attempts struct {
	Charges []BudgetCharge          `json:"charges"` // oldest first
	Nodes   map[string]NodeAttempts `json:"nodes"`
}

// BudgetCharge is one rebuild on the budgets.
type BudgetCharge struct {
	Token uint64 `json:"token"`
	Node  string `json:"node"`
	At    int64  `json:"at"` // in milliseconds since 1970, as all times here
}

// NodeAttempts is what cooldown and breaker need to know of one node's rebuilds.
type NodeAttempts struct {
	ConsecutiveFailures int          `json:"fails"`  // failed in a row
	LastEnded           int64        `json:"ended"`  // end of the last one that counts
	HealedCause         *state.Cause `json:"healed"` // what its last rebuild healed, until ack
}

// maxCharges bounds what is kept.
const maxCharges = 1024

// IsHealAttempt says that this is one at healing.
func (r *Record) IsHealAttempt() bool { return IsRebuildTrigger(r.Trigger) && !r.Provisioning }

// Charge puts a rebuild on the budgets, where it is an attempt.
func (a *Attempts) Charge(c BudgetCharge, attempt bool) {
	a.Charges = slices.DeleteFunc(a.Charges, func(old BudgetCharge) bool { return !old.within(day, c.At) })
	if attempt {
		a.Charges = append(a.Charges, c)
	}
	if n := len(a.Charges) - maxCharges; n > 0 {
		a.Charges = slices.Delete(a.Charges, 0, n)
	}
}

// Refund takes the charge of a rebuild off the budgets, where that was no attempt. Only
// its sidecar can say so: one that dies in each copy says nothing, and meets its budget.
func (a *Attempts) Refund(rec Record) {
	if rec.NotAttempted && !rec.CopyPending {
		a.Charges = a.Without(rec.Token).Charges
	}
}

// MoveCharge has the charge of one token stand for another one.
func (a *Attempts) MoveCharge(from, to uint64) {
	if i := slices.IndexFunc(a.Charges, func(c BudgetCharge) bool { return c.Token == from }); i >= 0 {
		a.Charges = slices.Clone(a.Charges)
		a.Charges[i].Token = to
	}
}

// Without is the same without one charge.
func (a Attempts) Without(token uint64) Attempts {
	a.Charges = slices.DeleteFunc(slices.Clone(a.Charges), func(c BudgetCharge) bool { return c.Token == token })
	return a
}

// RecordOutcome counts how a rebuild ended, at that time. A drill or a rollback is no attempt, nor
// is what was cancelled.
func (a *Attempts) RecordOutcome(rec Record, at int64) {
	n, cause := a.Nodes[rec.Node], rec.Cause
	if rec.IsRollback() && rec.Outcome == RolledBack {
		n.HealedCause = nil // what that rebuild healed is to be expected again
	}
	if rec.IsHealAttempt() {
		switch rec.Outcome {
		case Healed:
			n.ConsecutiveFailures, n.LastEnded, n.HealedCause = 0, at, &cause
		case Failed, RolledBack:
			n.ConsecutiveFailures, n.LastEnded = n.ConsecutiveFailures+1, at
		}
	}
	if n != a.Nodes[rec.Node] {
		a.Nodes[rec.Node] = n
	}
}

// RateLimit is one bound on rebuilds, and how much of it is used.
type RateLimit struct {
	Guard     string      // budget-node, budget-cluster or cooldown
	Used, Max int         // rebuilds, of the budgets
	Until     state.Stamp // when it lets a rebuild begin, as far as that is known
	Exhausted bool        // none may begin now
}

// Message say how far a bound on rebuilds of node is used.
func (b RateLimit) Message(node string) string {
	switch b.Guard {
	case "budget-node":
		return fmt.Sprintf("%d of %d allowed rebuilds of %s started within the last day", b.Used, b.Max, node)
	case "budget-cluster":
		return fmt.Sprintf("%d of %d allowed rebuilds started in the cluster within the last hour", b.Used, b.Max)
	}
	return fmt.Sprintf("%s is in its rebuild cooldown until %s", node, b.Until)
}

const day = 24 * time.Hour

// RateLimits say whether a rebuild of node may begin at the time now.
func (a Attempts) RateLimits(b Budget, node string, now time.Time) []RateLimit {
	wait := RateLimit{Guard: "cooldown"}
	if n := a.Nodes[node]; n.LastEnded != 0 {
		pause := cooldown(b.Cooldown, n.ConsecutiveFailures)
		wait.Until = state.StampOf(time.UnixMilli(n.LastEnded).Add(pause))
		wait.Exhausted = time.Duration(now.UnixMilli()-n.LastEnded)*time.Millisecond < pause
	}
	return []RateLimit{
		a.budget("budget-node", node, day, b.NodePerDay, now),
		a.budget("budget-cluster", "", time.Hour, b.ClusterPerHour, now),
		wait,
	}
}

// budget counts the charges within the last while, of one node or of all.
func (a Attempts) budget(guard, node string, while time.Duration, most int, now time.Time) RateLimit {
	b := RateLimit{Guard: guard, Max: most}
	var at []int64
	for _, c := range a.Charges {
		if (node == "" || c.Node == node) && c.within(while, now.UnixMilli()) {
			at = append(at, c.At)
		}
	}
	b.Used = len(at)
	if b.Exhausted = b.Used >= most; b.Exhausted && most > 0 {
		slices.Sort(at)
		b.Until = state.StampOf(time.UnixMilli(at[len(at)-most]).Add(while))
	}
	return b
}

func (c BudgetCharge) within(while time.Duration, now int64) bool {
	return c.At > now-while.Milliseconds()
}

// MaxCooldown is where a node's cooldown stops growing.
const MaxCooldown = 7 * day

// cooldown is base, doubled by each failure in a row up to MaxCooldown.
func cooldown(base time.Duration, fails int) time.Duration {
	for range fails {
		if base >= MaxCooldown {
			break
		}
		base = min(2*base, MaxCooldown)
	}
	return base
}
