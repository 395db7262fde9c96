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
	primary *state.Observation
	crashed bool // it may lack rows that its GTIDs name

	// hadLosslessSemiSync says that semi-sync was in force when it was last seen writable, downFor ago.
	hadLosslessSemiSync bool
	downFor             time.Duration

	unreachable []string // nodes whose server could not be compared
	ahead       []string // nodes that have received transactions of the primary's that it lacks,
	lostGTIDs   string   // and those transactions

	successor         *promotion.Candidate // the best replica that loses nothing; nil if there is none
	successorCaughtUp bool                 // it has applied all that it has to
}

// compareRestart asks all nodes. order names an operator's choice of the successor, if any.
func (k *Reconciler) compareRestart(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation, order model.SwitchoverRequest) (*restartCheck, error) {
	crash, err := k.opts.CrashUnverified(ctx, *obs)
	if err != nil {
		return nil, fmt.Errorf("check for a crash: %w", err)
	}

	// Replicas are judged as in a failover, which goes by the terms of a lease.
	terms := *r
	if terms.Lease == nil {
		terms.Lease = &state.WriteLease{SemiSync: k.semiSyncOf(r)}
	}
	if terms.Lease.SemiSync == nil && obs.SemiSync.On { // by its option file
		duties, err := k.opts.Server.PrimarySettings(ctx)
		if err != nil {
			return nil, err
		}
		terms.Lease = new(*terms.Lease)
		terms.Lease.SemiSync = duties.SemiSync
	}
	q, err := k.planFailover(ctx, &terms, order, newAttempt())
	if err != nil {
		return nil, err
	}

	// The primary is observed last: an account that bypasses read_only may be writing to it.
	own := k.opts.Server.Observe(ctx)
	if !own.Reachable || !state.SameStart(own.StartedAt, obs.StartedAt) {
		return nil, errors.New("mysqld does not answer, or was restarted again")
	}

	c := &gtidCalculator{gtidArithmetic: k.opts.Server, ctx: ctx}
	rs := &restartCheck{failoverPlan: q, primary: &own, crashed: crash.ID != ""}
	if seen := k.lastWritableObs; seen.Reachable && !state.SameStart(seen.StartedAt, obs.StartedAt) {
		rs.hadLosslessSemiSync = seen.SemiSync.On && !seen.SemiSync.FellBackToAsync && terms.Lease.SemiSyncOutlasts(restartWait) && !terms.Lease.ExposesWaitingCommits()
		rs.downFor = time.Since(seen.At)
	}
	rs.findAhead(c)
	rs.findSuccessor(c)
	return rs, c.err
}

