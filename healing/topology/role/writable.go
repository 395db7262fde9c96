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
	// awaitLimit is how long the next primary may take for what is left once writes rest.
	awaitLimit = 5 * time.Second
	// attachLimit is how long it waits for replicas that acknowledge. Then its commits do.
	attachLimit = 5 * time.Second
	lookPace    = 10 * time.Millisecond
)

// takeOver opens the server that a switch has named, and ends the switch.
func (k *Reconciler) takeOver(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation, prompted bool) (opened time.Time, err error) {
	s := *r.RoleChange
	if obs.ServerUUID != r.Server {
		return opened, fmt.Errorf("mysqld was replaced during the switchover: make the old primary writable, then run `resilver accept --role-only %s`", quote.Shell(s.From))
	}
	if !obs.Writable() && !prompted {
		if err := k.unrivalled(ctx); err != nil {
			return opened, err
		}
	}
	if s.AbortReason != "" { // it stays the primary, and may have crashed meanwhile
		if err := k.checkRestart(ctx, r, obs); err != nil {
			return opened, err
		}
	}
	if opened, err = k.open(ctx, r, obs); err == nil {
		err = k.o.Server.SetEventsEnabled(ctx, s.Events, true)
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
	if err = k.advance(ctx, r, r.Node, r.Server, s); err == nil {
		k.logPromotion(s)
		n := k.note
		n.WasWritable, n.ManualReadOnly, n.HadSource, n.Async, n.Promoting, n.ReceiverStopped = true, false, false, s.SemiSync == nil, false, false
		k.keep(n)
	}
	k.o.TriggerProbe()
	return opened, err
}

// logPromotion puts the role change into the new primary's log: another node may have coordinated it.
func (k *Reconciler) logPromotion(s state.RoleChange) {
	if s.AbortReason != "" {
		return
	}
	if s.Failover == nil {
		k.o.Logger.Info("promoted to primary by a switchover", "from", s.From, "by", s.By)
		return
	}
	k.o.Logger.Warn("promoted to primary by a failover", "from", s.From, "write_downtime", s.Failover.WriteDowntime(),
		"data_loss", s.Failover.DataLoss(), "detail", s.Failover.DataLossMessage(s.From))
}

// startScheduler lets the primary's events run on, although this server's option file may turn the
// scheduler off, as is usual on replicas. A failure does not keep clients from writing.
func (k *Reconciler) startScheduler(ctx context.Context, r *state.PrimaryRecord) {
	if lease := r.CurrentLease(); lease == nil || !lease.Scheduler {
		return
	}
	if err := k.o.Server.StartScheduler(ctx); err != nil {
		k.o.Logger.Error("scheduled events do not run: cannot start the event scheduler", "error", err)
		k.noEvents.Store(&state.Condition{ID: state.EventsStopped, Node: k.o.Node, Quoted: state.OneLine(err.Error())})
	}
}

// opens notes that the server is about to be opened in a switch.
func (k *Reconciler) opens() {
	n := k.note
	n.Promoting = true
	k.keep(n)
}

// withdraw closes it again. The loop would take it for one that is being promoted.
func (k *Reconciler) withdraw(ctx context.Context) error {
	closed, err := k.o.Server.Demote(ctx)
	if err != nil {
		return fmt.Errorf("set mysqld read-only, because an operator chose another primary: %w", err)
	}
	closed.Release(ctx)
	k.keep(PersistentState{})
	k.o.TriggerProbe()
	return nil
}

// open is all of takeOver that load balancers wait for; it says since when writers do not.
func (k *Reconciler) open(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) (opened time.Time, err error) {
	defer k.hold()()
	if !obs.Writable() {
		k.opens()
		if err := k.ready(ctx, r.RoleChange, obs); err != nil {
			return opened, err
		}
		if err := k.openServer(ctx, r.RoleChange.SemiSync); err != nil {
			return opened, err
		}
		opened = time.Now()
	}
	k.o.Failpoint("switch-opened")
	if len(obs.Sources) > 0 {
		err = k.o.Server.ResetSource(ctx)
	}
	return opened, err
}

// openServer is the one way to that. The record is looked at last of all, as what came before may have
// taken a while: who learns of a failover and then asks this node hears that it may be open, or it is not opened.
func (k *Reconciler) openServer(ctx context.Context, semiSync map[string]string) error {
	n := k.note
	n.SemiSyncConfiguredFor = state.Stamp{} // it is given that side anew where it becomes a replica
	k.keep(n)
	return k.o.LeaseHolder.SetWritable(ctx, func(leased func() error) error {
		return k.o.Server.SetWritable(ctx, semiSync, func() error {
			if r := k.record(); r != nil && (r.Node != k.o.Node || r.Stage() == state.StageLeaseExpiring) {
				return model.ErrStateChanged
			}
			return leased()
		})
	})
}

// ready has the server stand where the old primary stood, with replicas that acknowledge.
func (k *Reconciler) ready(ctx context.Context, s *state.RoleChange, obs *state.Observation) error {
	// It had all that, unless its machine has crashed since.
	if err := k.o.Server.WaitForPosition(ctx, s.Position, awaitLimit); err != nil {
		return fmt.Errorf("wait for the transactions of %s: %w; if they never arrive, promote %[1]s manually and run `resilver accept --role-only %[3]s`", s.From, err, quote.Shell(s.From))
	}
	if len(obs.Sources) > 0 {
		k.stopped(obs.Sources[0].Applier.Running == state.ThreadRunning) // another may yet become the primary
		if err := k.o.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	k.o.Failpoint("switch-stopped")
	if s.SemiSync != nil {
		_ = retry.Until(ctx, attachLimit, lookPace, func() (bool, error) {
			now := k.o.Server.Observe(ctx)
			return !now.Reachable || now.SemiSync.Clients >= s.RequiredAcks(), nil
		})
	}
	return nil
}

// reopen opens a primary that was started closed; r is nil before the group has a record.
func (k *Reconciler) reopen(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	defer k.hold()()
	if len(obs.Sources) > 0 { // it was left, and has started with the server
		if err := k.o.Server.StopReplica(ctx); err != nil {
			return err
		}
	}
	n := k.note
	if !obs.Writable() && !obs.MadeReadOnly {
		n.WritableRestoredFor = state.StampOf(obs.StartedAt)
		k.keep(n)
	}
	if err := k.openServer(ctx, k.semiSyncOf(r)); err != nil {
		return err
	}
	k.startScheduler(ctx, r)
	k.o.OnConfirmed(obs.StartedAt)
	k.o.Logger.Info("made the primary writable")
	return nil
}

// semiSyncOf returns the semi-sync settings that the recorded primary had before it was fenced or
// restarted, either of which may have turned them off; nil if it had none.
func (k *Reconciler) semiSyncOf(r *state.PrimaryRecord) map[string]string {
	if lease := cmp.Or(r.CurrentLease(), k.note.ReleasedLease); lease != nil {
		return lease.SemiSync
	}
	if r.Stage() != "" && !k.note.Async {
		return r.RoleChange.SemiSync
	}
	return nil
}

// errRival is that of every splitBrainError.
var errRival = errors.New("another server may have been promoted")

// splitBrainError names a node whose server somebody has opened.
type splitBrainError string

func (e splitBrainError) Error() string {
	c := state.Condition{ID: state.KeptReadOnly, Node: string(e)}
	return c.Message() + ": " + c.Hint()
}

func (splitBrainError) Unwrap() error { return errRival }

// askLimit is how long writers wait for a node that may be gone.
const askLimit = time.Second

// unrivalled asks the others whether a person or a tool has promoted one, of which the group does not
// know yet. One that was the primary before, and has just stayed open, is closed once this one serves.
func (k *Reconciler) unrivalled(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	v, group := k.o.View(), k.o.Consensus.State()
	others := v.NamesWhere(func(name string, n state.NodeView) bool {
		replaced := group.Primary.LastFailover() != nil && name == group.Primary.RoleChange.From && n.Epoch <= group.Primary.RoleChange.StartEpoch
		return name != k.o.Node && n.Alive && !replaced
	})
	said := each(others, func(name string) (model.PeerState, error) { return k.o.Peers.State(ctx, name) })
	for _, name := range others {
		obs, report := said[name].is.Observation, said[name].is.Report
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
	return k.inTurn(ctx, func(ctx context.Context) error {
		defer func() { k.acted = time.Now() }()
		unconfirmed := k.confirm(ctx)
		r, obs := k.record(), k.o.Server.Observe(ctx)
		no := func(format string, args ...any) error {
			return &model.Refusal{Guard: "primary", Reason: fmt.Sprintf(format, args...)}
		}
		switch {
		case r != nil && r.Node != k.o.Node && unconfirmed != nil:
			return no("the primary was %s when quorum was lost; if most nodes are lost for good, promote this node manually (docs/failover.md), "+
				"and remove them with `resilver node remove NODE... --majority-lost`", r.Node)
		case r != nil && r.Node != k.o.Node:
			return no("the primary is %s; to promote this node, run `resilver switch %s`", r.Node, quote.Shell(k.o.Node))
		case !obs.Reachable:
			return no("mysqld is not responding: start it")
		case len(obs.Sources) > 0 && !k.note.HadSource && !r.ChangeInProgress():
			return no("this server has a source; if it should be the primary, first run `STOP REPLICA; RESET REPLICA ALL` on it")
		case unconfirmed != nil && !noMajority:
			return no("there is no quorum to confirm the primary: start the unreachable sidecars; if you are sure that no other node was promoted, run `resilver open --no-majority`")
		case r.Stage() == state.StageDemoting, r.Stage() == state.StageLeaseExpiring:
			return no("%s, and its result is unknown without quorum: start the unreachable sidecars, or remove lost nodes with `resilver node remove NODE... --majority-lost`", r.RoleChange.Condition().Message())
		}
		if err := k.unrivalled(ctx); err != nil {
			return no("%v", err)
		}
		err := k.refuseIfBehind(ctx, r, &obs)
		if err != nil {
			return err
		}
		if unconfirmed == nil {
			r, err = k.armFor(ctx, r, &obs)
		}
		if noMajority && (unconfirmed != nil || err != nil) { // it is armed again once a majority is back
			err = k.o.LeaseHolder.Disarm()
		}
		if err != nil {
			return err
		}
		if r.Stage() == state.StagePromoting {
			k.o.OnConfirmed(obs.StartedAt)
			_, err := k.open(ctx, r, &obs)
			return err
		}
		return k.reopen(ctx, r, &obs)
	})
}
