package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file checks a restarted primary before it is made writable. A crash can leave it with less
// than its replicas have received. Then it stays read-only, and hands the role to one of them.

// restartWait bounds what mere doubt adds to the write downtime: the wait for nodes that are down,
// and for a sound replica to catch up.
const restartWait = 30 * time.Second

// keepReadOnlyError is why a restarted primary stays read-only for now.
type keepReadOnlyError struct{ state.Condition }

func (h keepReadOnlyError) Error() string { return h.Detail() }

// restartCheck is a read-only primary compared with its replicas.
type restartCheck struct {
	*failoverPlan
	own     *state.Observation
	crashed bool // it may lack rows that its GTIDs name

	// awaitedBefore says that semi-sync was in force when it was last seen writable, downFor ago.
	awaitedBefore bool
	downFor       time.Duration

	absent []string // nodes whose server could not be compared
	ahead  []string // nodes that have received transactions of the primary's that it lacks,
	lost   string   // and those transactions

	successor *promotion.Candidate // the best replica that loses nothing; nil if there is none
	caughtUp  bool                 // it has applied all that it has to
}

// compareRestart asks all nodes. order names an operator's choice of the successor, if any.
func (k *Reconciler) compareRestart(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation, order model.SwitchoverRequest) (*restartCheck, error) {
	crash, err := k.o.CrashUnverified(ctx, *obs)
	if err != nil {
		return nil, fmt.Errorf("check for a crash: %w", err)
	}

	// Replicas are judged as in a failover, which goes by the terms of a lease.
	terms := *r
	if terms.Lease == nil {
		terms.Lease = &state.WriteLease{SemiSync: k.semiSyncOf(r)}
	}
	if terms.Lease.SemiSync == nil && obs.SemiSync.On { // by its option file
		duties, err := k.o.Server.PrimarySettings(ctx)
		if err != nil {
			return nil, err
		}
		terms.Lease = new(*terms.Lease)
		terms.Lease.SemiSync = duties.SemiSync
	}
	q, err := k.inquire(ctx, &terms, order, newAttempt())
	if err != nil {
		return nil, err
	}

	// The primary is observed last: an account that bypasses read_only may be writing to it.
	own := k.o.Server.Observe(ctx)
	if !own.Reachable || !state.SameStart(own.StartedAt, obs.StartedAt) {
		return nil, errors.New("mysqld does not answer, or was restarted again")
	}

	c := &gtidCalculator{gtidArithmetic: k.o.Server, ctx: ctx}
	rs := &restartCheck{failoverPlan: q, own: &own, crashed: crash.ID != ""}
	if seen := k.writable; seen.Reachable && !state.SameStart(seen.StartedAt, obs.StartedAt) {
		rs.awaitedBefore = seen.SemiSync.On && !seen.SemiSync.FellBackToAsync && terms.Lease.SemiSyncOutlasts(restartWait) && !terms.Lease.ExposesWaitingCommits()
		rs.downFor = time.Since(seen.At)
	}
	rs.findAhead(c)
	rs.findSuccessor(c)
	return rs, c.err
}

func (rs *restartCheck) findAhead(c *gtidCalculator) {
	for _, name := range rs.members {
		t := rs.said[name]
		if name == rs.record.Node {
			continue
		}
		if t == nil || !t.Observation.Reachable {
			rs.absent = append(rs.absent, name)
			continue
		}
		if told := t.Report.ReportedState(); told.Has(state.HistoryLost) || told.Has(state.DiscardedHistory) || t.Candidacy.Diverged {
			continue // the primary was serving without these transactions before its restart
		}

		received := t.Observation.Executed
		for _, src := range t.Observation.Sources {
			received = c.Union(received, src.Retrieved)
		}
		received = cmp.Or(t.Candidacy.Skipped.Applied, received)

		// Errant transactions of a replica's own are no loss of the primary's.
		extra := c.Missing(received, 0, *rs.own)
		if newest := state.LastGTIDsOf(extra, rs.record.Server); newest != "" {
			rs.ahead = append(rs.ahead, name)
			rs.lost = c.Union(rs.lost, newest)
		}
	}
}

