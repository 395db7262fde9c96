package model

import (
	"fmt"
	"maps"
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

// AttemptKind is a remedy that has its own budgets and cooldown. Its value names it in messages.
type AttemptKind string

// The kinds of attempts.
const (
	AttemptClone     AttemptKind = "rebuild"
	AttemptRepair    AttemptKind = "row repair"
	AttemptFlashback AttemptKind = "rejoin"
)

// Attempts tracks the healing attempts that count against the rate limits. Raft keeps them longer than the history.
// The Raft leader and the guards both use them.
//
// A success delays only attempts of the same kind, and a failure delays all kinds. A failover resets the limits of
// flashbacks, because the failover itself is why the former primary needs the next flashback.
type Attempts struct {
	Charges []BudgetCharge          `json:"charges"` // of clones, oldest first
	Nodes   map[string]NodeAttempts `json:"nodes"`
	// Flashbacks and Repairs are the charges of the other kinds. Older releases ignore them.
	Flashbacks   []BudgetCharge `json:"flashbacks,omitempty"`
	Repairs      []BudgetCharge `json:"repairs,omitempty"`
	LastFailover int64          `json:"failed_over,omitempty"` // when it was completed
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
	LastEnded           int64        `json:"ended"`              // end of the last successful clone, or failed attempt of any kind
	LastRepair          int64        `json:"repaired,omitempty"` // end of the last successful row repair
	LastFlashback       int64        `json:"rejoined,omitempty"` // end of the last successful flashback
	HealedCause         *state.Cause `json:"healed"`             // the fault that the last rebuild healed, until ack
}

// maxCharges limits the number of stored charges.
const maxCharges = 1024

const day = 24 * time.Hour

// chargesOf returns a pointer to the list of the attempts of one kind that count against the rate limits.
func (a *Attempts) chargesOf(kind AttemptKind) *[]BudgetCharge {
	switch kind {
	case AttemptRepair:
		return &a.Repairs
	case AttemptFlashback:
		return &a.Flashbacks
	default:
		return &a.Charges
	}
}

// allCharges returns pointers to the three lists of attempts that count against the rate limits, one per kind.
func (a *Attempts) allCharges() []*[]BudgetCharge {
	return []*[]BudgetCharge{&a.Charges, &a.Flashbacks, &a.Repairs}
}

// Charge counts the operation c against the rate limits of the given kind, but only if isAttempt is true. isAttempt
// says that c is an attempt to heal a node. In either case, Charge forgets the attempts of that kind that are a day or
// more older than c.
func (a *Attempts) Charge(kind AttemptKind, c BudgetCharge, isAttempt bool) {
	charges := a.chargesOf(kind)
	*charges = pruneAndAppend(*charges, c, isAttempt)
}

// pruneAndAppend updates a list of attempts that count against the rate limits, and returns it. It drops those that are
// a day or more older than the attempt c. It appends c if shouldAppend is true. It keeps only the newest maxCharges
// attempts, and modifies the slice in place.
func pruneAndAppend(charges []BudgetCharge, c BudgetCharge, shouldAppend bool) []BudgetCharge {
	charges = slices.DeleteFunc(charges, func(old BudgetCharge) bool { return !old.within(day, c.At) })
	if shouldAppend {
		charges = append(charges, c)
	}
	if excess := len(charges) - maxCharges; excess > 0 {
		charges = slices.Delete(charges, 0, excess)
	}
	return charges
}

// ChargeFallback counts a row repair or a flashback (undoing errant transactions) as a clone too, if it fell back to
// cloning. rec is the attempt's history record. Any clone already counted for the attempt is removed first, so calling
// it twice for one attempt counts at most one clone. It does nothing for other kinds of attempt.
func (a *Attempts) ChargeFallback(rec Record) {
	withoutClone := slices.Concat(a.Flashbacks, a.Repairs)
	i := slices.IndexFunc(withoutClone, hasToken(rec.Token))
	if i < 0 {
		return
	}

	a.Charges = a.Without(rec.Token).Charges
	if rec.Method != "" && !rec.ClonesNothing() {
		a.Charge(AttemptClone, withoutClone[i], true)
	}
}

// Refund stops counting a rebuild against the rate limits if rec.NotAttempted is set. That means that it was abandoned
// early because of the donor, the network or a sidecar shutdown. The rebuild still counts if its finished clone waits
// to be swapped in (rec.CopyPending). A sidecar crash never sets NotAttempted. So a sidecar that crashes during every
// clone still reaches its limit.
func (a *Attempts) Refund(rec Record) {
	if rec.NotAttempted && !rec.CopyPending {
		*a = a.Without(rec.Token)
	}
}

// MoveCharge changes the lease token under which a clone is counted against the rate limits. A rebuild that resumes
// under a new lease is thus counted only once.
func (a *Attempts) MoveCharge(from, to uint64) {
	if i := slices.IndexFunc(a.Charges, hasToken(from)); i >= 0 {
		a.Charges = slices.Clone(a.Charges)
		a.Charges[i].Token = to
	}
}

// Without returns a copy of the attempts that omits the one with the given lease token, so that it does not count
// against the rate limits.
func (a Attempts) Without(token uint64) Attempts {
	a = a.DeepCopy()
	for _, charges := range a.allCharges() {
		*charges = slices.DeleteFunc(*charges, hasToken(token))
	}
	return a
}

func hasToken(token uint64) func(BudgetCharge) bool {
	return func(c BudgetCharge) bool { return c.Token == token }
}

// DeepCopy returns a copy of the attempts that can be changed without affecting the original.
func (a Attempts) DeepCopy() Attempts {
	a.Nodes = maps.Clone(a.Nodes)
	for _, charges := range a.allCharges() {
		*charges = slices.Clone(*charges)
	}
	return a
}

// Retimed returns a copy of the attempts in which each time t that is set is replaced by convert(t).
func (a Attempts) Retimed(convert func(at int64) int64) Attempts {
	update := func(times ...*int64) {
		for _, at := range times {
			if *at != 0 {
				*at = convert(*at)
			}
		}
	}

	a = a.DeepCopy()
	update(&a.LastFailover)
	for _, charges := range a.allCharges() {
		for i := range *charges {
			update(&(*charges)[i].At)
		}
	}
	for name, node := range a.Nodes {
		update(&node.LastEnded, &node.LastRepair, &node.LastFlashback)
		a.Nodes[name] = node
	}
	return a
}

// RecordOutcome updates a node's count of consecutive failures, its cooldown and its last healed fault after a rebuild.
// rec is the rebuild's record, and endedMillis is the Unix time of its end. Drills (test rebuilds) and cancelled
// rebuilds change nothing. An operator's successful rollback to the old datadir only clears the last healed fault.
func (a *Attempts) RecordOutcome(rec Record, endedMillis int64) {
	node := a.Nodes[rec.Node]
	cause := rec.Cause
	if rec.IsRollback() && rec.Outcome == RolledBack {
		node.HealedCause = nil // the healed fault is expected to return with the old datadir
	}

	if rec.Kind().Budgeted() {
		switch rec.Outcome {
		case Healed:
			node.ConsecutiveFailures = 0
			*node.cooldownStart(a.chargedAs(rec.Token)) = endedMillis
			node.HealedCause = &cause
		case Failed, RolledBack:
			node.ConsecutiveFailures++
			node.LastEnded = endedMillis
		}
	}

	if node != a.Nodes[rec.Node] {
		a.Nodes[rec.Node] = node
	}
}

// chargedAs returns whether an attempt counts against the rate limits as a clone, a flashback (undoing errant
// transactions) or a row repair. token is the attempt's lease token. An attempt that fell back to a clone counts as two
// kinds, and the result is then AttemptClone. The result is also AttemptClone if the attempt is no longer counted.
func (a *Attempts) chargedAs(token uint64) AttemptKind {
	for _, kind := range []AttemptKind{AttemptClone, AttemptFlashback, AttemptRepair} {
		if slices.ContainsFunc(*a.chargesOf(kind), hasToken(token)) {
			return kind
		}
	}
	return AttemptClone // entries expire after a day, and only a clone can run that long
}

// cooldownStart returns a pointer to the field with the time at which the node's cooldown for this kind of attempt
// began. A successful attempt stores its end there. The field for clones, LastEnded, also stores the end of a failed
// attempt of any kind.
func (n *NodeAttempts) cooldownStart(kind AttemptKind) *int64 {
	switch kind {
	case AttemptRepair:
		return &n.LastRepair
	case AttemptFlashback:
		return &n.LastFlashback
	default:
		return &n.LastEnded
	}
}

// RateLimit is one limit on rebuilds and its current usage.
type RateLimit struct {
	Guard     string      // budget-node, budget-cluster or cooldown
	Used      int         // rebuilds counted; budgets only
	Max       int         // rebuilds allowed; budgets only
	Until     state.Stamp // when the next rebuild may start, if known
	Exhausted bool        // no rebuild may start now
	Kind      AttemptKind // what the limit counts
}

// Message describes the limit's usage for the given node.
func (l RateLimit) Message(node string) string {
	counted := l.Kind + "s"
	switch l.Guard {
	case "budget-node":
		return fmt.Sprintf("%d of %d allowed %s of %s started within the last day", l.Used, l.Max, counted, node)
	case "budget-cluster":
		return fmt.Sprintf("%d of %d allowed %s started in the cluster within the last hour", l.Used, l.Max, counted)
	}
	return fmt.Sprintf("%s is in its %s cooldown until %s", node, l.Kind, l.Until)
}

// RateLimits returns the usage of the three limits on an attempt of the given kind that would start on node now: the
// node's attempts per day, the cluster's attempts per hour, and the node's cooldown after its last attempt.
func (a Attempts) RateLimits(kind AttemptKind, b Budget, node string, now time.Time) []RateLimit {
	past := a.Nodes[node]
	ended := *past.cooldownStart(kind)
	if past.ConsecutiveFailures > 0 {
		ended = past.LastEnded
	}

	cooldownLimit := RateLimit{Guard: "cooldown", Kind: kind}
	if ended != 0 && a.countsAgainstLimits(kind, ended) {
		delay := cooldown(b.Cooldown, past.ConsecutiveFailures)
		cooldownLimit.Until = state.StampOf(time.UnixMilli(ended).Add(delay))
		cooldownLimit.Exhausted = time.Duration(now.UnixMilli()-ended)*time.Millisecond < delay
	}

	return []RateLimit{
		a.limitUsage(kind, "budget-node", node, day, b.NodePerDay, now),
		a.limitUsage(kind, "budget-cluster", "", time.Hour, b.ClusterPerHour, now),
		cooldownLimit,
	}
}

// countsAgainstLimits reports whether an attempt at the given time, in Unix milliseconds, counts against the rate
// limits of its kind. Every attempt does, except a flashback (undoing errant transactions) from before the last
// failover.
func (a Attempts) countsAgainstLimits(kind AttemptKind, at int64) bool {
	return kind != AttemptFlashback || at >= a.LastFailover
}

// limitUsage returns how much of one rate limit is used. The limit permits `allowed` attempts of a kind within window,
// and guard is the id of its safety check. It counts the attempts of one node or, if node is empty, of all nodes. If
// the limit is reached, Until says when the next attempt is permitted.
func (a Attempts) limitUsage(kind AttemptKind, guard, node string, window time.Duration, allowed int, now time.Time) RateLimit {
	limit := RateLimit{Guard: guard, Kind: kind, Max: allowed}
	var times []int64
	for _, c := range *a.chargesOf(kind) {
		if (node == "" || c.Node == node) && a.countsAgainstLimits(kind, c.At) && c.within(window, now.UnixMilli()) {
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

// within reports whether the attempt was made less than window ago. nowMillis is the current Unix time.
func (c BudgetCharge) within(window time.Duration, nowMillis int64) bool {
	return c.At > nowMillis-window.Milliseconds()
}

// MaxCooldown caps the growth of a node's cooldown.
const MaxCooldown = 7 * day

// cooldown returns how long a node must wait before its next rebuild: base, doubled for each consecutive failure up to
// [MaxCooldown].
func cooldown(base time.Duration, failures int) time.Duration {
	for range failures {
		if base >= MaxCooldown {
			break
		}
		base = min(2*base, MaxCooldown)
	}
	return base
}
