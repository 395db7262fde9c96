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
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file checks a restarted primary before it is made writable. A crash can leave it with less
// than its replicas have received. Then it stays read-only, and hands the role to one of them. So does a primary
// that keeps crashing.

// restartWait bounds the write downtime while data loss is only suspected. It covers the wait for nodes that are
// down, and for an intact replica to catch up.
const restartWait = 30 * time.Second

// crashLoopWait is how long a primary that keeps crashing, but has lost nothing, waits for a replica to catch up.
const crashLoopWait = 10 * time.Second

// keepReadOnlyError is why a restarted primary stays read-only for now.
type keepReadOnlyError struct{ state.Condition }

func (e keepReadOnlyError) Error() string { return e.Detail() }

// restartCheck compares a read-only primary with its replicas.
type restartCheck struct {
	*failoverPlan
	primary   *state.Observation
	crashed   bool // the primary may lack rows of transactions in its GTID set
	coldStart bool // its sidecar was restarted too, and may not know its last transactions
	crashLoop bool // it has crashed repeatedly

	hadLosslessSemiSync bool      // semi-sync protected every commit when the primary was last seen writable
	writableAt          time.Time // when that was

	forgotten   string   // transactions that the primary had and now lacks, whether or not a replica has them
	unreachable []string // nodes whose server could not be compared
	ahead       []string // nodes that have received transactions which the primary has lost
	lostGTIDs   string   // those transactions

	successor         *promotion.Candidate // the best replica whose promotion loses nothing; nil if there is none
	successorCaughtUp bool                 // it has applied all that it needs
}

// compareRestart compares this restarted, read-only primary with all replicas. The result says whether the primary has
// lost transactions that a replica has received. It also says which replica could replace the primary. If req.To is
// set, only that replica is considered as the replacement.
func (r *Reconciler) compareRestart(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation, req model.SwitchoverRequest,
) (*restartCheck, error) {
	crash, err := r.opts.CrashUnverified(ctx, *obs)
	if err != nil {
		return nil, fmt.Errorf("check for a crash: %w", err)
	}

	// Replicas are ranked as in a failover, which takes its settings from the lease. Supply one if there is none.
	leased := *record
	if leased.Lease == nil {
		leased.Lease = &state.PrimaryLease{SemiSync: r.semiSyncOf(record)}
	}
	if leased.Lease.SemiSync == nil && obs.SemiSync.On { // enabled in the option file
		settings, err := r.opts.Server.InheritedSettings(ctx)
		if err != nil {
			return nil, err
		}
		leased.Lease = new(*leased.Lease)
		leased.Lease.SemiSync = settings.SemiSync
	}

	plan, err := r.planFailover(ctx, &leased, req, newFailoverAttempt())
	if err != nil {
		return nil, err
	}

	// The primary is observed last: an account that bypasses read_only may be writing to it.
	primary := r.opts.Server.Observe(ctx)
	if !primary.Reachable || !primary.Run().Same(obs.Run()) {
		return nil, errors.New("mysqld does not answer, or was restarted again")
	}

	check := &restartCheck{failoverPlan: plan, primary: &primary, crashed: crash.ID != ""}
	check.crashLoop = r.opts.CrashLoop().ID != "" && !obs.MadeReadOnly
	check.coldStart = !r.lastWritableObs.Reachable && !obs.MadeReadOnly
	if seen := r.lastWritableObs; seen.Reachable && !seen.Run().Same(obs.Run()) {
		wasActive := seen.SemiSync.On && !seen.SemiSync.FellBackToAsync && !plan.failoverSuspended()
		lease := leased.Lease
		check.hadLosslessSemiSync = wasActive && lease.SemiSyncOutlasts(restartWait) && !lease.ExposesWaitingCommits()
		check.writableAt = seen.At
	}

	if err := check.findAhead(); err != nil {
		return nil, err
	}
	return check, check.findSuccessor()
}