func (rs *restartCheck) findSuccessor(c *gtidCalculator) {
	needed := rs.withoutCovered(c, c.Union(rs.lost, rs.own.Executed))
	hasAll := func(r *promotion.Candidate) bool { return r.Missing(c, needed, r.Expected) == "" }
	eligible := rs.ranking.Filter(func(r *promotion.Candidate) bool {
		switch {
		case !r.Eligible(), rs.order.To != "" && r.Name != rs.order.To:
			return false
		case rs.lost != "":
			return hasAll(r)
		}
		// It can still fetch the rest from the primary's binary log.
		return !r.Unverified() && rs.said[r.Name].ChecksCrashes && r.Observation.Source() != nil
	})
	if len(eligible) == 0 {
		return
	}

	next := cmp.Or(eligible.First(hasAll), eligible[0])
	rs.successor, rs.caughtUp = next, next.Missing(c, c.Union(needed, next.Expected), next.Executed) == ""
}

// automatic says that resilver may promote a replica without an operator.
func (rs *restartCheck) automatic() bool {
	_, paused := rs.pause(rs.record.Node)
	return rs.auto && !paused
}

// decide returns why the primary stays read-only, or whether it hands over; with neither it is made
// writable. waited is for how long it has been checked.
func (rs *restartCheck) decide(waited time.Duration) (handOver bool, hold state.Condition) {
	patient := waited < restartWait
	waitFor := func(what string) state.Condition { return state.Condition{ID: state.CrashCheck, Object: what} }

	switch {
	case rs.lost != "" && (rs.successor == nil || !rs.automatic()):
		return false, rs.behind()
	case rs.lost == "" && !rs.crashed:
		return false, state.Condition{}
	case 2*len(rs.absent) >= len(rs.members) && (rs.auto || rs.record.Lease.SemiSync != nil):
		hold = waitFor("waiting for " + strings.Join(rs.absent, ", ") + ", because it cannot be compared with a quorum")
		hold.CustomHint = "start mysqld on those nodes; or run `resilver open` on " + rs.record.Node + " and lose what only they have"
		return false, hold
	case len(rs.absent) > 0 && patient:
		return false, waitFor("waiting up to " + state.FormatDuration(restartWait) + " for " + strings.Join(rs.absent, ", ") + ", which may have more")
	case rs.successor == nil || !rs.automatic():
		return false, state.Condition{}
	case rs.caughtUp:
		return true, state.Condition{}
	case rs.lost != "" || patient:
		return false, waitFor(rs.successor.Name + " is promoted once it has caught up")
	}
	return false, state.Condition{}
}

// behind is the condition of a primary that needs an operator.
func (rs *restartCheck) behind() state.Condition {
	name := rs.record.Node
	discard := fmt.Sprintf("to discard them instead, run `%s` on %s, then `resilver accept %s`", rs.makeWritable(), name, quote.Shell(name))
	c := state.Condition{ID: state.PrimaryBehind, Object: strings.Join(rs.ahead, ", "), Quoted: "up to " + state.OneLine(rs.lost)}
	if rs.successor != nil {
		c.CustomHint = "run `resilver switch " + quote.Shell(rs.successor.Name) + "` to keep them; " + discard
		return c
	}

	for _, r := range rs.ranking {
		if !r.Eligible() && slices.Contains(rs.ahead, r.Name) {
			c.Quoted += "; " + r.Name + " cannot be promoted: " + r.FirstRefusal().Reason
		}
	}
	c.CustomHint = "to keep them, make that replica eligible or promote it manually (docs/failover.md); " + discard
	if rs.automatic() && rs.next != "" {
		c.CustomHint = "to keep them, stop mysqld on " + name + ": in the failover that follows, " + rs.next + " fetches them and is promoted; " + discard
	}
	for _, r := range rs.ranking {
		if r.Skipped.Applied != "" && slices.Contains(rs.ahead, r.Name) { // nobody can fetch from it
			c.CustomHint = "to keep them, " + r.NotApplying.Fix + "; " + discard
		}
	}
	return c
}

