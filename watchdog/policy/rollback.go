package policy

import (
	"fmt"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// QuarantinedDatadir is the old datadir that a rollback would restore.
type QuarantinedDatadir struct {
	ID     string // the rebuild that quarantined it
	Since  state.Stamp
	Usable CheckResult // its problem is why the datadir cannot be used
	Purged CheckResult // transactions that it lacks and the primary has purged
	Behind string      // all transactions that it lacks
	Errant string      // transactions that it has and the primary lacks
}

// decideRollback decides whether the node may go back to the old datadir that its last rebuild set aside. A rollback
// clones nothing and is never automatic, so it ignores the rate limits and the circuit breaker, and needs no fault. No
// data may be lost: once the old datadir is back, replication must be able to deliver everything that the server has
// now.
func decideRollback(in Input, now time.Time) model.Decision {
	e := evaluator{in: in, now: now, localRole: state.RoleOf(in.View, in.View.Self, in.Policy.MaxReportAge)}
	e.checkSettings()
	e.checkRole()
	e.checkLease()
	e.checkKeepServing()

	if facts := in.Facts; facts != nil {
		if facts.Down != nil {
			e.refuseUnreachableServer("start mysqld, or run `resilver rebuild` on " + e.node())
		} else {
			e.checkRollbackFacts()
		}
	}

	d := model.Decision{
		Remedy:         state.RemedyRollback,
		FullyEvaluated: in.Facts != nil,
		Guards:         applyOverrides(e.results, in.Override),
	}
	d.WouldAct = in.Facts != nil && len(model.Failing(d.Guards)) == 0
	return d
}

// checkRollbackFacts evaluates safety checks for a rollback, which returns to the old datadir that the last rebuild set
// aside. These are the checks that need e.in.Facts, the results of querying the servers and disks.
func (e *evaluator) checkRollbackFacts() {
	facts := e.in.Facts
	e.pass("server", "responding").Want = "responding"
	e.checkChannels("")
	e.checkPrimaryAlive()
	e.checkNoErrantData()
	e.checkNoLocalObjects()
	e.checkOldDatadir()
	e.checkRollbackRetention()
	e.fromResult("service", facts.Service)
	if facts.Quarantined.ID != "" { // otherwise the old-datadir guard reports that there is nothing to start
		e.checkServerID()
	}

	e.checkSemiSync()
}

// checkRollbackRetention requires that the old datadir can catch up from the primary's binary logs. A rollback has
// no donor that could supply purged transactions.
func (e *evaluator) checkRollbackRetention() {
	guard := e.fromResult("retention", e.in.Facts.Quarantined.Purged)
	guard.Want = "the primary still has the binary logs that the old datadir needs"
	switch guard.Verdict {
	case model.Fail:
		guard.Reason = "the primary has purged transactions that the old datadir lacks: " + guard.Reason
		guard.Hint = "run `resilver rebuild` on " + e.node() + " instead; this old datadir can no longer catch up"
	case model.Unknown:
		guard.Hint = "fix the problem reported by this check or by old-datadir, then retry `resilver rollback` on " + e.node()
	}
}

// checkOldDatadir requires that the old datadir, which the last rebuild set aside, is usable for a rollback.
func (e *evaluator) checkOldDatadir() {
	const id = "old-datadir"
	old := e.in.Facts.Quarantined
	if old.Usable.UnknownReason() != "" || old.Usable.Problem != "" {
		e.fromResult(id, old.Usable)
		return
	}

	value := fmt.Sprintf("from rebuild %s, kept since %s; transactions to fetch: %s", old.ID, old.Since, textOrNone(old.Behind))
	if old.Errant != "" {
		value += "; it has errant transactions: " + old.Errant
	}

	e.pass(id, value)
}

// checkNoLocalObjects refuses a rollback to the old datadir if database objects exist only on the local node.
// Replication would not create them in the old datadir, so they would disappear from the running server.
func (e *evaluator) checkNoLocalObjects() {
	const id = "local-objects"
	const want = "none"

	local := e.in.Facts.LocalObjects
	if !local.Checked || local.Err != "" {
		e.unknown(id, textOrNone(local.Err)).Want = want
		return
	}

	names := abbreviateObjects(local.Objects)
	guard := e.require(id, len(local.Objects) == 0, names,
		"a rollback would remove objects that exist only on "+e.node()+" from service: "+names)
	guard.Want = want
}