// findAhead finds the replicas that have received transactions which the restarted primary no longer has. It stores the
// replicas in c.ahead, and the transactions in c.lostGTIDs. c.forgotten gets all that the primary is known to have had
// and now lacks, whether or not a replica has it. c.unreachable gets the replicas that could not be compared.
func (c *restartCheck) findAhead() error {
	had, err := c.withoutDataless(c.primaryHad())
	if err != nil {
		return err
	}
	c.forgotten, err = state.ErrantGTIDs(had.String(), 0, *c.primary)
	if err != nil {
		return err
	}

	accepted := c.consensus.Accepted
	for _, name := range c.dataNodes {
		status := c.replicas[name]
		if name == c.record.Node {
			continue
		}
		if status == nil || !status.Observation.Reachable {
			c.unreachable = append(c.unreachable, name)
			continue
		}
		reported := status.Report.ReportedState()
		if reported.Has(state.HistoryLost) || reported.Has(state.DiscardedHistory) || status.Candidacy.Diverged {
			continue // the primary was serving without these transactions before its restart
		}
		condition := accepted.ConditionOf(name, status.History, status.Observation.StartedAt)
		if condition == state.DiscardedHistory || accepted.StillRuns(c.primary) || c.consensus.Restore.Replaces(name) {
			continue // an operator has discarded them
		}

		lost, err := c.lostButReceived(status)
		if err != nil {
			return err
		}
		if lost != "" {
			c.ahead = append(c.ahead, name)
			c.lostGTIDs = joinGTIDs(c.lostGTIDs, lost)
		}
	}

	c.lostGTIDs, err = gtidset.Union(c.lostGTIDs) // merges the intervals
	return err
}

// lostButReceived returns the transactions that the primary has lost and a replica has received.
func (c *restartCheck) lostButReceived(replica *model.FailoverStatus) (string, error) {
	received, err := replica.Observation.ExecutedAndReceived()
	if err != nil {
		return "", err
	}
	extra, err := state.ErrantGTIDs(cmp.Or(replica.Candidacy.Skipped.Applied, received), 0, *c.primary)
	if err != nil {
		return "", err
	}

	// A GTID in extra counts as lost only if the primary wrote it, or is known to have had it (c.forgotten). Any other
	// GTID is errant, or was discarded by a failover.
	written := state.WrittenSince(extra, c.record.ServerUUID, c.startPosition())
	// After a reset of the binary logs, new transactions have sequence numbers below startPosition.
	writtenAfterReset := state.WrittenSince(extra, c.record.ServerUUID, c.primaryHad())
	return gtidset.Union(written, writtenAfterReset, state.CommonGTIDs(extra, c.forgotten))
}

// withoutDataless parses a GTID set, and removes the replicas' errant GTIDs that change no data. On MariaDB, removing a
// GTID also removes all earlier GTIDs of the same server. Those may be real transactions, which a replica wrote while
// it was the primary. So the function adds them back. Each replica reports the last of them in Dataless.Shared.
func (c *restartCheck) withoutDataless(set string) (gtidset.Set, error) {
	rest, err := c.withoutEmptyTransactions(set)
	if err != nil {
		return gtidset.Set{}, err
	}

	for _, status := range c.replicas {
		shared, err := gtidset.Parse(state.CommonGTIDs(set, status.Dataless.Shared))
		if err != nil {
			return gtidset.Set{}, err
		}
		rest = rest.Union(shared)
	}
	return rest, nil
}

