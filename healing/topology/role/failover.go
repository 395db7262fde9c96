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

// Every replica's sidecar makes a failover once the primary is silent, each round by the record and by
// what all nodes say then. They come to the same, and where they do not the group takes one proposal: so
// it waits for no leader, and goes on whoever dies.

const (
	// suspectInterval is how often a replica looks for silence, and roundInterval how often it asks the others in
	// a failover that is under way.
	suspectInterval = 500 * time.Millisecond
	roundInterval   = 200 * time.Millisecond
	// failoverStatusTimeout is how long a node may take to answer, and deadPrimaryTimeout the one that is taken for dead.
	failoverStatusTimeout = 2 * time.Second
	deadPrimaryTimeout    = 300 * time.Millisecond
)

// monitorPrimary fails a primary over that gives no sign of life, until ctx ends.
func (k *Reconciler) monitorPrimary(ctx context.Context) {
	said := ""
	for pace := time.Second; retry.Wait(ctx, retry.UntilNextTick(pace)) == nil; {
		r := k.record()
		signs, _ := k.opts.LeaseVoter.Liveness()
		if r != nil {
			k.history.add(r.Server, signs.Last, time.Now())
		}
		if pace = time.Second; r.CurrentLease() == nil || r.Node == k.opts.Node || signs.UnresponsiveFor < r.Lease.TTL() && r.Stage() != state.StageLeaseExpiring {
			if r.CurrentLease() != nil && signs.UnresponsiveFor > r.Lease.TTL()/2 {
				pace = suspectInterval
			}
			k.failoverCondition.Store(nil)
			said = ""
			continue
		}
		out, err := k.FailOver(ctx, model.SwitchoverRequest{})
		c := blockedCondition(out, err)
		if c.Source = r.Node; c.ID == "" {
			k.failoverCondition.Store(nil)
			pace = suspectInterval
			continue
		}
		if k.failoverCondition.Store(&c); ctx.Err() == nil && quote.News(&said, c.Object) {
			k.opts.Logger.Error("the primary is unreachable, and automatic failover is blocked", "primary", r.Node, "reason", c.Object, "way_out", c.CustomHint, "error", err)
			k.opts.TriggerProbe()
		}
	}
}

// blockedCondition is the condition of a failover that was not made; without an id where there is nothing to tell.
func blockedCondition(out model.SwitchoverResult, err error) state.Condition {
	failing := model.Failing(out.Guards)
	switch {
	case errors.Is(err, model.ErrNoQuorum):
		return state.Condition{ID: state.FailoverBlocked, Object: "there is no quorum of sidecars, so the primary may still be running behind a network partition", CustomHint: noQuorumHint}
	case len(failing) > 0 && failing[0].ID != guardDead:
		return state.Condition{ID: state.FailoverBlocked, Object: failing[0].Reason, CustomHint: failing[0].Hint}
	}
	return state.Condition{}
}

// PrimaryUnresponsive says that the primary holds a lease, and has given no sign of life for longer than one that is well.
func (k *Reconciler) PrimaryUnresponsive() bool {
	r := k.record()
	signs, _ := k.opts.LeaseVoter.Liveness()
	return r.CurrentLease() != nil && (r.Stage() == state.StageLeaseExpiring || r.Node != k.opts.Node && signs.UnresponsiveFor > r.Lease.TTL()/2)
}

