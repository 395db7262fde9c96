package role

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/topology/promotion"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// inquest is what all nodes say of a silent primary and of themselves, and who is to take over by that.
type inquest struct {
	record  *state.PrimaryRecord
	order   model.SwitchOrder
	group   model.LeaseState
	view    state.View
	maxLag  time.Duration
	auto    bool
	unless  state.Condition
	attempt *attempt
	members []string
	said    map[string]*model.Testimony // by the others that have answered
	old     *model.Testimony            // by its own sidecar; nil: that is silent, too

	ranking promotion.Ranking
	awaits  promotion.Ranking // the replicas of which one has to apply its relay log first
	next    string            // empty: nobody fits
	fetches string            // from whom it has to catch up now; empty: from nobody, or not yet
	applied bool              // it has executed all that it is going to get
	lacks   string            // what it is known not to get,
	stuck   promotion.Finding // and where that is
	missing int64             // the number of transactions in lacks
	stale   string            // the part of that which the primary had well before it failed
}

// The guards that others ask for by name.
const (
	guardDead   = "dead"
	guardFenced = "fenced"
)

const majorityCure = "start the unreachable sidecars or restore the network; if most nodes are lost for good, run `resilver node remove NODE... --majority-lost`, then `resilver switch`, on a surviving node"

// verdict has the guards in the order in which they are told.
func (q *inquest) verdict() model.Switched {
	out := model.Switched{From: q.record.Node, To: q.next, Failover: q.failover()}
	for _, c := range []struct {
		id, want string
		judge    func() (seen, why, cure string)
	}{
		{guardDead, "no response for " + state.Took(q.record.Lease.TTL()), q.dead},
		{"majority", "a quorum of sidecars", q.majority},
		{"brakes", "not paused or flapping, or requested by an operator", q.brakes},
		{guardFenced, "the old primary is down or fenced", q.fenced},
		{"rival", "no other server was promoted", q.rival},
		{"candidate", "an eligible replica", q.candidate},
		{"acknowledged", "every acknowledged write is available, or semi-sync was off", q.acknowledged},
		{"current", "the candidate was up to date shortly before the failure", q.current},
	} {
		g := model.Guard{ID: c.id, Want: c.want, Overridable: c.id == guardFenced, Verdict: model.Pass}
		switch g.Value, g.Reason, g.Cure = c.judge(); {
		case g.Reason == "":
		case g.Overridable && slices.Contains(q.order.Override, c.id), (c.id == "acknowledged" || c.id == "current") && q.order.Lose:
			g.Reason, g.Cure = "overridden: "+g.Reason, ""
		default:
			g.Verdict = model.Fail
		}
		out.Guards = append(out.Guards, g)
	}
	if q.order.To == "" && q.next != "" {
		out.PassedOver = q.ranking.Refused()
	}
	if next := q.ranking.Named(q.next); next != nil {
		out.Warnings = reasonsOf(next.Drawbacks)
	}
	out.Steps = []string{"revoke the primary lease of " + out.From + ", and stop the replicas' I/O threads", "wait until " + q.next + " has applied every available transaction; expected result: " + out.Failover.Kept(out.From),
		"record it as the primary, repoint the other nodes to it, and make it writable"}
	return out
}

// newest is the least of an age that the others tell.
func (q *inquest) newest(age func(model.Signs) *time.Duration) (least time.Duration, told bool) {
	for _, t := range q.said {
		if d := age(t.Signs); d != nil && t.Epoch != 0 && (!told || *d < least) {
			least, told = *d, true
		}
	}
	return least, told
}

func (q *inquest) silent() time.Duration {
	d, _ := q.newest(func(s model.Signs) *time.Duration { return &s.Silent })
	return d
}

