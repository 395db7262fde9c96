package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/replication"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// This file makes the recorded primary writable: in a role change, after a restart or fencing, or on operator command.

const (
	// finalApplyTimeout is how long the candidate may take to catch up once writes have stopped.
	finalApplyTimeout = 5 * time.Second
	// replicaConnectTimeout bounds the wait for replicas to connect to a new source. After that a new primary becomes
	// writable anyway, and its commits wait for semi-sync.
	replicaConnectTimeout = 5 * time.Second
	serverPollInterval    = 10 * time.Millisecond
)

// promote makes this node, the recorded primary, writable. It then enables its scheduled events, and records the role
// change as done. After an aborted role change it runs on the old primary. The parameter prompted is true if the
// sidecar that runs the role change has just checked all nodes. The check for split brain is then skipped. writableAt
// is zero unless this call has made the server writable.
func (r *Reconciler) promote(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation, prompted bool,
) (writableAt time.Time, err error) {
	change := *record.RoleChange
	if obs.ServerUUID != record.ServerUUID {
		return writableAt, fmt.Errorf("mysqld was replaced during the switchover: make the old primary writable, then run `resilver accept --role-only %s`", quote.Shell(change.From))
	}
	if !obs.Writable() && r.awaitsFirstReplica(record) {
		return writableAt, keepReadOnlyError{state.Condition{ID: state.AwaitingReplica}}
	}
	if !obs.Writable() && !prompted {
		if err := r.checkSplitBrain(ctx); err != nil {
			return writableAt, err
		}
	}
	if r.mayHaveLostCommits(record, obs) {
		if err := r.checkRestart(ctx, record, obs); err != nil {
			return writableAt, err
		}
	}

	record, writableAt, err = r.activatePrimary(ctx, record, obs)
	if err == nil {
		err = r.opts.Server.SetEventsEnabled(ctx, change.Events, true)
	}
	if err != nil {
		return writableAt, err
	}

	r.startScheduler(ctx, record)
	r.startAsConfigured()

	change.Stage = state.StageDone
	change.Position = ""
	change.Events = nil
	if change.Failover != nil {
		change.Failover = new(*change.Failover)
		change.Failover.SetWritable(cmp.Or(writableAt, time.Now()), r.opts.View(), change.From)
		change.Failover.PromotedGTIDs = record.RoleChange.Position
	}
	semiSync := record.SemiSync
	if semiSync != nil && !writableAt.IsZero() { // setServerWritable has turned replica semi-sync off
		semiSync = semiSync.Clone()
		semiSync.Remove(r.opts.Node)
	}

	if err = r.proposePrimary(ctx, record, record.Node, record.ServerUUID, change, semiSync); err == nil {
		r.logPromotion(change)
		saved := r.saved
		saved.WasWritable = true
		saved.ManualReadOnly = false
		saved.HadSource = false
		saved.Async = change.SemiSync == nil
		saved.Promoting = false
		r.save(saved)
	}

	r.opts.TriggerProbe()
	return writableAt, err
}

// logPromotion puts the role change into the new primary's log: another node may have coordinated it.
func (r *Reconciler) logPromotion(change state.RoleChange) {
	if change.AbortReason != "" {
		return
	}
	if change.Restore != nil {
		r.opts.Logger.Warn("promoted to primary by a restore", "backup", change.Restore.Backup, "from", change.From, "by", change.By)
		return
	}
	if change.Failover == nil {
		r.opts.Logger.Info("promoted to primary by a switchover", "from", change.From, "by", change.By)
		return
	}
	r.opts.Logger.Warn("promoted to primary by a failover",
		"from", change.From, "write_downtime", change.Failover.WriteDowntime(),
		"data_loss", change.Failover.DataLoss(), "detail", change.Failover.DataLossMessage(change.From))
}

// startScheduler starts the event scheduler if the lease says that the primary runs it. This server's option file may
// turn it off, as is usual on replicas. A failure is reported, but does not keep clients from writing.
func (r *Reconciler) startScheduler(ctx context.Context, record *state.PrimaryRecord) {
	if lease := record.CurrentLease(); lease == nil || !lease.Scheduler {
		return
	}
	if err := r.opts.Server.StartScheduler(ctx); err != nil {
		r.opts.Logger.Error("scheduled events do not run: cannot start the event scheduler", "error", err)
		r.schedulerFailure.Store(&state.Condition{
			ID:     state.EventsStopped,
			Node:   r.opts.Node,
			Quoted: state.WholeLine(err.Error()),
		})
	}
}

