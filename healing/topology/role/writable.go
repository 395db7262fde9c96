package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file opens the server that the record names.

const (
	// finalApplyTimeout is how long the next primary may take for what is left once writes rest.
	finalApplyTimeout = 5 * time.Second
	// replicaConnectTimeout is how long it waits for replicas that acknowledge. Then its commits do.
	replicaConnectTimeout = 5 * time.Second
	serverPollInterval    = 10 * time.Millisecond
)

// promote opens the server that a switch has named, and ends the switch.
func (k *Reconciler) promote(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation, prompted bool) (opened time.Time, err error) {
	s := *r.RoleChange
	if obs.ServerUUID != r.Server {
		return opened, fmt.Errorf("mysqld was replaced during the switchover: make the old primary writable, then run `resilver accept --role-only %s`", quote.Shell(s.From))
	}
	if !obs.Writable() && !prompted {
		if err := k.checkSplitBrain(ctx); err != nil {
			return opened, err
		}
	}
	if s.AbortReason != "" { // it stays the primary, and may have crashed meanwhile
		if err := k.checkRestart(ctx, r, obs); err != nil {
			return opened, err
		}
	}
	if opened, err = k.activatePrimary(ctx, r, obs); err == nil {
		err = k.opts.Server.SetEventsEnabled(ctx, s.Events, true)
	}
	if err != nil {
		return opened, err
	}
	k.startScheduler(ctx, r)
	k.startAsConfigured()
	s.Stage, s.Position, s.Events = state.StageDone, "", nil
	if s.Failover != nil {
		s.Failover = new(*s.Failover)
		s.Failover.WritableAt = state.StampOf(cmp.Or(opened, time.Now()))
		s.Failover.PromotedAt = r.RoleChange.Position
	}
	if err = k.proposeStage(ctx, r, r.Node, r.Server, s); err == nil {
		k.logPromotion(s)
		n := k.saved
		n.WasWritable, n.ManualReadOnly, n.HadSource, n.Async, n.Promoting, n.ReceiverStopped = true, false, false, s.SemiSync == nil, false, false
		k.save(n)
	}
	k.opts.TriggerProbe()
	return opened, err
}

// logPromotion puts the role change into the new primary's log: another node may have coordinated it.
func (k *Reconciler) logPromotion(s state.RoleChange) {
	if s.AbortReason != "" {
		return
	}
	if s.Failover == nil {
		k.opts.Logger.Info("promoted to primary by a switchover", "from", s.From, "by", s.By)
		return
	}
	k.opts.Logger.Warn("promoted to primary by a failover", "from", s.From, "write_downtime", s.Failover.WriteDowntime(),
		"data_loss", s.Failover.DataLoss(), "detail", s.Failover.DataLossMessage(s.From))
}

// startScheduler lets the primary's events run on, although this server's option file may turn the
// scheduler off, as is usual on replicas. A failure does not keep clients from writing.
func (k *Reconciler) startScheduler(ctx context.Context, r *state.PrimaryRecord) {
	if lease := r.CurrentLease(); lease == nil || !lease.Scheduler {
		return
	}
	if err := k.opts.Server.StartScheduler(ctx); err != nil {
		k.opts.Logger.Error("scheduled events do not run: cannot start the event scheduler", "error", err)
		k.schedulerFailure.Store(&state.Condition{ID: state.EventsStopped, Node: k.opts.Node, Quoted: state.OneLine(err.Error())})
	}
}

// markPromoting notes that the server is about to be opened in a switch.
func (k *Reconciler) markPromoting() {
	n := k.saved
	n.Promoting = true
	k.save(n)
}

// undoPromotion closes it again. The loop would take it for one that is being promoted.
func (k *Reconciler) undoPromotion(ctx context.Context) error {
	closed, err := k.opts.Server.Demote(ctx)
	if err != nil {
		return fmt.Errorf("set mysqld read-only, because an operator chose another primary: %w", err)
	}
	closed.Release(ctx)
	k.save(PersistentState{})
	k.opts.TriggerProbe()
	return nil
}