// findSuccessor chooses the best replica to replace the restarted primary, and stores it in c.successor. The replica
// must have, or be able to fetch, all of the primary's transactions, including those that the primary has lost.
// c.successor stays nil if there is no such replica. c.successorCaughtUp is set if the replica has already applied them
// all.
func (c *restartCheck) findSuccessor() error {
	needed, err := c.withoutDataless(joinGTIDs(c.lostGTIDs, c.primary.Executed))
	if err != nil {
		return err
	}

	hasAll := func(replica *promotion.Candidate) bool { return replica.Missing(needed, replica.Expected).IsEmpty() }
	eligible := c.ranking.Filter(func(replica *promotion.Candidate) bool {
		switch {
		case !replica.Eligible(), c.request.To != "" && replica.Name != c.request.To:
			return false
		case c.lostGTIDs != "":
			return hasAll(replica)
		case c.intact() && c.request.By == "" && c.recentTrouble(replica.Name) != "":
			return false
		}
		// The primary has lost no GTIDs, so a replica can fetch what it lacks from the primary. That replica must not
		// have lost rows in a crash of its own.
		return !replica.Unverified() && replica.Observation.Source() != nil
	})
	if len(eligible) == 0 {
		return nil
	}

	next := eligible.First(hasAll)
	if next == nil {
		next = eligible[0]
	}
	c.successor = next
	c.successorCaughtUp = next.Missing(needed.Union(next.Expected), next.Executed).IsEmpty()
	return nil
}

// intact reports whether the restarted primary appears to have lost nothing that a replica could supply. It is false if
// a replica has transactions that the primary has lost, or if a crash may have cost the primary rows. It is also false
// if the primary has lost transactions, and an unreachable replica may have them.
func (c *restartCheck) intact() bool {
	return c.lostGTIDs == "" && !c.crashed && (c.forgotten == "" || len(c.unreachable) == 0)
}

// replicasAreStarting reports whether at least one replica's sidecar answers, while no replica's mysqld does. The
// replicas' mysqld processes are then probably still starting.
func (c *restartCheck) replicasAreStarting() bool {
	return len(c.replicas) > 0 && len(c.unreachable) == len(c.dataNodes)-1
}

// mayPromoteAutomatically reports whether resilver may promote a replica without an operator: automatic failover is
// enabled, and resilver is not paused on the primary.
func (c *restartCheck) mayPromoteAutomatically() bool {
	_, paused := c.pauseFor(c.record.Node)
	return c.autoEnabled && !paused
}

// decide chooses what happens to a restarted, read-only primary. handOver means that the replica c.successor is
// promoted in its place. A blocker says why the primary stays read-only for now. If neither is returned, the primary is
// made writable. waited is the time since this restart was first checked.
func (c *restartCheck) decide(waited time.Duration) (handOver bool, blocker state.Condition) {
	mayWait := waited < restartWait
	waitFor := func(what string) state.Condition { return state.Condition{ID: state.CrashCheck, Object: what} }

	switch {
	case c.consensus.Accepted.StillRuns(c.primary):
		return false, state.Condition{}
	case c.lostGTIDs != "" && (c.successor == nil || !c.mayPromoteAutomatically()):
		return false, c.behindCondition()
	case c.intact() && c.coldStart && c.replicasAreStarting() && mayWait:
		return false, waitFor("waiting up to " + state.FormatDuration(restartWait) + " for a replica to compare it with")
	case c.intact():
		return c.decideCrashLoop(waited)
	case 2*len(c.unreachable) >= len(c.dataNodes) && (c.autoEnabled || c.record.Lease.SemiSync != nil || c.forgotten != ""):
		blocker = waitFor("waiting for " + strings.Join(c.unreachable, ", ") + ", because it cannot be compared with a quorum")
		blocker.CustomHint = "start mysqld on those nodes; or run `resilver open` on " + c.record.Node + " and lose what only they have"
		return false, blocker
	case len(c.unreachable) > 0 && mayWait:
		return false, waitFor("waiting up to " + state.FormatDuration(restartWait) + " for " + strings.Join(c.unreachable, ", ") + ", which may have more")
	case c.successor == nil || !c.mayPromoteAutomatically():
		return false, state.Condition{}
	case c.successorCaughtUp:
		return true, state.Condition{}
	case c.lostGTIDs != "" || mayWait:
		return false, waitFor(c.successor.Name + " is promoted once it has caught up")
	}
	return false, state.Condition{}
}