func (rs *restartCheck) findAhead(c *gtidCalculator) {
	for _, name := range rs.members {
		t := rs.replicas[name]
		if name == rs.record.Node {
			continue
		}
		if t == nil || !t.Observation.Reachable {
			rs.unreachable = append(rs.unreachable, name)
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
		extra := c.Missing(received, 0, *rs.primary)
		if newest := state.LastGTIDsOf(extra, rs.record.Server); newest != "" {
			rs.ahead = append(rs.ahead, name)
			rs.lostGTIDs = c.Union(rs.lostGTIDs, newest)
		}
	}
}

func (rs *restartCheck) findSuccessor(c *gtidCalculator) {
	needed := rs.withoutCovered(c, c.Union(rs.lostGTIDs, rs.primary.Executed))
	hasAll := func(r *promotion.Candidate) bool { return r.Missing(c, needed, r.Expected) == "" }
	eligible := rs.ranking.Filter(func(r *promotion.Candidate) bool {
		switch {
		case !r.Eligible(), rs.request.To != "" && r.Name != rs.request.To:
			return false
		case rs.lostGTIDs != "":
			return hasAll(r)
		}
		// It can still fetch the rest from the primary's binary log.
		return !r.Unverified() && rs.replicas[r.Name].ChecksCrashes && r.Observation.Source() != nil
	})
	if len(eligible) == 0 {
		return
	}

	next := cmp.Or(eligible.First(hasAll), eligible[0])
	rs.successor, rs.successorCaughtUp = next, next.Missing(c, c.Union(needed, next.Expected), next.Executed) == ""
}

// automatic says that resilver may promote a replica without an operator.
func (rs *restartCheck) automatic() bool {
	_, paused := rs.pauseFor(rs.record.Node)
	return rs.autoEnabled && !paused
}

// decide returns why the primary stays read-only, or whether it hands over; with neither it is made
// writable. waited is for how long it has been checked.
func (rs *restartCheck) decide(waited time.Duration) (handOver bool, hold state.Condition) {
	patient := waited < restartWait
	waitFor := func(what string) state.Condition { return state.Condition{ID: state.CrashCheck, Object: what} }

	switch {
	case rs.lostGTIDs != "" && (rs.successor == nil || !rs.automatic()):
		return false, rs.behindCondition()
	case rs.lostGTIDs == "" && !rs.crashed:
		return false, state.Condition{}
	case 2*len(rs.unreachable) >= len(rs.members) && (rs.autoEnabled || rs.record.Lease.SemiSync != nil):
		hold = waitFor("waiting for " + strings.Join(rs.unreachable, ", ") + ", because it cannot be compared with a quorum")
		hold.CustomHint = "start mysqld on those nodes; or run `resilver open` on " + rs.record.Node + " and lose what only they have"
		return false, hold
	case len(rs.unreachable) > 0 && patient:
		return false, waitFor("waiting up to " + state.FormatDuration(restartWait) + " for " + strings.Join(rs.unreachable, ", ") + ", which may have more")
	case rs.successor == nil || !rs.automatic():
		return false, state.Condition{}
	case rs.successorCaughtUp:
		return true, state.Condition{}
	case rs.lostGTIDs != "" || patient:
		return false, waitFor(rs.successor.Name + " is promoted once it has caught up")
	}
	return false, state.Condition{}
}

// behindCondition is the condition of a primary that needs an operator.
func (rs *restartCheck) behindCondition() state.Condition {
	name := rs.record.Node
	discard := fmt.Sprintf("to discard them instead, run `%s` on %s, then `resilver accept %s`", rs.setWritableSQL(), name, quote.Shell(name))
	c := state.Condition{ID: state.PrimaryBehind, Object: strings.Join(rs.ahead, ", "), Quoted: "up to " + state.OneLine(rs.lostGTIDs)}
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
	if rs.automatic() && rs.candidate != "" {
		c.CustomHint = "to keep them, stop mysqld on " + name + ": in the failover that follows, " + rs.candidate + " fetches them and is promoted; " + discard
	}
	for _, r := range rs.ranking {
		if r.Skipped.Applied != "" && slices.Contains(rs.ahead, r.Name) { // nobody can fetch from it
			c.CustomHint = "to keep them, " + r.NotApplying.Fix + "; " + discard
		}
	}
	return c
}

// setWritableSQL are an operator's statements for that. The restart may have turned semi-sync off.
func (rs *restartCheck) setWritableSQL() string {
	const writable = "SET GLOBAL read_only=OFF"
	switch {
	case rs.record.Lease.SemiSync == nil || rs.primary.SemiSync.On:
		return writable
	case rs.primary.Flavor == "mariadb":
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
	if !state.SameStart(k.restartTimer.serverStart, obs.StartedAt) {
		k.restartTimer = restartTimer{serverStart: obs.StartedAt, since: time.Now()}
	}

	handOver, hold := rs.decide(time.Since(k.restartTimer.since))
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

// restartTimer is since when a start of the server has been held back.
type restartTimer struct{ serverStart, since time.Time }

// revokeHandOver keeps a proposal that was never answered from taking effect once this server is writable.
func (k *Reconciler) revokeHandOver(ctx context.Context, r *state.PrimaryRecord) error {
	if k.saved.HandoverEpoch != r.Epoch {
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
	duties, err := k.opts.Server.PrimarySettings(ctx)
	if err != nil {
		return nil, err
	}
	if !k.opts.ServiceManager.ReadOnlyStartEnabled() {
		if err := k.opts.ServiceManager.EnableReadOnlyStart(); err != nil {
			return nil, err
		}
	}

	next := rs.successor
	s := rs.roleChange(state.StageLeaseExpiring)
	s.Stage, s.To, s.Position = state.StagePromoting, next.Name, next.Observation.Executed
	s.Failover = &state.Failover{Cause: state.PrimaryBehind, LastAliveAt: k.downtimeStart(rs.primary), Lossless: rs.lossless()}
	if r.Lease == nil {
		s.Events = duties.Events
	}
	if r.ChangeInProgress() && len(s.Events) == 0 { // a switchover that was given up has disabled them
		s.Events = r.RoleChange.Events
	}

	n := k.saved
	n.HandoverEpoch = r.Epoch
	k.save(n)
	if err := k.proposeStage(ctx, r, next.Name, next.Observation.ServerUUID, s); err != nil {
		return nil, fmt.Errorf("record %s as the primary: %w", next.Name, err)
	}
	k.opts.Logger.Warn("promoting a replica, because this primary may lack rows after its restart", "to", next.Name, "lacks", rs.lostGTIDs, "lossless", s.Failover.Lossless)

	if r.Lease == nil && rs.primary.Flavor == "mariadb" { // see retire, which goes by the lease
		if err := k.opts.Server.SetEventsEnabled(ctx, s.Events, false); err != nil {
			k.opts.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}
	return s.Failover, nil
}

// downtimeStart is where the write downtime began, as far as this sidecar saw it.
func (k *Reconciler) downtimeStart(obs *state.Observation) state.Stamp {
	return state.StampOf(cmp.Or(k.lastWritableObs.At, obs.StartedAt))
}

// lossless says that the successor has every acknowledged write: semi-sync was in force when the
// primary was last writable, and no replica has been restarted since, which may cost its relay log.
func (rs *restartCheck) lossless() bool {
	if len(rs.unreachable) > 0 || rs.successor.Unverified() || !rs.hadLosslessSemiSync {
		return false
	}
	return !slices.ContainsFunc(rs.ranking, func(r *promotion.Candidate) bool {
		return r.Observation.At.Sub(r.Observation.StartedAt) < rs.downFor+time.Second
	})
}

// switchRestarted is `resilver switch` for a read-only primary that lacks what a replica has, or that
// is being checked; handled is false for any other.
func (k *Reconciler) switchRestarted(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest) (out model.SwitchoverResult, handled bool, err error) {
	obs := k.opts.Server.Observe(ctx)
	if !obs.Reachable || obs.Writable() || obs.ServerUUID != r.Server || r.ChangeInProgress() && r.RoleChange.AbortReason == "" {
		return out, false, nil
	}
	waits := k.waitingFor.Load()
	checking := waits != nil && waits.ID == state.CrashCheck

	var rs *restartCheck
	err = retry.Until(ctx, catchUpTimeout, roundInterval, func() (done bool, err error) {
		rs, err = k.compareRestart(ctx, r, &obs, o)
		return err != nil || o.DryRun || rs.lostGTIDs == "" && !checking || rs.successor == nil || rs.successorCaughtUp, err
	})
	if err != nil {
		return out, true, err
	}
	if rs.lostGTIDs == "" && !checking {
		return out, false, nil
	}

	out = model.SwitchoverResult{From: r.Node, To: o.To, Guards: []model.Guard{rs.guard()}}
	if rs.successor == nil {
		return out, true, nil
	}
	out.To = rs.successor.Name
	out.Steps = []string{"record " + out.To + " as the primary, repoint the other nodes to it, and make it writable"}
	if o.DryRun || !rs.successorCaughtUp {
		return out, true, nil
	}

	if out.Failover, err = k.handOverRestarted(ctx, r, rs); err != nil {
		return out, true, err
	}
	k.waitingFor.Store(nil)
	if _, err := k.peer(out.To).Reconcile(ctx); err != nil {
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
		g.Reason = cmp.Or(rs.request.To, "no replica") + " cannot replace the restarted primary without a loss"
		g.Hint = "`resilver status` names the replica that has the most, or what keeps it from being promoted"
	case !rs.successorCaughtUp && !rs.request.DryRun:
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
	if rs.lostGTIDs != "" {
		c := rs.behindCondition()
		return &model.Refusal{Guard: "primary", Reason: c.Detail() + ": " + c.Hint()}
	}
	if k.saved.HandoverEpoch == r.Epoch && k.confirmRecord(ctx) == nil {
		return errors.New("a replica may have been promoted a moment ago: see `resilver status`, and try again")
	}
	return nil
}