// FailOver puts another node in the place of a dead primary. An order that is by nobody is resilver's own.
// An answer whose guards do not all pass is no error; without them nothing was changed, unless a failover
// was under way.
func (k *Reconciler) FailOver(ctx context.Context, o model.SwitchoverRequest) (out model.SwitchoverResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, roleChangeTimeout)
	defer cancel()
	if err := k.confirmRecord(ctx); err != nil {
		return out, err
	}
	dead, tried := k.record(), newAttempt()
	for began := time.Now(); ; {
		r := k.record()
		if r.CurrentLease() == nil || r.Node != dead.Node || dead.Stage() == state.StageLeaseExpiring && r.Stage() != state.StageLeaseExpiring {
			return k.finishFailover(ctx, dead, out)
		}
		dead = r
		q, err := k.planFailover(ctx, r, o, tried)
		if err != nil {
			return out, err
		}
		out = q.result()
		failing := model.Failing(out.Guards)
		early := len(failing) > 0 && failing[0].ID == guardDead && o.By != "" && !o.DryRun && time.Since(began) < r.Lease.TTL()
		if !early && (o.DryRun || len(failing) > 0) {
			return out, nil
		}
		if !early {
			k.failoverCondition.Store(new(q.condition()))
			if err = k.advanceFailover(ctx, q); err != nil && !errors.Is(err, model.ErrStateChanged) {
				return out, err
			}
			tried.observe(q, time.Now())
		}
		pause := roundInterval
		if k.record().Epoch != r.Epoch {
			continue
		} else if q.unresponsiveFor() > r.Lease.FailoverAfter+finalApplyTimeout { // a replica has much to apply
			pause = time.Second
		}
		if err := retry.Wait(ctx, pause); err != nil {
			return out, fmt.Errorf("%s will be promoted once it has applied what the replicas received, see `resilver status`: %w", q.candidate, err)
		}
	}
}

// finishFailover ends a failover whose record has moved on, by this node or another.
func (k *Reconciler) finishFailover(ctx context.Context, dead *state.PrimaryRecord, out model.SwitchoverResult) (model.SwitchoverResult, error) {
	k.failoverCondition.Store(nil)
	r := k.record()
	if r.LastFailover() == nil || r.RoleChange.From != dead.Node || r.Node == dead.Node {
		return out, model.ErrStateChanged
	}
	out.From, out.To = dead.Node, r.Node
	v := k.opts.View()
	nodes := v.NamesWhere(func(name string, n state.NodeView) bool { return n.Alive && name != dead.Node })
	moved := askAll(nodes, func(node string) (time.Duration, error) {
		ctx, cancel := context.WithTimeout(ctx, finalApplyTimeout+replicaConnectTimeout)
		defer cancel()
		return k.peer(node).Reconcile(ctx)
	})
	for _, node := range nodes {
		if err := moved[node].err; err != nil && node != r.Node {
			out.Pending = append(out.Pending, fmt.Sprintf("%s is not repointed yet: %v", node, err))
		}
	}
	if err := moved[r.Node].err; err != nil {
		return out, fmt.Errorf("%s is recorded as the primary, and its sidecar keeps trying to make it writable, see `resilver status`: %w", r.Node, err)
	}
	out.Failover = new(*r.RoleChange.Failover)
	out.Failover.WritableAt = state.StampOf(time.Now())
	out.WriteDowntimeSeconds = new(out.Failover.WriteDowntime().Seconds())
	return out, nil
}

func (k *Reconciler) peer(node string) model.Peer {
	if node == k.opts.Node {
		return k
	}
	return k.opts.Peers.Peer(node)
}

// advanceFailover takes the next step of a failover whose guards pass, if one is due.
func (k *Reconciler) advanceFailover(ctx context.Context, q *failoverPlan) error {
	r := q.record
	if r.Stage() != state.StageLeaseExpiring {
		k.opts.Logger.Warn("starting a failover", "primary", r.Node, "silent", q.unresponsiveFor().Round(time.Millisecond), "by", cmp.Or(q.request.By, "auto"))
		return k.proposeStage(ctx, r, r.Node, r.Server, q.roleChange(state.StageLeaseExpiring))
	}
	k.opts.Failpoint("failover-begun")
	if behind := q.nodesToPrompt(); len(behind) > 0 {
		askAll(behind, func(node string) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(ctx, failoverStatusTimeout)
			defer cancel()
			return k.peer(node).Reconcile(ctx) // the next round shows what came of it
		})
	}
	if q.receiversToStop() {
		return nil
	}
	switch {
	case q.catchUpSource != "":
		if err := k.peer(q.candidate).CatchUpFrom(ctx, r.Epoch, q.catchUpSource); err != nil && k.record().Epoch == r.Epoch {
			k.opts.Logger.Warn("a replica cannot catch up for a failover", "replica", q.candidate, "from", q.catchUpSource, "error", err)
			q.attempt.failed[q.candidate] = q.candidate + " cannot catch up from " + q.catchUpSource + "; see the resilver log on " + k.opts.Node
		}
		return nil
	case q.receiverLeftRunning() && !q.attempt.fenced: // what such a replica has is final only after the fence
		return nil
	case !q.caughtUp, !q.oldPrimaryFenced(), q.request.By == "" && q.unresponsiveFor() < r.Lease.FailoverAfter-roundInterval:
		return nil
	}
	k.opts.Failpoint("failover-compared")
	s, lease := q.roleChange(state.StagePromoting), *r.Lease
	lease.DegradedSince = state.StampOf(time.Now())
	err := k.propose(ctx, r, state.PrimaryRecord{Node: q.candidate, Server: q.replicas[q.candidate].Observation.ServerUUID, RoleChange: &s, Lease: &lease})
	if _, is := errors.AsType[*model.Refusal](err); is {
		q.attempt.failed[q.candidate] = q.candidate + ": " + err.Error()
		return nil
	}
	return err
}

