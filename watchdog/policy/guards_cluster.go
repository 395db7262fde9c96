package policy

import (
	"fmt"
	"slices"

	"resilver/config/size"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// checkLimits: how often, and how much, may be copied.
func (g *evaluator) checkLimits() {
	if !g.in.Drill && !g.in.Provision { // which are not charged
		g.checkRateLimits()
	}
	if f, p := g.in.Facts, g.in.Policy; f != nil && p.MaxBytes > 0 {
		g.require("size", f.DataBytes <= int64(p.MaxBytes) || g.in.Manual, size.Text(f.DataBytes),
			"the clone would exceed policy.max_bytes; run `resilver rebuild` on "+g.node()).Want = "at most " + size.Text(int64(p.MaxBytes))
	}
}

func (g *evaluator) checkRateLimits() {
	l, self := g.in.Lease, g.in.View.Self
	attempts, now := l.Attempts, g.now
	if l.Clock.After(now) {
		now = l.Clock // by which the group's leader counts
	}
	if i := slices.IndexFunc(l.History, func(r model.Record) bool { return r.ID == g.in.OwnRebuildID }); i >= 0 {
		attempts = attempts.Without(l.History[i].Token)
	}
	for _, b := range attempts.RateLimits(g.in.Policy.Limits(), self, now) {
		value := fmt.Sprint(b.Used)
		if b.Guard == "cooldown" {
			value = textOrNone(b.Until.String())
		}
		rule := g.require(b.Guard, !b.Exhausted, value, b.Message(self))
		switch b.Guard {
		case "budget-node":
			rule.Want = fmt.Sprintf("fewer than %d per day", b.Max)
		case "budget-cluster":
			rule.Want = fmt.Sprintf("fewer than %d per hour", b.Max)
		}
		setWaitHint(rule, b.Until, self)
	}
}

// setWaitHint says when the refusal of an overridable guard passes by itself.
func setWaitHint(g *model.Guard, at state.Stamp, node string) {
	if g.Verdict != model.Pass && !at.IsZero() {
		g.Hint = fmt.Sprintf("%s; to start now, run `resilver rebuild --override %s` on %s", model.WaitHint(at), g.ID, node)
	}
}