// makeWritable are an operator's statements for that. The restart may have turned semi-sync off.
func (rs *restartCheck) makeWritable() string {
	const writable = "SET GLOBAL read_only=OFF"
	switch {
	case rs.record.Lease.SemiSync == nil || rs.own.SemiSync.On:
		return writable
	case rs.own.Flavor == "mariadb":
		return "SET GLOBAL rpl_semi_sync_master_enabled=ON; " + writable
	}
	return "SET GLOBAL rpl_semi_sync_source_enabled=ON; " + writable
}

// checkRestart returns nil if the recorded primary may be made writable, and keepReadOnlyError if not.
func (k *Reconciler) checkRestart(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	if r == nil || obs.Writable() {
		return nil
	}
	rs, err := k.compareRestart(ctx, r, obs, model.SwitchoverRequest{})
	if err != nil {
		return err
	}
	if !state.SameStart(k.checked.started, obs.StartedAt) {
		k.checked = heldStart{started: obs.StartedAt, since: time.Now()}
	}

	handOver, hold := rs.decide(time.Since(k.checked.since))
	switch {
	case handOver:
		if _, err := k.handOverRestarted(ctx, r, rs); err != nil {
			return err
		}
		return keepReadOnlyError{state.Condition{ID: state.CrashCheck, Object: rs.successor.Name + " is being promoted"}}
	case hold.ID != "":
		return keepReadOnlyError{hold}
	}
	return k.revokeHandOver(ctx, r)
}

// heldStart is since when a start of the server has been held back.
type heldStart struct{ started, since time.Time }

// revokeHandOver keeps a proposal that was never answered from taking effect once this server is writable.
func (k *Reconciler) revokeHandOver(ctx context.Context, r *state.PrimaryRecord) error {
	if k.note.HandoverEpoch != r.Epoch {
		return nil
	}
	if err := k.propose(ctx, r, *r); err != nil {
		return err
	}
	return keepReadOnlyError{state.Condition{ID: state.CrashCheck, Object: "resilver is about to make it writable"}}
}