// last is the newest that anybody has heard of what the primary had; nil: nothing. One that a switch has
// recorded, and that has never renewed its lease, has what it took over.
func (q *inquest) last() (last *model.LastSeen) {
	for _, t := range q.said {
		if l := t.Signs.Last; l != nil && (last == nil || l.Ago < last.Ago) {
			last = l
		}
	}
	if s := q.record.Switch; last == nil && s != nil && s.Position != "" {
		return &model.LastSeen{Ago: q.silent(), Executed: s.Position, Awaits: true}
	}
	return last
}

func (q *inquest) dead() (seen, why, cure string) {
	name, silent := q.record.Node, q.silent()
	if back := q.old != nil && q.old.Observation.Reachable && q.old.Observation.ServerUUID == q.record.Server; back || silent < q.record.Lease.TTL() {
		return "alive", name + " has responded recently", "try again: if the primary is up, resilver performs a switchover instead"
	}
	return "no response for " + state.Took(silent), "", ""
}

// voters are those of whom it takes a majority. Nodes that were removed as lost while the primary was dead
// are still in its lease, and count unless an operator makes the failover.
func (q *inquest) voters() []string {
	return slices.DeleteFunc(slices.Clone(q.record.Lease.Members), func(name string) bool {
		return q.order.By != "" && len(q.group.Members) > 0 && !slices.Contains(q.group.Members, name)
	})
}

// count is how many of these have answered so.
func (q *inquest) count(is func(*model.Testimony) bool) (n int) {
	for _, name := range q.voters() {
		if t := q.said[name]; t != nil && is(t) {
			n++
		}
	}
	return n
}

func (q *inquest) majority() (seen, why, cure string) {
	n := q.count(func(*model.Testimony) bool { return true })
	if q.old != nil {
		n++
	}
	if seen = fmt.Sprintf("%d of %d", n, len(q.voters())); n <= len(q.voters())/2 {
		return seen, "there is no quorum of sidecars, so the primary may still be running behind a network partition", majorityCure
	}
	return seen, "", ""
}

// closed says that the old primary takes no writes: by its sidecar's word, or as a majority that
// renews its lease no more has waited for the end of that.
func (q *inquest) closed() bool {
	if q.old != nil && q.old.Closed && q.old.Epoch == q.record.Epoch {
		return true
	}
	over := func(t *model.Testimony) bool { return t.Epoch == q.record.Epoch && t.Signs.Promised == 0 }
	return q.count(over) > len(q.voters())/2
}

// unaware are the nodes that have yet to do their part in ending the lease.
func (q *inquest) unaware() (names []string) {
	if q.old != nil && (q.old.Epoch != q.record.Epoch || !q.old.Closed) {
		names = append(names, q.record.Node)
	}
	for name, t := range q.said {
		if r := q.ranking.Named(name); t.Epoch != q.record.Epoch || r != nil && q.mustStop(r) {
			names = append(names, name)
		}
	}
	return names
}

// mustStop says that a replica has yet to stop receiving from the old primary.
func (q *inquest) mustStop(r *promotion.Candidate) bool {
	return r.Absent == "" && receivesFrom(q.record.Server, &r.Observation) && !mustKeepReceiving(&r.Observation)
}

// receiving says that what the replicas have may still grow.
func (q *inquest) receiving() bool { return q.ranking.First(q.mustStop) != nil }

// keepsReceiving says that a replica's receiver is left running; see mustKeepReceiving.
func (q *inquest) keepsReceiving() bool {
	return q.ranking.Present().First(func(r *promotion.Candidate) bool { return receivesFrom(q.record.Server, &r.Observation) }) != nil
}

func (q *inquest) brakes() (seen, why, cure string) {
	const byWord = "run `resilver switch` on any replica to fail over manually"
	if q.order.By != "" {
		return "by " + q.order.By, "", ""
	}
	if q.record.Stage() == state.StageEnding {
		return "already in progress", "", ""
	}
	if !q.auto {
		return "policy", cmp.Or(q.unless.Object, "policy.failover is never"), byWord
	}
	if p, paused := q.pause(q.record.Node); paused {
		return "paused", "resilver is paused by " + p.By, byWord + "; or " + p.Cure()
	}
	if at := q.record.Lease.Unwhole; !at.IsZero() && time.Since(at.Time) < againAfter {
		return "second failover", "there was already a failover at " + at.String() + ", and not every node has rejoined since", byWord
	}
	return "none", "", ""
}

