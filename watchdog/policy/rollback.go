package policy

import (
	"fmt"
	"slices"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// QuarantinedDatadir is the quarantined datadir that a rollback would go back to.
type QuarantinedDatadir struct {
	ID    string // of the rebuild that set it aside
	Since state.Stamp
	// Usable is why it cannot be used again.
	Usable CheckResult
	// Purged is what the primary has purged of what it lacks; Behind is all
	// that it lacks; Own is what it has and the primary lacks.
	Purged CheckResult
	Behind string
	Errant string
}

// decideRollback judges a rollback. It copies nothing and is never automatic, so
// budgets, cooldown, breaker and the fault do not matter. All that the present
// server has must reach the old one by replication.
func decideRollback(in Input, now time.Time) model.Decision {
	g := evaluator{in: in, now: now, localRole: state.RoleOf(in.View, in.View.Self, in.Policy.MaxReportAge)}
	g.checkSettings()
	g.checkRole()
	g.checkLease()
	g.checkKeepServing()
	if f := in.Facts; f != nil {
		if f.Down != nil {
			g.require("server", false, f.Down.describe(), f.Down.describe()+"; start it, or run `resilver rebuild` on "+g.node()).Want = "responding"
		} else {
			g.checkRollbackFacts()
		}
	}
	d := model.Decision{Remedy: state.RemedyRollback, FullyEvaluated: in.Facts != nil, Guards: applyOverrides(g.results, in.Override)}
	d.WouldAct = in.Facts != nil && len(model.Failing(d.Guards)) == 0
	return d
}

// checkRollbackFacts: the guards that only servers and disks can answer.
func (g *evaluator) checkRollbackFacts() {
	f := g.in.Facts
	g.pass("server", "responding").Want = "responding"
	g.checkChannels("")
	g.checkPrimaryAlive()
	g.checkNoErrantData()
	g.checkNoLocalObjects()
	g.checkOldDatadir()
	g.checkRollbackRetention()
	g.fromResult("service", f.Service)
	if f.Quarantined.ID != "" { // else guard old-datadir says why there is none to come up
		g.checkServerID()
	}
	g.checkSemiSync()
}

// checkRollbackRetention: a rollback has no donor that could have what the primary has purged.
func (g *evaluator) checkRollbackRetention() {
	guard := g.fromResult("retention", g.in.Facts.Quarantined.Purged)
	guard.Want = "the primary still has the binary logs that the old datadir needs"
	switch guard.Verdict {
	case model.Fail:
		guard.Reason = "the primary has purged transactions that the old datadir lacks: " + guard.Reason
		guard.Hint = "run `resilver rebuild` on " + g.node() + " instead; this old datadir can no longer catch up"
	case model.Unknown:
		guard.Hint = "fix the problem reported by this check or by old-datadir, then retry `resilver rollback` on " + g.node()
	}
}

func (g *evaluator) checkOldDatadir() {
	const id = "old-datadir"
	a := g.in.Facts.Quarantined
	if a.Usable.UnknownReason() != "" || a.Usable.Problem != "" {
		g.fromResult(id, a.Usable)
		return
	}
	value := fmt.Sprintf("from rebuild %s, kept since %s; transactions to fetch: %s", a.ID, a.Since, textOrNone(a.Behind))
	if a.Errant != "" {
		value += "; it has errant transactions: " + a.Errant
	}
	g.pass(id, value)
}

// checkNoLocalObjects: objects made on this node alone would not come to the old datadir by
// replication, and go out of service.
func (g *evaluator) checkNoLocalObjects() {
	const id, want = "local-objects", "none"
	l := g.in.Facts.LocalObjects
	if !l.Checked || l.Err != "" {
		g.unknown(id, textOrNone(l.Err)).Want = want
		return
	}
	some := abbreviateObjects(l.Objects)
	g.require(id, len(l.Objects) == 0, some, "a rollback would remove objects that exist only on "+g.node()+" from service: "+some).Want = want
}

// abbreviateObjects names the first of many objects.
func abbreviateObjects(objects []string) string {
	const most = 20
	value := listOrNone(slices.Clone(objects[:min(len(objects), most)]))
	if more := len(objects) - most; more > 0 {
		value += fmt.Sprintf(" and %d more", more)
	}
	return value
}