// markPromoting persists that a role change is about to make the server writable.
func (r *Reconciler) markPromoting() {
	saved := r.saved
	saved.Promoting, saved.MayRunEvents = true, true
	r.save(saved)
}

// undoPromotion sets this server read-only again if an operator has chosen another primary while resilver was promoting
// it. If it stayed writable, the watchdog loop would assume that an operator or another tool is promoting it.
func (r *Reconciler) undoPromotion(ctx context.Context) error {
	demoted, err := r.opts.Server.Demote(ctx)
	if err != nil {
		return fmt.Errorf("set mysqld read-only, because an operator chose another primary: %w", err)
	}
	r.disconnectClients(ctx, demoted)
	demoted.Release(ctx)

	saved := PersistentState{MayRunEvents: true} // the promotion may have enabled them
	if obs := r.opts.Server.Observe(ctx); canAlterEvents(&obs) {
		settings, err := r.opts.Server.PrimarySettings(ctx)
		if err := errors.Join(err, r.opts.Server.SetEventsEnabled(ctx, settings.Events, false)); err != nil {
			r.opts.Logger.Warn("the events of this former primary are still enabled", "error", err)
		} else {
			saved.MayRunEvents = false
		}
	}
	r.save(saved)
	r.opts.TriggerProbe()
	return nil
}

// activatePrimary removes the server's source and makes it writable. This is the part of a promotion that load
// balancers wait for. It returns the record to continue with. writableAt is zero if the server was already writable.
func (r *Reconciler) activatePrimary(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation,
) (_ *state.PrimaryRecord, writableAt time.Time, err error) {
	defer r.markBusy()()

	if !obs.Writable() {
		if err := r.prepareForWrites(ctx, record.RoleChange, obs); err != nil {
			return record, writableAt, err
		}
		record = r.awaitSemiSyncReplicas(ctx, record)
		r.markPromoting()
	}
	// Before the first write: a server that crashes with its source would come back as a replica, which skips the
	// transactions that it has written and lost.
	if len(obs.Sources) > 0 {
		if err := r.needForRoleChange(ctx, (*replication.Hold).RemoveSource); err != nil {
			return record, writableAt, err
		}
	}
	if !obs.Writable() {
		if err := r.setServerWritable(ctx, record.RoleChange.SemiSync); err != nil {
			return record, writableAt, err
		}
		writableAt = time.Now()
	}
	r.opts.Failpoint("switch-opened")
	return record, writableAt, nil
}

// setServerWritable makes the local server writable; nothing else in this package does. semiSync holds the operator's
// semi-sync settings to apply, and is ignored if resilver manages semi-sync. It checks the primary record and the
// primary lease at the last moment, because a failover may have begun during the earlier steps. So one of two things
// happens. Either the sidecar that runs the failover is told that this server may be writable, or this check sees the
// failover and the server stays read-only.
func (r *Reconciler) setServerWritable(ctx context.Context, semiSync map[string]string) error {
	if record := r.record(); record.ManagedSemiSync() != nil {
		var err error
		if semiSync, err = r.configureSemiSyncSource(ctx, record); err != nil {
			return err
		}
	}

	return r.opts.LeaseHolder.SetWritable(ctx, func(checkLease func() error) error {
		return r.opts.Server.SetWritable(ctx, semiSync, func() error {
			record := r.record()
			if record != nil && (record.Node != r.opts.Node || record.Stage() == state.StageLeaseExpiring || record.Restoring() != nil) {
				return model.ErrStateChanged
			}
			return checkLease()
		})
	})
}