// activatePrimary is all of taskPromote that load balancers wait for; it says since when writers do not.
func (k *Reconciler) activatePrimary(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (opened time.Time, err error) {
	defer k.markBusy()()
	if !obs.Writable() {
		k.markPromoting()
		if err := k.prepareForWrites(ctx, r.RoleChange, obs); err != nil {
			return opened, err
		}
		if err := k.setServerWritable(ctx, r.RoleChange.SemiSync); err != nil {
			return opened, err
		}
		opened = time.Now()
	}
	k.opts.Failpoint("switch-opened")
	if len(obs.Sources) > 0 {
		err = k.opts.Server.ResetSource(ctx)
	}
	return opened, err
}

// setServerWritable is the one way to that. The record is looked at last of all, as what came before may have
// taken a while: who learns of a failover and then asks this node hears that it may be open, or it is not opened.
func (k *Reconciler) setServerWritable(ctx context.Context, semiSync map[string]string) error {
	n := k.saved
	n.SemiSyncConfiguredFor = state.Stamp{} // it is given that side anew where it becomes a replica
	k.save(n)
	return k.opts.LeaseHolder.SetWritable(ctx, func(leased func() error) error {
		return k.opts.Server.SetWritable(ctx, semiSync, func() error {
			if r := k.record(); r != nil && (r.Node != k.opts.Node || r.Stage() == state.StageLeaseExpiring) {
				return model.ErrStateChanged
			}
			return leased()
		})
	})
}

// prepareForWrites has the server stand where the old primary stood, with replicas that acknowledge.
func (k *Reconciler) prepareForWrites(ctx context.Context, s *state.RoleChange, obs *state.Observation) error {
	// It had all that, unless its machine has crashed since.
	if err := k.opts.Server.WaitForPosition(ctx, s.Position, finalApplyTimeout); err != nil {
		return fmt.Errorf("wait for the transactions of %s: %w; if they never arrive, promote %[1]s manually and run `resilver accept --role-only %[3]s`", s.From, err, quote.Shell(s.From))
	}
	if len(obs.Sources) > 0 {
		k.markReceiverStopped(obs.Sources[0].Applier.Running == state.ThreadRunning) // another may yet become the primary
		if err := k.opts.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	k.opts.Failpoint("switch-stopped")
	if s.SemiSync != nil {
		_ = retry.Until(ctx, replicaConnectTimeout, serverPollInterval, func() (bool, error) {
			now := k.opts.Server.Observe(ctx)
			return !now.Reachable || now.SemiSync.Clients >= s.RequiredAcks(), nil
		})
	}
	return nil
}

// restoreWritable opens a primary that was started closed; r is nil before the group has a record.
func (k *Reconciler) restoreWritable(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	defer k.markBusy()()
	if len(obs.Sources) > 0 { // it was left, and has started with the server
		if err := k.opts.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	n := k.saved
	if !obs.Writable() && !obs.MadeReadOnly {
		n.WritableRestoredFor = state.StampOf(obs.StartedAt)
		k.save(n)
	}
	if err := k.setServerWritable(ctx, k.semiSyncOf(r)); err != nil {
		return err
	}
	k.startScheduler(ctx, r)
	k.opts.OnConfirmed(obs.StartedAt)
	k.opts.Logger.Info("made the primary writable")
	return nil
}

// semiSyncOf returns the semi-sync settings that the recorded primary had before it was fenced or
// restarted, either of which may have turned them off; nil if it had none.
func (k *Reconciler) semiSyncOf(r *state.PrimaryRecord) map[string]string {
	if lease := cmp.Or(r.CurrentLease(), k.saved.ReleasedLease); lease != nil {
		return lease.SemiSync
	}
	if r.Stage() != "" && !k.saved.Async {
		return r.RoleChange.SemiSync
	}
	return nil
}

// errSplitBrain is that of every splitBrainError.
var errSplitBrain = errors.New("another server may have been promoted")

// splitBrainError names a node whose server somebody has opened.
type splitBrainError string

func (e splitBrainError) Error() string {
	c := state.Condition{ID: state.KeptReadOnly, Node: string(e)}
	return c.Message() + ": " + c.Hint()
}

func (splitBrainError) Unwrap() error { return errSplitBrain }

// quickQueryTimeout is how long writers wait for a node that may be gone.
const quickQueryTimeout = time.Second

// checkSplitBrain asks the others whether a person or a tool has promoted one, of which the group does not
// know yet. One that was the primary before, and has just stayed open, is closed once this one serves.
func (k *Reconciler) checkSplitBrain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quickQueryTimeout)
	defer cancel()
	v, group := k.opts.View(), k.opts.Consensus.State()
	others := v.NamesWhere(func(name string, n state.NodeView) bool {
		replaced := group.Primary.LastFailover() != nil && name == group.Primary.RoleChange.From && n.Epoch <= group.Primary.RoleChange.StartEpoch
		return name != k.opts.Node && n.Alive && !replaced
	})
	said := askAll(others, func(name string) (model.PeerState, error) { return k.opts.Peers.State(ctx, name) })
	for _, name := range others {
		obs, report := said[name].value.Observation, said[name].value.Report
		free := len(obs.Sources) == 0 || obs.Source() != nil && obs.Source().BothStopped()
		rival := free && (obs.MadeWritable && (report.Promoted || !slices.Contains(group.FormerPrimaries, obs.ServerUUID)) || obs.Writable() && group.Primary == nil)
		if heard := v.Nodes[name]; rival || !obs.Reachable && heard.Writable && heard.Promoted {
			return splitBrainError(name)
		}
	}
	return nil
}

// SetWritable opens this node's server as the primary on an operator's word, which may stand in for that
// of a majority.
func (k *Reconciler) SetWritable(ctx context.Context, noMajority bool) error {
	return k.withActionLock(ctx, func(ctx context.Context) error {
		defer func() { k.lastActionAt = time.Now() }()
		unconfirmed := k.confirmRecord(ctx)
		r, obs := k.record(), k.opts.Server.Observe(ctx)
		no := func(format string, args ...any) error {
			return &model.Refusal{Guard: "primary", Reason: fmt.Sprintf(format, args...)}
		}
		switch {
		case r != nil && r.Node != k.opts.Node && unconfirmed != nil:
			return no("the primary was %s when quorum was lost; if most nodes are lost for good, promote this node manually (docs/failover.md), "+
				"and remove them with `resilver node remove NODE... --majority-lost`", r.Node)
		case r != nil && r.Node != k.opts.Node:
			return no("the primary is %s; to promote this node, run `resilver switch %s`", r.Node, quote.Shell(k.opts.Node))
		case !obs.Reachable:
			return no("mysqld is not responding: start it")
		case len(obs.Sources) > 0 && !k.saved.HadSource && !r.ChangeInProgress():
			return no("this server has a source; if it should be the primary, first run `STOP REPLICA; RESET REPLICA ALL` on it")
		case unconfirmed != nil && !noMajority:
			return no("there is no quorum to confirm the primary: start the unreachable sidecars; if you are sure that no other node was promoted, run `resilver open --no-majority`")
		case r.Stage() == state.StageDemoting, r.Stage() == state.StageLeaseExpiring:
			return no("%s, and its result is unknown without quorum: start the unreachable sidecars, or remove lost nodes with `resilver node remove NODE... --majority-lost`", r.RoleChange.Condition().Message())
		}
		if err := k.checkSplitBrain(ctx); err != nil {
			return no("%v", err)
		}
		err := k.refuseIfBehind(ctx, r, &obs)
		if err != nil {
			return err
		}
		if unconfirmed == nil {
			r, err = k.armBeforeWritable(ctx, r, &obs)
		}
		if noMajority && (unconfirmed != nil || err != nil) { // it is armed again once a majority is back
			err = k.opts.LeaseHolder.Disarm()
		}
		if err != nil {
			return err
		}
		if r.Stage() == state.StagePromoting {
			k.opts.OnConfirmed(obs.StartedAt)
			_, err := k.activatePrimary(ctx, r, &obs)
			return err
		}
		return k.restoreWritable(ctx, r, &obs)
	})
}
