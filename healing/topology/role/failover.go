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
	// watchPace is how often a replica looks for silence, and roundPace how often it asks the others in
	// a failover that is under way.
	watchPace = 500 * time.Millisecond
	roundPace = 200 * time.Millisecond
	// testifyLimit is how long a node may take to answer, and silentLimit the one that is taken for dead.
	testifyLimit = 2 * time.Second
	silentLimit  = 300 * time.Millisecond
)

// watch fails a primary over that gives no sign of life, until ctx ends.
func (k *Reconciler) watch(ctx context.Context) {
	said := ""
	for pace := time.Second; retry.Wait(ctx, retry.UntilNextTick(pace)) == nil; {
		r := k.record()
		signs, _ := k.o.LeaseVoter.Liveness()
		if r != nil {
			k.history.add(r.Server, signs.Last, time.Now())
		}
		if pace = time.Second; r.CurrentLease() == nil || r.Node == k.o.Node || signs.UnresponsiveFor < r.Lease.TTL() && r.Stage() != state.StageLeaseExpiring {
			if r.CurrentLease() != nil && signs.UnresponsiveFor > r.Lease.TTL()/2 {
				pace = watchPace
			}
			k.stays.Store(nil)
			said = ""
			continue
		}
		out, err := k.FailOver(ctx, model.SwitchoverRequest{})
		c := refusalOf(out, err)
		if c.Source = r.Node; c.ID == "" {
			k.stays.Store(nil)
			pace = watchPace
			continue
		}
		if k.stays.Store(&c); ctx.Err() == nil && quote.News(&said, c.Object) {
			k.o.Logger.Error("the primary is unreachable, and automatic failover is blocked", "primary", r.Node, "reason", c.Object, "way_out", c.CustomHint, "error", err)
			k.o.TriggerProbe()
		}
	}
}

// refusalOf is the condition of a failover that was not made; without an id where there is nothing to tell.
func refusalOf(out model.SwitchoverResult, err error) state.Condition {
	failing := model.Failing(out.Guards)
	switch {
	case errors.Is(err, model.ErrNoQuorum):
		return state.Condition{ID: state.FailoverBlocked, Object: "there is no quorum of sidecars, so the primary may still be running behind a network partition", CustomHint: majorityCure}
	case len(failing) > 0 && failing[0].ID != guardDead:
		return state.Condition{ID: state.FailoverBlocked, Object: failing[0].Reason, CustomHint: failing[0].Hint}
	}
	return state.Condition{}
}

// PrimaryUnresponsive says that the primary holds a lease, and has given no sign of life for longer than one that is well.
func (k *Reconciler) PrimaryUnresponsive() bool {
	r := k.record()
	signs, _ := k.o.LeaseVoter.Liveness()
	return r.CurrentLease() != nil && (r.Stage() == state.StageLeaseExpiring || r.Node != k.o.Node && signs.UnresponsiveFor > r.Lease.TTL()/2)
}

// FailOver puts another node in the place of a dead primary. An order that is by nobody is resilver's own.
// An answer whose guards do not all pass is no error; without them nothing was changed, unless a failover
// was under way.
func (k *Reconciler) FailOver(ctx context.Context, o model.SwitchoverRequest) (out model.SwitchoverResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, switchLimit)
	defer cancel()
	if err := k.confirm(ctx); err != nil {
		return out, err
	}
	dead, tried := k.record(), newAttempt()
	for began := time.Now(); ; {
		r := k.record()
		if r.CurrentLease() == nil || r.Node != dead.Node || dead.Stage() == state.StageLeaseExpiring && r.Stage() != state.StageLeaseExpiring {
			return k.overtaken(ctx, dead, out)
		}
		dead = r
		q, err := k.inquire(ctx, r, o, tried)
		if err != nil {
			return out, err
		}
		out = q.verdict()
		failing := model.Failing(out.Guards)
		early := len(failing) > 0 && failing[0].ID == guardDead && o.By != "" && !o.DryRun && time.Since(began) < r.Lease.TTL()
		if !early && (o.DryRun || len(failing) > 0) {
			return out, nil
		}
		if !early {
			k.stays.Store(new(q.condition()))
			if err = k.round(ctx, q); err != nil && !errors.Is(err, model.ErrStateChanged) {
				return out, err
			}
			tried.observe(q, time.Now())
		}
		pause := roundPace
		if k.record().Epoch != r.Epoch {
			continue
		} else if q.silent() > r.Lease.FailoverAfter+awaitLimit { // a replica has much to apply
			pause = time.Second
		}
		if err := retry.Wait(ctx, pause); err != nil {
			return out, fmt.Errorf("%s will be promoted once it has applied what the replicas received, see `resilver status`: %w", q.next, err)
		}
	}
}