// prepareForWrites waits until the server has applied the GTID position that the role change has recorded, and then
// stops replication.
func (r *Reconciler) prepareForWrites(ctx context.Context, change *state.RoleChange, obs *state.Observation) error {
	if r.saved.Promoting && len(obs.Sources) == 0 {
		// An earlier attempt has reached the position and removed the source, so nothing more can arrive. If mysqld has
		// crashed since, checkRestart has compared it with its replicas.
		return nil
	}

	// The candidate has already reached this position, unless its host has crashed since.
	if err := r.opts.Server.WaitForPosition(ctx, change.Position, finalApplyTimeout); err != nil {
		return fmt.Errorf("wait for the transactions of %s: %w; if they never arrive, promote %[1]s manually and run `resilver accept --role-only %[3]s`", change.From, err, quote.Shell(change.From))
	}
	if len(obs.Sources) > 0 {
		if err := r.needForRoleChange(ctx, (*replication.Hold).StopForPromotion); err != nil {
			return err
		}
	}

	r.opts.Failpoint("switch-stopped")
	return nil
}

// restoreWritableIfSafe makes a restarted or fenced primary writable again. It returns an error instead if another
// server was promoted, or if this one has or may have lost data; see checkRestart.
func (r *Reconciler) restoreWritableIfSafe(
	ctx context.Context, record *state.PrimaryRecord, obs *state.Observation,
) error {
	if err := r.checkSplitBrain(ctx); err != nil {
		return err
	}
	if err := r.checkRestart(ctx, record, obs); err != nil {
		return err
	}
	return r.restoreWritable(ctx, record, obs)
}

// restoreWritable makes a restarted or fenced primary writable. record is nil if the cluster has none yet.
func (r *Reconciler) restoreWritable(ctx context.Context, record *state.PrimaryRecord, obs *state.Observation) error {
	defer r.markBusy()()
	if len(obs.Sources) > 0 {
		// A leftover source is configured, and replication has started with the server.
		if err := r.needForRoleChange(ctx, (*replication.Hold).Stop); err != nil {
			return err
		}
	}

	saved := r.saved
	if !obs.Writable() && !obs.MadeReadOnly {
		saved.WritableRestoredRun, saved.WritableRestoredFor = obs.RunID, state.StampOf(obs.StartedAt)
		r.save(saved)
	}
	if err := r.setServerWritable(ctx, r.semiSyncOf(record)); err != nil {
		return err
	}

	r.startScheduler(ctx, record)
	r.opts.OnConfirmed(obs.Run())
	r.opts.Logger.Info("made the primary writable")
	return nil
}

// semiSyncOf returns the semi-sync settings to restore on the recorded primary, or nil if it did not use semi-sync.
// They come from the primary record, or from a primary lease that this node has given up (r.saved.ReleasedLease). The
// server is not asked, because fencing or a restart may have turned semi-sync off there.
func (r *Reconciler) semiSyncOf(record *state.PrimaryRecord) map[string]string {
	if managed := record.ManagedSemiSync(); managed != nil {
		return state.ManagedSourceSettings(managed.WaitFor)
	}
	if lease := cmp.Or(record.CurrentLease(), r.saved.ReleasedLease); lease != nil {
		return lease.SemiSync
	}
	// saved.Async describes this node's last time as the primary, which a promotion in progress is not.
	promoting := record.Stage() == state.StagePromoting && record.RoleChange.AbortReason == ""
	if promoting || record.Stage() != "" && !r.saved.Async {
		return record.RoleChange.SemiSync
	}
	return nil
}

// errSplitBrain is wrapped by every splitBrainError.
var errSplitBrain = errors.New("another server may have been promoted")

// splitBrainError is the name of a node that was promoted externally.
type splitBrainError string

func (e splitBrainError) Error() string {
	c := state.Condition{ID: state.KeptReadOnly, Node: string(e)}
	return c.Message() + ": " + c.Hint()
}

func (splitBrainError) Unwrap() error { return errSplitBrain }

// quickQueryTimeout bounds requests that clients may be waiting on, such as one to a node that may be down.
const quickQueryTimeout = time.Second

// checkSplitBrain returns a splitBrainError if an operator or another tool has promoted another node. It asks the other
// nodes, because the primary record would not show that yet. For a node that does not answer, it relies on gossip.
func (r *Reconciler) checkSplitBrain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
	defer cancel()

	view := r.opts.View()
	consensus := r.opts.Consensus.State()
	record := consensus.Primary
	others := view.NamesWhere(func(name string, node state.NodeView) bool {
		// Skip the failed primary as long as its gossip dates from before the failover.
		failedOver := record.LastFailover() != nil && name == record.RoleChange.From
		outdated := failedOver && node.Epoch <= record.RoleChange.StartEpoch
		return name != r.opts.Node && node.Alive && !outdated
	})

	answers := askAll(others, func(name string) (model.PeerState, error) { return r.opts.Peers.State(ctx, name) })
	for _, name := range others {
		peer := answers[name].value
		gossip := view.Nodes[name]
		lastSeenPromoted := !peer.Observation.Reachable && gossip.Writable && gossip.Promoted
		if peerWasPromoted(peer, consensus) || lastSeenPromoted {
			return splitBrainError(name)
		}
	}
	return nil
}