// decideCrashLoop decides what happens to a restarted primary that has all its data. If it keeps crashing and a replica
// may be promoted automatically, handOver is true once that replica has caught up. Until then, for at most
// crashLoopWait, blocker keeps the primary read-only. If neither is returned, the primary is made writable.
func (c *restartCheck) decideCrashLoop(waited time.Duration) (handOver bool, blocker state.Condition) {
	switch {
	case !c.crashLoop || c.successor == nil || !c.mayPromoteAutomatically():
	case c.successorCaughtUp:
		return true, state.Condition{}
	case waited < crashLoopWait:
		blocker = state.Condition{ID: state.CrashCheck, Object: "it keeps crashing, so " + c.successor.Name + " is promoted once it has caught up"}
	}
	return false, blocker
}

// behindCondition describes a primary that has lost transactions, and the operator's options.
func (c *restartCheck) behindCondition() state.Condition {
	name := c.record.Node
	discard := "to discard them instead, run `resilver accept " + quote.Shell(name) + "`"
	condition := state.Condition{
		ID:     state.PrimaryBehind,
		Object: strings.Join(c.ahead, ", "),
		Quoted: "up to " + state.LastGTIDs(c.lostGTIDs),
	}
	if c.successor != nil {
		condition.CustomHint = "run `resilver switch " + quote.Shell(c.successor.Name) + "` to keep them; " + discard
		return condition
	}

	for _, replica := range c.ranking {
		if !replica.Eligible() && slices.Contains(c.ahead, replica.Name) {
			condition.Quoted += "; " + replica.Name + " cannot be promoted: " + replica.FirstRefusal().Reason
		}
	}

	condition.CustomHint = "to keep them, make that replica eligible or promote it manually (docs/failover.md); " + discard
	canServe := func(replica *promotion.Candidate) bool {
		return slices.Contains(c.ahead, replica.Name) && replica.CannotServeReason == ""
	}
	if c.mayPromoteAutomatically() && c.candidate != "" && c.ranking.First(canServe) != nil {
		condition.CustomHint = "to keep them, stop mysqld on " + name + ": in the failover that follows, " + c.candidate + " fetches them and is promoted; " + discard
	}

	for _, replica := range c.ranking {
		if replica.Skipped.Applied != "" && slices.Contains(c.ahead, replica.Name) { // nobody can fetch from it
			condition.CustomHint = "to keep them, " + replica.NotApplying.Fix + "; " + discard
		}
	}
	return condition
}

// checkRestart returns nil if the recorded primary may be made writable, and a keepReadOnlyError if not. If a replica
// should take over, it also records that replica as the primary.
func (r *Reconciler) checkRestart(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	if record == nil || obs.Writable() {
		return nil
	}

	check, err := r.compareRestart(ctx, record, obs, model.SwitchoverRequest{})
	if err != nil {
		return err
	}
	if !r.restartTimer.run.Same(obs.Run()) {
		r.restartTimer = restartTimer{run: obs.Run(), since: time.Now()}
	}

	handOver, blocker := check.decide(time.Since(r.restartTimer.since))
	switch {
	case handOver:
		if _, err := r.handOverRestarted(ctx, record, check); err != nil {
			return err
		}
		return keepReadOnlyError{state.Condition{ID: state.CrashCheck, Object: check.successor.Name + " is being promoted"}}
	case blocker.ID != "":
		return keepReadOnlyError{blocker}
	}
	return r.revokeHandOver(ctx, record)
}

// restartTimer measures how long a restarted primary has been kept read-only.
type restartTimer struct {
	run   state.Run
	since time.Time // its first check
}

// revokeHandOver cancels this node's earlier proposal of a new primary, if the outcome of that proposal is unknown. The
// proposal could otherwise take effect after this server has become writable. The function writes the unchanged primary
// record to Raft again. That advances the record's epoch (version), so Raft rejects the old proposal. It then returns a
// keepReadOnlyError, so that the next check starts from the new record. It returns nil if there is no such proposal.
func (r *Reconciler) revokeHandOver(ctx context.Context, record *state.PrimaryRecord) error {
	if r.saved.HandoverEpoch != record.Epoch {
		return nil
	}
	if err := r.propose(ctx, record, *record); err != nil {
		return err
	}
	return keepReadOnlyError{state.Condition{ID: state.CrashCheck, Object: "resilver is about to make it writable"}}
}