// overtaken ends a failover whose record has moved on, by this node or another.
func (k *Reconciler) overtaken(ctx context.Context, dead *state.PrimaryRecord, out model.SwitchoverResult) (model.SwitchoverResult, error) {
	k.stays.Store(nil)
	r := k.record()
	if r.LastFailover() == nil || r.RoleChange.From != dead.Node || r.Node == dead.Node {
		return out, model.ErrStateChanged
	}
	out.From, out.To = dead.Node, r.Node
	v := k.o.View()
	nodes := v.NamesWhere(func(name string, n state.NodeView) bool { return n.Alive && name != dead.Node })
	moved := each(nodes, func(node string) (time.Duration, error) {
		ctx, cancel := context.WithTimeout(ctx, awaitLimit+attachLimit)
		defer cancel()
		return k.party(node).Reconcile(ctx)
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

func (k *Reconciler) party(node string) model.Peer {
	if node == k.o.Node {
		return k
	}
	return k.o.Peers.Peer(node)
}

// round takes the next step of a failover whose guards pass, if one is due.
func (k *Reconciler) round(ctx context.Context, q *failoverPlan) error {
	r := q.record
	if r.Stage() != state.StageLeaseExpiring {
		k.o.Logger.Warn("starting a failover", "primary", r.Node, "silent", q.silent().Round(time.Millisecond), "by", cmp.Or(q.order.By, "auto"))
		return k.advance(ctx, r, r.Node, r.Server, q.switchOf(state.StageLeaseExpiring))
	}
	k.o.Failpoint("failover-begun")
	if behind := q.unaware(); len(behind) > 0 {
		each(behind, func(node string) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(ctx, testifyLimit)
			defer cancel()
			return k.party(node).Reconcile(ctx) // the next round shows what came of it
		})
	}
	if q.receiving() {
		return nil
	}
	switch {
	case q.fetches != "":
		if err := k.party(q.next).CatchUpFrom(ctx, r.Epoch, q.fetches); err != nil && k.record().Epoch == r.Epoch {
			k.o.Logger.Warn("a replica cannot catch up for a failover", "replica", q.next, "from", q.fetches, "error", err)
			q.attempt.failed[q.next] = q.next + " cannot catch up from " + q.fetches + "; see the resilver log on " + k.o.Node
		}
		return nil
	case q.keepsReceiving() && !q.attempt.fenced: // what such a replica has is final only after the fence
		return nil
	case !q.applied, !q.closed(), q.order.By == "" && q.silent() < r.Lease.FailoverAfter-roundPace:
		return nil
	}
	k.o.Failpoint("failover-compared")
	s, lease := q.switchOf(state.StagePromoting), *r.Lease
	lease.DegradedSince = state.StampOf(time.Now())
	err := k.propose(ctx, r, state.PrimaryRecord{Node: q.next, Server: q.said[q.next].Observation.ServerUUID, RoleChange: &s, Lease: &lease})
	if _, is := errors.AsType[*model.Refusal](err); is {
		q.attempt.failed[q.next] = q.next + ": " + err.Error()
		return nil
	}
	return err
}

// FailoverStatus implements watchdog.Party.
func (k *Reconciler) FailoverStatus(ctx context.Context) (t model.FailoverStatus, err error) {
	t.Liveness, t.Epoch = k.o.LeaseVoter.Liveness()
	t.Fenced = k.o.LeaseHolder.ActiveLease() != nil && !k.o.LeaseHolder.MayBeWritable()
	t.ChecksCrashes, t.AutoFailoverDisabled = true, k.o.AutoFailoverDisabled()
	if r := k.record(); r != nil {
		t.EarlierExecuted = k.history.earlier(r.Server)
	}
	ctx, cancel := context.WithTimeout(ctx, testifyLimit/2)
	if r := k.record(); r != nil && r.Node == k.o.Node { // whose server may hang
		cancel()
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), silentLimit/2)
	}
	defer cancel()
	if t.PeerState = k.o.Self(ctx); t.Observation.Reachable {
		if t.PrimarySettings, err = k.o.Server.PrimarySettings(ctx); err != nil { // it may have to do, as a witness
			k.o.Logger.Debug("cannot read the local semi-sync settings and scheduled events", "error", err)
		}
		t.PrimarySettings.Events = nil
		t.Candidacy, t.WillRepoint = k.candidacy(ctx), k.wouldFollow(&t.Observation)
		t.Candidacy.Skipped = k.skippedPosition(ctx, &t.Observation)
	}
	return t, nil
}

// retire disables the events of a primary that was failed over. MySQL runs none under super_read_only,
// and lets none be altered.
func (k *Reconciler) retire(ctx context.Context, r *state.PrimaryRecord, obs *state.Observation) error {
	if r.Node != k.o.Node && r.Lease != nil && (obs.Flavor == "mariadb" || !obs.SuperReadOnly) {
		if err := k.o.Server.SetEventsEnabled(ctx, r.Lease.Events, false); err != nil {
			if !k.o.Server.Observe(ctx).Reachable {
				return err
			}
			k.o.Logger.Warn("the events of this former primary are still enabled", "error", err)
		}
	}
	n := k.note
	n.EventsDisabledEpoch = r.RoleChange.StartEpoch
	k.keep(n)
	return nil
}

// inquire asks all nodes, and weighs what they say.
func (k *Reconciler) inquire(ctx context.Context, r *state.PrimaryRecord, o model.SwitchoverRequest, tried *failoverAttempt) (*failoverPlan, error) {
	after, unless := k.o.FailoverAfter(ctx)
	q := &failoverPlan{record: r, order: o, group: k.o.Consensus.State(), view: k.o.View(), maxLag: k.o.MaxLag(), attempt: tried,
		auto: after > 0, unless: unless, said: map[string]*model.FailoverStatus{}}
	q.members = slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Lease.Members, q.group.Members))))
	for node, a := range each(q.members, func(node string) (model.FailoverStatus, error) {
		limit := testifyLimit
		if node == r.Node {
			limit = silentLimit
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return k.party(node).FailoverStatus(ctx)
	}) {
		if a.err == nil && node == r.Node {
			q.old = &a.is
		} else if a.err == nil {
			q.said[node] = &a.is
		}
	}
	return q, q.compare(ctx, k.o.Server)
}