// pause is one that holds for a node.
func (q *inquest) pause(node string) (model.Pause, bool) {
	i := slices.IndexFunc(q.group.Pauses, func(p model.Pause) bool { return p.Node == "" || p.Node == node })
	if i < 0 {
		return model.Pause{}, false
	}
	return q.group.Pauses[i], true
}

// fenced refuses where nobody may have been there to close the server: it has answered when both that hold
// its lease were silent, or no sidecar that runs now has ever heard that it was open under one.
func (q *inquest) fenced() (seen, why, cure string) {
	cure = "start " + q.record.Node + "; or make sure that its mysqld is down or read-only, then run `resilver switch --override fenced` on any replica"
	greeted, answered := q.newest(func(s model.Signs) *time.Duration { return s.Greeted })
	renewed, _ := q.newest(func(s model.Signs) *time.Duration { return &s.Unrenewed })
	switch {
	case q.last() == nil:
		return "unknown", "no sidecar has reached the primary since starting, so it may still be starting too", cure
	case answered && greeted+q.record.Lease.TTL()/4 < renewed && q.old == nil:
		return "unknown", "its mysqld kept running after its sidecar and fence stopped, so it may still be writable behind a network partition", cure
	}
	return "its lease has expired", "", ""
}

func (q *inquest) rival() (seen, why, cure string) {
	for _, name := range slices.Sorted(maps.Keys(q.said)) {
		obs := &q.said[name].Observation
		if src := obs.Source(); obs.Writable() && (src == nil || src.Applier.Running == state.ThreadStopped) {
			c := state.Condition{ID: state.KeptClosed, Node: name}
			return name, name + " is writable and has no source", c.Cure()
		}
	}
	return "none", "", ""
}

func (q *inquest) candidate() (seen, why, cure string) {
	if q.next != "" {
		return q.next, "", ""
	}
	var reasons []string
	fixes := []string{"start " + q.record.Node}
	for _, r := range q.ranking {
		if q.order.To != "" && r.Name != q.order.To {
			continue
		}
		obstacle := r.Obstacle()
		if obstacle.Reason == "" {
			obstacle = promotion.Finding{Reason: r.Name + " lacks transactions of another replica, and none has them all",
				Fix: "accept the loss with `resilver switch " + quote.Shell(r.Name) + " --lose`"}
		}
		reasons = append(reasons, obstacle.Reason)
		if obstacle.Fix != "" {
			fixes = append(fixes, obstacle.Fix)
		}
	}
	fixes = append(fixes, "promote a replica manually (docs/failover.md), and run `resilver accept --role-only NODE` on it")
	return "none", "no replica is eligible (" + strings.Join(reasons, "; ") + ")", strings.Join(fixes, "; or ")
}

// compare finds who takes over, and with what.
func (q *inquest) compare(ctx context.Context, by sets) error {
	c := &counter{sets: by, ctx: ctx}
	q.ranking = promotion.Rank(q.cluster(), c)
	complete := q.ranking.Where(func(r *promotion.Candidate) bool { return r.Complete })
	next := q.ranking.First(func(r *promotion.Candidate) bool { return r.Eligible() && (q.order.To == "" || r.Name == q.order.To) })
	switch {
	case next == nil:
		return c.err
	case len(complete) == 0 && (q.order.To == "" || !q.order.Lose):
		return c.err
	case len(complete) == 0: // the operator gives up what the others have
		complete = promotion.Ranking{next}
	}

	q.next = next.Name
	hasAll := func(r *promotion.Candidate) bool { return r.Lacks(c, complete[0].Expected, r.Executed) == "" }
	q.applied = hasAll(next)
	source := complete.First(hasAll)
	switch {
	case q.applied:
	case source == nil:
		q.awaits = complete
	case !slices.Contains(complete, next):
		if src := next.Observation.Source(); src == nil || src.Receiver.Running != state.ThreadRunning || src.UUID != source.Observation.ServerUUID {
			q.fetches = source.Name
		}
	}

	q.findLoss(c, complete[0])
	q.findStale(c, complete[0])
	return c.err
}