// peerWasPromoted reports whether a server has stopped replicating and was made writable. A former primary that has
// merely stayed writable does not count: it is set read-only once the recorded primary takes writes.
func peerWasPromoted(peer model.PeerState, consensus model.ConsensusState) bool {
	obs := peer.Observation
	detached := len(obs.Sources) == 0 || obs.Source() != nil && obs.Source().BothStopped()
	if !detached {
		return false
	}
	if obs.Writable() && consensus.Primary == nil {
		return true
	}
	formerPrimary := slices.Contains(consensus.FormerPrimaries, obs.ServerUUID)
	return obs.MadeWritable && (peer.Report.Promoted || !formerPrimary)
}

// SetWritable implements `resilver open`, which makes this primary writable on operator command. Normally a quorum must
// confirm that no other node was promoted. With noMajority, the operator guarantees that instead.
func (r *Reconciler) SetWritable(ctx context.Context, noMajority bool) error {
	return r.withActionLock(ctx, func(ctx context.Context) error {
		defer func() { r.lastActionAt = time.Now() }()
		quorumErr := r.confirmRecord(ctx)
		record := r.record()
		obs := r.opts.Server.Observe(ctx)
		view, members := r.opts.View(), r.opts.Consensus.State().Members
		noQuorumHint := view.NoQuorumHint(members)

		refuse := func(format string, args ...any) error {
			return &model.Refusal{Guard: "primary", Reason: fmt.Sprintf(format, args...)}
		}
		switch {
		case record != nil && record.Node != r.opts.Node && quorumErr != nil:
			return refuse("the primary was %s when quorum was lost; %s", record.Node, noQuorumHint)
		case record != nil && record.Lease == nil && view.WasRemoved(record.Node, members):
			return refuse("the primary %s was removed; %s", record.Node, view.ManualPromotionHint())
		case record != nil && record.Node != r.opts.Node:
			return refuse("the primary is %s; to promote this node, run `resilver switch %s`", record.Node, quote.Shell(r.opts.Node))
		case !obs.Reachable:
			reason, hint := obs.ExplainFailure(r.opts.Node, "start it")
			return refuse("%s; %s", reason, hint)
		case len(obs.Sources) > 0 && !r.saved.HadSource && !record.ChangeInProgress():
			return refuse("this server has a source; if it should be the primary, first run `STOP REPLICA; RESET REPLICA ALL` on it")
		case quorumErr != nil && !noMajority:
			return refuse("there is no quorum to confirm the primary: start the unreachable sidecars; if you are sure that no other node was promoted, run `resilver open --no-majority`")
		case record.Restoring() != nil:
			return refuse("%s: to abort that, run `resilver cancel`", record.RoleChange.Condition().Message())
		case record.Stage() == state.StageDemoting, record.Stage() == state.StageLeaseExpiring:
			return refuse("%s, and its result is unknown without quorum: %s", record.RoleChange.Condition().Message(), noQuorumHint)
		}

		if err := r.checkSplitBrain(ctx); err != nil {
			return refuse("%v", err)
		}
		err := r.refuseIfBehind(ctx, record, &obs)
		if err != nil {
			return err
		}

		if quorumErr == nil {
			record, err = r.armBeforeWritable(ctx, record, &obs)
		}
		if noMajority && (quorumErr != nil || err != nil) {
			// Without a quorum the lease would expire, and the server be fenced. It is armed again when quorum returns.
			err = r.opts.LeaseHolder.Disarm()
		}
		if err != nil {
			return err
		}

		if record.Stage() == state.StagePromoting {
			r.opts.OnConfirmed(obs.Run())
			_, _, err := r.activatePrimary(ctx, record, &obs)
			return err
		}
		return r.restoreWritable(ctx, record, &obs)
	})
}
