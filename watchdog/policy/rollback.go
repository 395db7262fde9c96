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
	g := guards{in: in, now: now, ownRole: state.RoleOf(in.View, in.View.Self, in.Policy.MaxReportAge)}
	g.settings()
	g.role()
	g.lease()
	g.keepServing()
	if f := in.Facts; f != nil {
		if f.Down != nil {
			g.add("server", false, f.Down.words(), f.Down.words()+"; start it, or run `resilver rebuild` on "+g.node()).Want = "responding"
		} else {
			g.rollback()
		}
	}
	d := model.Decision{Remedy: state.RemedyRollback, FullyEvaluated: in.Facts != nil, Guards: overridden(g.out, in.Override)}
	d.WouldAct = in.Facts != nil && len(model.Failing(d.Guards)) == 0
	return d
}

// rollback: the guards that only servers and disks can answer.
func (g *guards) rollback() {
	f := g.in.Facts
	g.pass("server", "responding").Want = "responding"
	g.channels("")
	g.primaryAlive()
	g.onlyHere()
	g.localLost()
	g.aside()
	g.retained()
	g.answer("service", f.Service)
	if f.Quarantined.ID != "" { // else guard old-datadir says why there is none to come up
		g.serverID()
	}
	g.semiSync()
}

// retained: a rollback has no donor that could have what the primary has purged.
func (g *guards) retained() {
	guard := g.answer("retention", g.in.Facts.Quarantined.Purged)
	guard.Want = "the primary still has the binary logs that the old datadir needs"
	switch guard.Verdict {
	case model.Fail:
		guard.Reason = "the primary has purged transactions that the old datadir lacks: " + guard.Reason
		guard.Hint = "run `resilver rebuild` on " + g.node() + " instead; this old datadir can no longer catch up"
	case model.Unknown:
		guard.Hint = "fix the problem reported by this check or by old-datadir, then retry `resilver rollback` on " + g.node()
	}
}

func (g *guards) aside() {
	const id = "old-datadir"
	a := g.in.Facts.Quarantined
	if a.Usable.UnknownReason() != "" || a.Usable.Problem != "" {
		g.answer(id, a.Usable)
		return
	}
	value := fmt.Sprintf("from rebuild %s, kept since %s; transactions to fetch: %s", a.ID, a.Since, orText(a.Behind))
	if a.Errant != "" {
		value += "; it has errant transactions: " + a.Errant
	}
	g.pass(id, value)
}

// localLost: objects made on this node alone would not come to the old datadir by
// replication, and go out of service.
func (g *guards) localLost() {
	const id, want = "local-objects", "none"
	l := g.in.Facts.LocalObjects
	if !l.Checked || l.Err != "" {
		g.unknown(id, orText(l.Err)).Want = want
		return
	}
	some := firstOf(l.Objects)
	g.add(id, len(l.Objects) == 0, some, "a rollback would remove objects that exist only on "+g.node()+" from service: "+some).Want = want
}

// firstOf names the first of many objects.
func firstOf(objects []string) string {
	const most = 20
	value := orNone(slices.Clone(objects[:min(len(objects), most)]))
	if more := len(objects) - most; more > 0 {
		value += fmt.Sprintf(" and %d more", more)
	}
	return value
}