// handOverRestarted records the successor as the primary. No lease has to expire for that: as in a
// switchover, the old primary is read-only and proposes the next one itself.
func (k *Reconciler) handOverRestarted(ctx context.Context, r *state.PrimaryRecord, rs *restartCheck) (*state.Failover, error) {
	duties, err := k.o.Server.PrimarySettings(ctx)
	if err != nil {
		return nil, err
	}
	if !k.o.ServiceManager.ReadOnlyStartEnabled() {
		if err := k.o.ServiceManager.EnableReadOnlyStart(); err != nil {
			return nil, err
		}
	}

	next := rs.successor
	s := rs.switchOf(state.StageLeaseExpiring)
	s.Stage, s.To, s.Position = state.StagePromoting, next.Name, next.Observation.Executed
	s.Failover = &state.Failover{Cause: state.PrimaryBehind, LastAliveAt: k.lastWritable(rs.own), Lossless: rs.lossless()}
	if r.Lease == nil {
		s.Events = duties.Events
	}
	if r.ChangeInProgress() && len(s.Events) == 0 { // a switchover that was given up has disabled them
		s.Events = r.RoleChange.Events
	}

	n := k.note
	n.HandoverEpoch = r.Epoch
	k.keep(n)
	if err := k.advance(ctx, r, next.Name, next.Observation.ServerUUID, s); err != nil {
		return nil, fmt.Errorf("record %s as the primary: %w", next.Name, err)
	}
	k.o.Logger.Warn("promoting a replica, because this primary may lack rows after its restart", "to", next.Name, "lacks", rs.lost, "lossless", s.Failover.Lossless)

	if r.Lease == nil && rs.own.Flavor == "mariadb" { // see retire, which goes by the lease
		if err := k.o.Server.SetEventsEnabled(ctx, s.Events, false); err != nil {
			k.o.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}
	return s.Failover, nil
}

// lastWritable is where the write downtime began, as far as this sidecar saw it.
func (k *Reconciler) lastWritable(obs *state.Observation) state.Stamp {
	return state.StampOf(cmp.Or(k.writable.At, obs.StartedAt))
}

// lossless says that the successor has every acknowledged write: semi-sync was in force when the
// primary was last writable, and no replica has been restarted since, which may cost its relay log.
func (rs *restartCheck) lossless() bool {
	if len(rs.absent) > 0 || rs.successor.Unverified() || !rs.awaitedBefore {
		return false
	}
	return !slices.ContainsFunc(rs.ranking, func(r *promotion.Candidate) bool {
		return r.Observation.At.Sub(r.Observation.StartedAt) < rs.downFor+time.Second
	})
}

// switchRestarted is `resilver switch` for a read-only primary that lacks what a replica has, or that
// is being checked; handled is false for any other.
func (k *Reconciler) switchRestarted(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest) (out model.SwitchoverResult, handled bool, err error) {
	obs := k.o.Server.Observe(ctx)
	if !obs.Reachable || obs.Writable() || obs.ServerUUID != r.Server || r.ChangeInProgress() && r.RoleChange.AbortReason == "" {
		return out, false, nil
	}
	waits := k.waits.Load()
	checking := waits != nil && waits.ID == state.CrashCheck

	var rs *restartCheck
	err = retry.Until(ctx, catchUpLimit, roundPace, func() (done bool, err error) {
		rs, err = k.compareRestart(ctx, r, &obs, o)
		return err != nil || o.DryRun || rs.lost == "" && !checking || rs.successor == nil || rs.caughtUp, err
	})
	if err != nil {
		return out, true, err
	}
	if rs.lost == "" && !checking {
		return out, false, nil
	}

	out = model.SwitchoverResult{From: r.Node, To: o.To, Guards: []model.Guard{rs.guard()}}
	if rs.successor == nil {
		return out, true, nil
	}
	out.To = rs.successor.Name
	out.Steps = []string{"record " + out.To + " as the primary, repoint the other nodes to it, and make it writable"}
	if o.DryRun || !rs.caughtUp {
		return out, true, nil
	}

	if out.Failover, err = k.handOverRestarted(ctx, r, rs); err != nil {
		return out, true, err
	}
	k.waits.Store(nil)
	if _, err := k.party(out.To).Reconcile(ctx); err != nil {
		return out, true, fmt.Errorf("%s is recorded as the primary but is not writable yet, see `resilver status`: %w", out.To, err)
	}
	out.Failover = new(*out.Failover)
	out.Failover.WritableAt = state.StampOf(time.Now())
	out.WriteDowntimeSeconds = new(out.Failover.WriteDowntime().Seconds())
	return out, true, nil
}

// guard is the verdict on an operator's choice of the successor.
func (rs *restartCheck) guard() model.Guard {
	g := model.Guard{ID: "candidate", Want: "a replica that has every transaction", Verdict: model.Fail}
	switch {
	case rs.successor == nil:
		g.Reason = cmp.Or(rs.order.To, "no replica") + " cannot replace the restarted primary without a loss"
		g.Hint = "`resilver status` names the replica that has the most, or what keeps it from being promoted"
	case !rs.caughtUp && !rs.order.DryRun:
		g.Reason, g.Hint = rs.successor.Name+" has not applied all transactions yet", "try again"
	default:
		g.Value, g.Verdict = rs.successor.Name, model.Pass
	}
	return g
}

// refuseIfBehind is checkRestart for `resilver open`, which ends any wait but discards nothing.
func (k *Reconciler) refuseIfBehind(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	if r == nil || obs.Writable() || r.ChangeInProgress() && r.RoleChange.AbortReason == "" {
		return nil
	}
	rs, err := k.compareRestart(ctx, r, obs, model.SwitchoverRequest{})
	if err != nil {
		return err
	}
	if rs.lost != "" {
		c := rs.behind()
		return &model.Refusal{Guard: "primary", Reason: c.Detail() + ": " + c.Hint()}
	}
	if k.note.HandoverEpoch == r.Epoch && k.confirm(ctx) == nil {
		return errors.New("a replica may have been promoted a moment ago: see `resilver status`, and try again")
	}
	return nil
}
