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
	Charges []Charge                `json:"charges"` // oldest first
	Nodes   map[string]NodeAttempts `json:"nodes"`
}

// Charge is one rebuild on the budgets.
type Charge struct {
	Token uint64 `json:"token"`
	Node  string `json:"node"`
	At    int64  `json:"at"` // in milliseconds since 1970, as all times here
}

// NodeAttempts is what cooldown and breaker need to know of one node's rebuilds.
type NodeAttempts struct {
	Fails  int          `json:"fails"`  // failed in a row
	Ended  int64        `json:"ended"`  // end of the last one that counts
	Healed *state.Cause `json:"healed"` // what its last rebuild healed, until ack
}

// maxCharges bounds what is kept.
const maxCharges = 1024

// Attempt says that this is one at healing.
func (r *Record) Attempt() bool { return Copies(r.Trigger) && !r.Joins }

// Charge puts a rebuild on the budgets, where it is an attempt.
func (a *Attempts) Charge(c Charge, attempt bool) {
	a.Charges = slices.DeleteFunc(a.Charges, func(old Charge) bool { return !old.within(day, c.At) })
	if attempt {
		a.Charges = append(a.Charges, c)
	}
	if n := len(a.Charges) - maxCharges; n > 0 {
		a.Charges = slices.Delete(a.Charges, 0, n)
	}
}

// GiveBack takes the charge of a rebuild off the budgets, where that was no attempt. Only
// its sidecar can say so: one that dies in each copy says nothing, and meets its budget.
func (a *Attempts) GiveBack(rec Record) {
	if rec.Untouched && !rec.CopyWaits {
		a.Charges = a.Without(rec.Token).Charges
	}
}

// Move has the charge of one token stand for another one.
func (a *Attempts) Move(from, to uint64) {
	if i := slices.IndexFunc(a.Charges, func(c Charge) bool { return c.Token == from }); i >= 0 {
		a.Charges = slices.Clone(a.Charges)
		a.Charges[i].Token = to
	}
}

// Without is the same without one charge.
func (a Attempts) Without(token uint64) Attempts {
	a.Charges = slices.DeleteFunc(slices.Clone(a.Charges), func(c Charge) bool { return c.Token == token })
	return a
}

// Count counts how a rebuild ended, at that time. A drill or a rollback is no attempt, nor
// is what was cancelled.
func (a *Attempts) Count(rec Record, at int64) {
	n, cause := a.Nodes[rec.Node], rec.Cause
	if rec.Rollback() && rec.Outcome == RolledBack {
		n.Healed = nil // what that rebuild healed is to be expected again
	}
	if rec.Attempt() {
		switch rec.Outcome {
		case Healed:
			n.Fails, n.Ended, n.Healed = 0, at, &cause
		case Failed, RolledBack:
			n.Fails, n.Ended = n.Fails+1, at
		}
	}
	if n != a.Nodes[rec.Node] {
		a.Nodes[rec.Node] = n
	}
}

// Bound is one bound on rebuilds, and how much of it is used.
type Bound struct {
	Guard      string      // budget-node, budget-cluster or cooldown
	Used, Most int         // rebuilds, of the budgets
	Until      state.Stamp // when it lets a rebuild begin, as far as that is known
	Full       bool        // none may begin now
}

// Words say how far a bound on rebuilds of node is used.
func (b Bound) Words(node string) string {
	switch b.Guard {
	case "budget-node":
		return fmt.Sprintf("%d of %d allowed rebuilds of %s started within the last day", b.Used, b.Most, node)
	case "budget-cluster":
		return fmt.Sprintf("%d of %d allowed rebuilds started in the cluster within the last hour", b.Used, b.Most)
	}
	return fmt.Sprintf("%s is in its rebuild cooldown until %s", node, b.Until)
}

const day = 24 * time.Hour

// Bounds say whether a rebuild of node may begin at the time now.
func (a Attempts) Bounds(b Budget, node string, now time.Time) []Bound {
	wait := Bound{Guard: "cooldown"}
	if n := a.Nodes[node]; n.Ended != 0 {
		pause := cooldown(b.Cooldown, n.Fails)
		wait.Until = state.StampOf(time.UnixMilli(n.Ended).Add(pause))
		wait.Full = time.Duration(now.UnixMilli()-n.Ended)*time.Millisecond < pause
	}
	return []Bound{
		a.budget("budget-node", node, day, b.NodePerDay, now),
		a.budget("budget-cluster", "", time.Hour, b.ClusterPerHour, now),
		wait,
	}
}

// budget counts the charges within the last while, of one node or of all.
func (a Attempts) budget(guard, node string, while time.Duration, most int, now time.Time) Bound {
	b := Bound{Guard: guard, Most: most}
	var at []int64
	for _, c := range a.Charges {
		if (node == "" || c.Node == node) && c.within(while, now.UnixMilli()) {
			at = append(at, c.At)
		}
	}
	b.Used = len(at)
	if b.Full = b.Used >= most; b.Full && most > 0 {
		slices.Sort(at)
		b.Until = state.StampOf(time.UnixMilli(at[len(at)-most]).Add(while))
	}
	return b
}

func (c Charge) within(while time.Duration, now int64) bool { return c.At > now-while.Milliseconds() }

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