// handOverRestarted records the replica check.successor as the primary in place of this restarted one, and returns the
// description of that failover. No lease has to expire for that: as in a switchover, the old primary is read-only and
// proposes the next one itself.
func (r *Reconciler) handOverRestarted(
	ctx context.Context, record *state.PrimaryRecord, check *restartCheck,
) (*state.Failover, error) {
	settings, err := r.opts.Server.InheritedSettings(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.opts.ServiceManager.HoldForRole(); err != nil {
		return nil, err
	}

	r.opts.VirtualIP.Release()

	next := check.successor
	change := check.roleChange(state.StageLeaseExpiring)
	change.Stage = state.StagePromoting
	change.To = next.Name
	change.Position = next.Observation.Executed
	change.Failover = &state.Failover{
		Cause:       state.PrimaryBehind,
		LastAliveAt: r.downtimeStart(check),
		Lossless:    check.successorHasAll(),
		Exceptions:  r.exceptionsToRecord(record.Exceptions()),
	}
	change.Failover.UnmanagedWarning = check.unmanagedWarning(next.Name)
	change.Failover.SchemaWarning = next.SchemaDifference.Reason
	if check.intact() && check.crashLoop {
		change.Failover.Cause = state.CrashLoop
	}
	if record.Lease == nil {
		change.Events = settings.Events
	}
	if record.ChangeInProgress() && len(change.Events) == 0 {
		// An aborted switchover has already disabled the scheduled events, so only record.RoleChange lists them.
		change.Events = record.RoleChange.Events
	}

	saved := r.saved
	saved.HandoverEpoch = record.Epoch
	r.save(saved)
	err = r.proposePrimary(ctx, record, next.Name, next.Observation.ServerUUID, change, check.semiSyncAfterFailover(next))
	if err != nil {
		return nil, fmt.Errorf("record %s as the primary: %w", next.Name, err)
	}

	r.opts.Logger.Warn("promoting a replica in place of this restarted primary", "cause", change.Failover.Cause,
		"to", next.Name, "lacks", check.lostGTIDs, "lossless", change.Failover.Lossless)

	if record.Lease == nil && check.primary.Flavor == "mariadb" {
		// disableOldEvents would later disable the scheduled events that the primary lease lists. There is no lease, so
		// disable them now.
		if err := r.opts.Server.SetEventsEnabled(ctx, change.Events, false); err != nil {
			r.opts.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}
	return change.Failover, nil
}

// successorHasAll reports whether the replica that replaces the restarted primary has every acknowledged write. That is
// true if the primary has lost nothing in the crash. Otherwise three things must hold. Semi-sync protected every commit
// when the primary was last writable. The successor is not suspected of having lost rows in a crash of its own. All
// replicas are reachable, and none has restarted since the primary was last writable, because a restart may discard a
// relay log.
func (c *restartCheck) successorHasAll() bool {
	if c.intact() && c.forgotten == "" {
		return true
	}
	if len(c.unreachable) > 0 || c.successor.Unverified() || !c.hadLosslessSemiSync {
		return false
	}
	earlier := c.view.RunsBefore(c.writableAt)
	return !slices.ContainsFunc(c.ranking, func(replica *promotion.Candidate) bool {
		if replica.Observation.RunID == "" {
			return c.uptimeOf(replica) < time.Since(c.writableAt)+time.Second
		}
		return !earlier.Has(replica.Name, replica.Observation.RunID)
	})
}

// switchRestarted implements `resilver switch` for a read-only primary that has lost transactions or is being checked
// after a crash. handled is false for any other primary.
func (r *Reconciler) switchRestarted(
	ctx context.Context, record *state.PrimaryRecord, req model.SwitchoverRequest,
) (result model.SwitchoverResult, handled bool, err error) {
	obs := r.opts.Server.Observe(ctx)
	if !obs.Reachable || obs.Writable() || obs.ServerUUID != record.ServerUUID || !r.mayHaveLostCommits(record, &obs) {
		return result, false, nil
	}

	waitingFor := r.waitingFor.Load()
	checking := waitingFor != nil && waitingFor.ID == state.CrashCheck

	var check *restartCheck
	err = retry.Until(ctx, catchUpTimeout, roundInterval, func() (done bool, err error) {
		check, err = r.compareRestart(ctx, record, &obs, req)
		if err != nil {
			return true, err
		}
		needsHandOver := check.lostGTIDs != "" || checking
		return req.DryRun || !needsHandOver || check.successor == nil || check.successorCaughtUp, nil
	})
	if err != nil {
		return result, true, err
	}
	if check.lostGTIDs == "" && !checking {
		return result, false, nil
	}

	result = model.SwitchoverResult{From: record.Node, To: req.To, Guards: []model.Guard{check.guard()}}
	if check.successor == nil {
		return result, true, nil
	}

	result.To = check.successor.Name
	result.Steps = []string{"record " + result.To + " as the primary, repoint the other nodes to it, and make it writable"}
	if req.DryRun || !check.successorCaughtUp {
		return result, true, nil
	}

	if result.Failover, err = r.handOverRestarted(ctx, record, check); err != nil {
		return result, true, err
	}

	r.waitingFor.Store(nil)
	if _, err := r.peer(result.To).Reconcile(ctx); err != nil {
		return result, true, fmt.Errorf("%s is recorded as the primary but is not writable yet, see `resilver status`: %w", result.To, err)
	}

	result.Failover = new(*result.Failover)
	result.Failover.WritableAt = state.StampOf(time.Now())
	result.WriteDowntimeSeconds = new(result.Failover.WriteDowntime().Seconds())
	return result, true, nil
}

// mayHaveLostCommits reports whether this read-only primary must be compared with its replicas before it takes writes.
// During a role change, that holds only for the old primary after an abort, and for a new primary that has restarted
// since it may have been writable: it takes writes before the change is recorded as done.
func (r *Reconciler) mayHaveLostCommits(record *state.PrimaryRecord, obs *state.Observation) bool {
	if !record.ChangeInProgress() || record.RoleChange.AbortReason != "" {
		return true
	}
	restarted := !record.EarlierRuns.Has(r.opts.Node, obs.RunID)
	return record.Stage() == state.StagePromoting && r.saved.Promoting && restarted
}

// guard returns the result of the safety check for `resilver switch` on a restarted primary. It passes if a replica can
// replace the primary without a loss and, except in a dry run, has caught up.
func (c *restartCheck) guard() model.Guard {
	g := model.Guard{ID: "candidate", Want: "a replica that has every transaction", Verdict: model.Fail}
	switch {
	case c.successor == nil:
		g.Reason = cmp.Or(c.request.To, "no replica") + " cannot replace the restarted primary without a loss"
		g.Hint = "`resilver status` names the replica that has the most, or what keeps it from being promoted"
	case !c.successorCaughtUp && !c.request.DryRun:
		g.Reason = c.successor.Name + " has not applied all transactions yet"
		g.Hint = "try again"
	default:
		g.Value = c.successor.Name
		g.Verdict = model.Pass
	}
	return g
}

// refuseIfBehind returns an error if `resilver open` must not make this read-only primary writable. That is so if it
// has lost transactions that a replica is known to have. It is also so if this node has proposed a replica as the new
// primary, and that proposal may still take effect. Unlike checkRestart, it does not wait for unreachable nodes.
func (r *Reconciler) refuseIfBehind(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	if record == nil || obs.Writable() || !r.mayHaveLostCommits(record, obs) {
		return nil
	}

	check, err := r.compareRestart(ctx, record, obs, model.SwitchoverRequest{})
	if err != nil {
		return err
	}
	if check.lostGTIDs != "" {
		c := check.behindCondition()
		return &model.Refusal{Guard: "primary", Reason: c.Detail() + ": " + c.Hint()}
	}
	if r.saved.HandoverEpoch == record.Epoch && r.confirmRecord(ctx) == nil {
		return errors.New("a replica may have been promoted a moment ago: see `resilver status`, and try again")
	}
	return nil
}
