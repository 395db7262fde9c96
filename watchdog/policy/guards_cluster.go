package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/config/size"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkSettings requires that rebuilds are not disabled, whether by the configuration keys policy.mode and node.rebuild
// or by an operator's pause.
func (e *evaluator) checkSettings() {
	e.checkMode()
	excluded := e.in.Policy.Exclude
	e.require("node-excluded", !excluded, fmt.Sprint(excluded), "node.rebuild is false on "+e.node())
	e.checkPaused()
}

// checkMode requires that the configuration key policy.mode is "heal", or that an operator has requested the action.
func (e *evaluator) checkMode() {
	mode := "heal"
	if e.in.Policy.ObserveOnly() {
		mode = "observe"
	}

	reason := "policy.mode is observe, so automatic healing is off"
	if blocker := e.in.Policy.ObserveReason; blocker != "" {
		reason = "heal mode was requested, but takes effect on " + e.node() + " only once `resilver doctor` passes: " + blocker
	}

	guard := e.require("mode", !e.in.Policy.ObserveOnly() || e.in.Manual || e.in.predatesRestore(), mode, reason)
	if guard.Verdict == model.Fail && e.in.Policy.ObserveReason != "" {
		guard.Hint = "on " + e.node() + ", fix what `resilver doctor` reports, or run `resilver rebuild` to rebuild now"
	}
	if e.in.AvoidsClone() {
		guard.Hint = strings.NewReplacer("`resilver rebuild`", "`resilver rejoin`", "to rebuild now", "to rejoin now").Replace(guard.Hint)
	}
}

// checkPaused requires that no operator has paused rebuilds, in the whole cluster or on the local node.
func (e *evaluator) checkPaused() {
	const id = "paused"
	i := slices.IndexFunc(e.in.Lease.Pauses, func(p model.Pause) bool { return p.Node == "" || p.Node == e.in.View.Self })
	if i < 0 {
		e.pass(id, "no")
		return
	}

	p := e.in.Lease.Pauses[i]
	message := fmt.Sprintf("paused by %s: %s", p.By, p.Reason)
	e.require(id, false, message, message).Hint = p.Hint()
}

// checkCluster requires that the rest of the cluster allows a rebuild: no other one is running, the circuit breaker is
// closed, and enough other nodes stay in service.
func (e *evaluator) checkCluster() {
	e.checkLease()

	breaker := e.in.Lease.Breaker
	value := "closed"
	if breaker.Open {
		value = "open"
	}

	e.require("breaker", !breaker.Open, value, "the circuit breaker blocks rebuilds until you run `resilver ack`: "+breaker.Reason)
	e.checkKeepServing()
}

// checkLease requires a quorum, and that no other rebuild and no role change is in progress. A row repair
// may run beside another node's rebuild.
func (e *evaluator) checkLease() {
	raft := e.in.Lease
	if !raft.Quorum {
		reason := model.ErrNoQuorum.Error()
		if isolation := model.IsolationOf(e.in.View, raft, e.now); isolation != nil {
			reason = isolation.String()
		}
		e.unknown("lease", reason)
		return
	}

	status := "free"
	free := raft.Lease == nil || raft.Lease.ID == e.in.OwnRebuildID ||
		raft.RepairLease != nil && raft.RepairLease.ID == e.in.OwnRebuildID
	if !free {
		status = fmt.Sprintf("rebuild lease held by %s since %s", raft.Lease.Holder, raft.Lease.Since)
		if kind := raft.Lease.Kind(); kind != state.KindRebuild {
			status += ", for a " + kind.String()
		}
		if e.in.mayRepairRows() {
			blocker := raft.RepairLeaseBlocker(e.node())
			free = blocker == ""
			status += "; " + cmp.Or(blocker, "the repair lease is free")
		}
	}
	if raft.Primary.BlocksRebuilds() && !e.ownRestoreRecorded() {
		status = raft.Primary.RoleChange.Condition().Message()
		free = false
	}

	guard := e.require("lease", free, status, status)
	if guard.Verdict != model.Pass {
		guard.Hint = "wait: this clears automatically when that operation finishes"
		if raft.Lease != nil && raft.Lease.Kind() == state.KindRestoreTest {
			guard.Hint = "wait for the restore test, or run `resilver cancel` on " + raft.Lease.Holder
		}
	}
}

// checkKeepServing requires that enough other nodes are healthy and in service (invariant 8 in docs/architecture.md).
// The configuration key policy.keep_serving says how many.
func (e *evaluator) checkKeepServing() {
	serving := e.servingNodes()
	guard := e.require("keep-serving", len(serving) >= e.in.Policy.KeepServing, listOrNone(serving),
		"too few healthy nodes would remain")
	guard.Want = fmt.Sprintf("at least %d other nodes", e.in.Policy.KeepServing)
}