// FailoverStatus implements watchdog.Party.
func (k *Reconciler) FailoverStatus(ctx context.Context) (t model.FailoverStatus, err error) {
	t.Liveness, t.Epoch = k.opts.LeaseVoter.Liveness()
	t.Fenced = k.opts.LeaseHolder.ActiveLease() != nil && !k.opts.LeaseHolder.MayBeWritable()
	t.ChecksCrashes, t.AutoFailoverDisabled = true, k.opts.AutoFailoverDisabled()
	if r := k.record(); r != nil {
		t.EarlierExecuted = k.history.earlier(r.Server)
	}
	ctx, cancel := context.WithTimeout(ctx, failoverStatusTimeout/2)
	if r := k.record(); r != nil && r.Node == k.opts.Node { // whose server may hang
		cancel()
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), deadPrimaryTimeout/2)
	}
	defer cancel()
	if t.PeerState = k.opts.Self(ctx); t.Observation.Reachable {
		if t.PrimarySettings, err = k.opts.Server.PrimarySettings(ctx); err != nil { // it may have to do, as a witness
			k.opts.Logger.Debug("cannot read the local semi-sync settings and scheduled events", "error", err)
		}
		t.PrimarySettings.Events = nil
		t.Candidacy, t.WillRepoint = k.candidacy(ctx), k.wouldRepoint(&t.Observation)
		t.Candidacy.Skipped = k.skippedPosition(ctx, &t.Observation)
	}
	return t, nil
}

// disableOldEvents disables the events of a primary that was failed over. MySQL runs none under super_read_only,
// and lets none be altered.
func (k *Reconciler) disableOldEvents(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	if r.Node != k.opts.Node && r.Lease != nil && (obs.Flavor == "mariadb" || !obs.SuperReadOnly) {
		if err := k.opts.Server.SetEventsEnabled(ctx, r.Lease.Events, false); err != nil {
			if !k.opts.Server.Observe(ctx).Reachable {
				return err
			}
			k.opts.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}
	n := k.saved
	n.EventsDisabledEpoch = r.RoleChange.StartEpoch
	k.save(n)
	return nil
}

// planFailover asks all nodes, and weighs what they say.
func (k *Reconciler) planFailover(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest, tried *failoverAttempt) (*failoverPlan, error) {
	after, unless := k.opts.FailoverAfter(ctx)
	q := &failoverPlan{record: r, request: o, consensus: k.opts.Consensus.State(), view: k.opts.View(), maxLag: k.opts.MaxLag(), attempt: tried,
		autoEnabled: after > 0, autoDisabledReason: unless, replicas: map[string]*model.FailoverStatus{}}
	q.members = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Lease.Members, q.consensus.Members))))
	for node, a := range askAll(q.members, func(node string) (model.FailoverStatus, error) {
		limit := failoverStatusTimeout
		if node == r.Node {
			limit = deadPrimaryTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return k.peer(node).FailoverStatus(ctx)
	}) {
		if a.err == nil && node == r.Node {
			q.oldPrimary = &a.value
		} else if a.err == nil {
			q.replicas[node] = &a.value
		}
	}
	return q, q.chooseCandidate(ctx, k.opts.Server)
}