// findLoss names the transactions that are known to exist, and that the next primary will not get.
func (q *inquest) findLoss(c *counter, complete *promotion.Candidate) {
	if last := q.last(); last != nil {
		q.lacks = complete.Lacks(c, q.withoutCovered(c, last.Executed), complete.Expected)
		q.stuck = promotion.Finding{Reason: "no reachable replica has received them"}
	}
	for _, r := range q.ranking.Present() {
		if more := complete.Lacks(c, r.Received, complete.Expected); more != "" {
			q.lacks, q.stuck = c.Union(q.lacks, more), holding(r)
		}
	}
	if q.lacks != "" {
		q.missing = state.CountBeyond(c.Union(q.lacks, complete.Expected), complete.Expected)
	}
}

// withoutCovered removes from the primary's GTIDs the empty transactions with which it has covered the
// replicas' errant GTIDs. The planner leaves those out of every replica's sets.
func (q *inquest) withoutCovered(c *counter, set string) string {
	for _, t := range q.said {
		set = c.Beyond(set, 0, state.Observation{Executed: t.Dataless.GTIDs})
	}
	return set
}

// holding says why a replica does not pass on transactions that no other one has.
func holding(r *promotion.Candidate) promotion.Finding {
	why := r.NotApplying
	if why.Reason == "" {
		why.Reason = r.Withholds
		if r.Errant != "" {
			why.Fix = promotion.OverrideCommand(r.Name, promotion.GuardErrant) + " promotes it with its errant transactions"
		}
	}
	why.Reason = r.Name + " has received them, but " + why.Reason
	return why
}

// condition is what `status` shows while the failover is under way.
func (q *inquest) condition() state.Condition {
	if len(q.awaits) == 0 || q.awaits.First(func(r *promotion.Candidate) bool { return !r.Stalled }) != nil {
		return state.Condition{ID: state.FailingOver, Source: q.record.Node, Node: q.next}
	}
	name := q.awaits[0].Name
	c := state.Condition{ID: state.NotFailedOver, Source: q.record.Node,
		Object: name + " has received transactions that no replica has applied, and its SQL thread is stalled",
		Way:    "the failover continues when a long transaction ends or a lock is released (see `SHOW PROCESSLIST` on " + name + ")"}
	if q.hasUnstalledCandidate() {
		c.Way += "; or accept the loss with `resilver switch --lose` on any replica"
	}
	return c
}

// switchOf is the record of the failover at a stage.
func (q *inquest) switchOf(stage state.Stage) state.Switch {
	r, before := q.record, cmp.Or(q.record.Switch, &state.Switch{})
	s := state.Switch{Begun: r.Epoch, Stage: stage, From: r.Node, FromServer: r.Server, By: q.order.By, Again: r.Switched(),
		Events: r.Lease.Events, SemiSync: r.Lease.SemiSync, Position: before.Position, Failover: q.failover()}
	if stage == state.StageOpening {
		s.Begun, s.Again, s.To, s.Position = before.Begun, before.Again, q.next, q.said[q.next].Observation.Executed
	}
	for _, name := range q.members { // whose receivers may not say so any more
		t := q.said[name]
		if s.SemiSync != nil && (name == r.Node || slices.Contains(before.Acknowledge, name) || t != nil && t.Duties.Acknowledging) {
			s.Acknowledge = append(s.Acknowledge, name)
		}
	}
	return s
}