// servingNodes returns the other nodes that are healthy and in service.
func (e *evaluator) servingNodes() []string {
	return e.in.View.NamesWhere(func(name string, _ state.NodeView) bool {
		return name != e.in.View.Self &&
			e.in.View.StateOf(name, e.localRole.Primary, e.in.Policy.MaxReportAge).May(state.CountAsServing) == state.Yes
	})
}

// checkLimits evaluates the limits on how often and how much resilver may clone.
func (e *evaluator) checkLimits() {
	e.checkRateLimits()

	facts := e.in.Facts
	maxBytes := int64(e.in.Policy.MaxBytes)
	if facts != nil && e.in.Policy.MaxBytes > 0 {
		guard := e.require("size", facts.DataBytes <= maxBytes || e.in.Manual, size.Text(facts.DataBytes),
			"the clone would exceed policy.max_bytes; run `resilver rebuild` on "+e.node())
		guard.Want = "at most " + size.Text(maxBytes)
	}
}

// checkRateLimits requires that the limits on rebuild attempts allow another one: the node's daily budget, the
// cluster's hourly budget, and the cooldown after the node's last attempt.
func (e *evaluator) checkRateLimits() {
	raft := e.in.Lease
	self := e.in.View.Self

	now := e.now
	if raft.Clock.After(now) {
		now = raft.Clock // the Raft leader counts by this clock
	}

	// A running rebuild is already counted as an attempt. Leave that attempt out, so that it does not block itself.
	attempts := raft.Attempts
	if i := slices.IndexFunc(raft.History, func(r model.Record) bool { return r.ID == e.in.OwnRebuildID }); i >= 0 {
		attempts = attempts.Without(raft.History[i].Token)
	}

	limits := attempts.RateLimits(e.in.attemptKind(), e.in.Policy.Limits(), self, now)
	if e.in.Facts == nil && anyExhausted(limits) {
		// The servers have not been queried yet, so the node may turn out to need a clone. Do not refuse while the
		// limits would allow one.
		if forClone := attempts.RateLimits(model.AttemptClone, e.in.Policy.Limits(), self, now); !anyExhausted(forClone) {
			limits = forClone
		}
	}

	for _, limit := range limits {
		value := fmt.Sprint(limit.Used)
		if limit.Guard == "cooldown" {
			value = textOrNone(limit.Until.String())
		}
		guard := e.require(limit.Guard, !limit.Exhausted, value, limit.Message(self))
		switch limit.Guard {
		case "budget-node":
			guard.Want = fmt.Sprintf("fewer than %d per day", limit.Max)
		case "budget-cluster":
			guard.Want = fmt.Sprintf("fewer than %d per hour", limit.Max)
		}
		e.setWaitHint(guard, limit.Until)
	}
}

func anyExhausted(limits []model.RateLimit) bool {
	return slices.ContainsFunc(limits, func(limit model.RateLimit) bool { return limit.Exhausted })
}

// attemptKind returns what the rebuild tries first: undoing errant transactions (flashback), a row repair, or a clone.
func (in Input) attemptKind() model.AttemptKind {
	if flashback, _ := in.canFlashback(); flashback {
		return model.AttemptFlashback
	}
	if in.mayRepairRows() {
		return model.AttemptRepair
	}
	return model.AttemptClone
}

// setWaitHint sets the hint of a safety check that has failed because of a rate limit. The hint says when the limit
// clears, and how to start sooner.
func (e *evaluator) setWaitHint(g *model.Guard, clearsAt state.Stamp) {
	if g.Verdict == model.Pass || clearsAt.IsZero() {
		return
	}

	quotedCommand := e.in.operatorRequest().overriding(g.ID).QuotedCommand()
	if !e.in.mayRepairRows() {
		g.Hint = fmt.Sprintf("%s; to start now, run `%s` on %s", model.WaitHint(clearsAt), quotedCommand, e.node())
		return
	}

	// A manual rebuild always clones, so only a higher limit starts the row repair sooner.
	g.Hint = fmt.Sprintf("%s; to repair the rows sooner, %s with `resilver config set`; `%s` on %s makes a full clone instead",
		model.WaitHint(clearsAt), relaxedLimit[g.ID], quotedCommand, e.node())
}

// relaxedLimit says how to relax each rate limit.
var relaxedLimit = map[string]string{
	"budget-node":    "raise policy.budget.node_per_day",
	"budget-cluster": "raise policy.budget.cluster_per_hour",
	"cooldown":       "lower policy.cooldown",
}
