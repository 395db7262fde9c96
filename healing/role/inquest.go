package role

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// inquest is what all nodes say of a silent primary and of themselves, and who is to take over by that.
type inquest struct {
	record  *state.PrimaryRecord
	order   watchdog.SwitchOrder
	group   watchdog.LeaseState
	view    state.View
	maxLag  time.Duration
	auto    bool
	unless  state.Condition
	passed  map[string]string // nodes that were tried, and why in vain
	members []string
	said    map[string]*watchdog.Testimony // by the others that have answered
	old     *watchdog.Testimony            // by its own sidecar; nil: that is silent, too

	replicas []*replica
	next     string // empty: nobody fits
	fetches  string // from whom it has to catch up now; empty: from nobody, or not yet
	applied  bool   // it has executed all that it is going to get
	lacks    string // what it is known not to get,
	stuck    string // and where that is
	stale    string // the part of that which the primary had well before it failed
}

// replica is a server that may have got something from the dead one.
type replica struct {
	name string
	*watchdog.Testimony
	// holds is what it has of the primary's, executed or not; reach is what it will have executed.
	holds, reach string
	// keeps is why it cannot pass that on, and unfit why it cannot take over; empty: it can.
	keeps, unfit string
}

// The guards that others ask for by name.
const (
	guardDead   = "dead"
	guardFenced = "fenced"
)

const majorityCure = "start the sidecars that are silent, or mend the network; where most nodes are lost for good, `resilver node remove NODE... --majority-lost`, then `resilver switch`"

// verdict has the guards in the order in which they are told.
func (q *inquest) verdict() watchdog.Switched {
	out := watchdog.Switched{From: q.record.Node, To: q.next, Failover: q.failover()}
	for _, c := range []struct {
		id, want string
		judge    func() (seen, why, cure string)
	}{
		{guardDead, "no sign of life for " + state.Took(q.record.Lease.TTL()), q.dead},
		{"majority", "of the sidecars answers", q.majority},
		{"brakes", "none, or an operator's word", q.brakes},
		{guardFenced, "it is closed where it lives on", q.fenced},
		{"rival", "no other server was promoted", q.rival},
		{"candidate", "a whole replica", q.candidate},
		{"acknowledged", "all that was acknowledged is there, or semi-sync was off", q.acknowledged},
		{"current", "it lacks no more than the primary's last moments", q.current},
	} {
		g := watchdog.Guard{ID: c.id, Want: c.want, Overridable: c.id == guardFenced, Verdict: watchdog.Pass}
		switch g.Value, g.Reason, g.Cure = c.judge(); {
		case g.Reason == "":
		case g.Overridable && slices.Contains(q.order.Override, c.id), (c.id == "acknowledged" || c.id == "current") && q.order.Lose:
			g.Reason, g.Cure = "overridden: "+g.Reason, ""
		default:
			g.Verdict = watchdog.Fail
		}
		out.Guards = append(out.Guards, g)
	}
	for _, r := range q.replicas {
		if r.unfit != "" && q.order.To == "" && q.next != "" {
			out.PassedOver = append(out.PassedOver, watchdog.Candidate{Name: r.name, Reasons: []string{r.unfit}})
		}
	}
	out.Steps = []string{"end the lease of " + out.From + ", and stop the receivers", "wait until " + q.next + " has all that can be had: " + out.Failover.Kept(out.From),
		"record it as the primary, have the others follow it, and open it"}
	return out
}

// newest is the least of an age that the others tell.
func (q *inquest) newest(age func(watchdog.Signs) *time.Duration) (least time.Duration, told bool) {
	for _, t := range q.said {
		if d := age(t.Signs); d != nil && t.Epoch != 0 && (!told || *d < least) {
			least, told = *d, true
		}
	}
	return least, told
}

func (q *inquest) silent() time.Duration {
	d, _ := q.newest(func(s watchdog.Signs) *time.Duration { return &s.Silent })
	return d
}

// last is the newest that anybody has heard of what the primary had; nil: nothing. One that a switch has
// recorded, and that has never renewed its lease, has what it took over.
func (q *inquest) last() (last *watchdog.LastSeen) {
	for _, t := range q.said {
		if l := t.Signs.Last; l != nil && (last == nil || l.Ago < last.Ago) {
			last = l
		}
	}
	if s := q.record.Switch; last == nil && s != nil && s.Position != "" {
		return &watchdog.LastSeen{Ago: q.silent(), Executed: s.Position, Awaits: true}
	}
	return last
}

func (q *inquest) dead() (seen, why, cure string) {
	name, silent := q.record.Node, q.silent()
	if back := q.old != nil && q.old.Observation.Reachable && q.old.Observation.ServerUUID == q.record.Server; back || silent < q.record.Lease.TTL() {
		return "alive", name + " has given a sign of life", "try again: a primary that lives is switched by its own sidecar"
	}
	return "silent for " + state.Took(silent), "", ""
}

// voters are those of whom it takes a majority. Nodes that were removed as lost while the primary was dead
// are still in its lease, and count unless an operator makes the failover.
func (q *inquest) voters() []string {
	return slices.DeleteFunc(slices.Clone(q.record.Lease.Members), func(name string) bool {
		return q.order.By != "" && len(q.group.Members) > 0 && !slices.Contains(q.group.Members, name)
	})
}

// count is how many of these have answered so.
func (q *inquest) count(is func(*watchdog.Testimony) bool) (n int) {
	for _, name := range q.voters() {
		if t := q.said[name]; t != nil && is(t) {
			n++
		}
	}
	return n
}

func (q *inquest) majority() (seen, why, cure string) {
	n := q.count(func(*watchdog.Testimony) bool { return true })
	if q.old != nil {
		n++
	}
	if seen = fmt.Sprintf("%d of %d", n, len(q.voters())); n <= len(q.voters())/2 {
		return seen, "no majority of the sidecars answers, so it may be alive beyond a cut", majorityCure
	}
	return seen, "", ""
}

// closed says that the old primary takes no writes: by its sidecar's word, or as a majority that
// renews its lease no more has waited for the end of that.
func (q *inquest) closed() bool {
	if q.old != nil && q.old.Closed && q.old.Epoch == q.record.Epoch {
		return true
	}
	over := func(t *watchdog.Testimony) bool { return t.Epoch == q.record.Epoch && t.Signs.Promised == 0 }
	return q.count(over) > len(q.voters())/2
}

// unaware are the nodes that have yet to do their part in ending the lease.
func (q *inquest) unaware() (names []string) {
	if q.old != nil && (q.old.Epoch != q.record.Epoch || !q.old.Closed) {
		names = append(names, q.record.Node)
	}
	for name, t := range q.said {
		if t.Epoch != q.record.Epoch || slices.ContainsFunc(q.replicas, func(r *replica) bool { return r.name == name && receivesFrom(q.record.Server, &r.Observation) }) {
			names = append(names, name)
		}
	}
	return names
}

// receiving says that what the replicas have may still grow.
func (q *inquest) receiving() bool {
	return slices.ContainsFunc(q.replicas, func(r *replica) bool { return receivesFrom(q.record.Server, &r.Observation) })
}

func (q *inquest) brakes() (seen, why, cure string) {
	const byWord = "`resilver switch` fails it over"
	if q.order.By != "" {
		return "by " + q.order.By, "", ""
	}
	if q.record.Stage() == state.StageEnding {
		return "it is under way", "", ""
	}
	if !q.auto {
		return "policy", cmp.Or(q.unless.Object, "policy.failover is never"), byWord
	}
	if p, paused := q.pause(q.record.Node); paused {
		return "paused", "resilver is paused by " + p.By, byWord + "; or " + p.Cure()
	}
	if at := q.record.Lease.Unwhole; !at.IsZero() && time.Since(at.Time) < againAfter {
		return "a second one", "it is the second failover since " + at.String() + ", and not all nodes had followed after the first", byWord
	}
	return "none", "", ""
}

// pause is one that holds for a node.
func (q *inquest) pause(node string) (watchdog.Pause, bool) {
	i := slices.IndexFunc(q.group.Pauses, func(p watchdog.Pause) bool { return p.Node == "" || p.Node == node })
	if i < 0 {
		return watchdog.Pause{}, false
	}
	return q.group.Pauses[i], true
}

// fenced refuses where nobody may have been there to close the server: it has answered when both that hold
// its lease were silent, or no sidecar that runs now has ever heard that it was open under one.
func (q *inquest) fenced() (seen, why, cure string) {
	cure = "start " + q.record.Node + "; or make sure that its server is down or closed, then `resilver switch --override fenced`"
	greeted, answered := q.newest(func(s watchdog.Signs) *time.Duration { return s.Greeted })
	renewed, _ := q.newest(func(s watchdog.Signs) *time.Duration { return &s.Unrenewed })
	switch {
	case q.last() == nil:
		return "not known", "no sidecar has heard of it since its own start, so it may only be starting, too", cure
	case answered && greeted+q.record.Lease.TTL()/4 < renewed && q.old == nil:
		return "not known", "its server has gone on without anybody to close it, and may be open beyond a cut", cure
	}
	return "by its lease", "", ""
}

func (q *inquest) rival() (seen, why, cure string) {
	for _, name := range slices.Sorted(maps.Keys(q.said)) {
		obs := &q.said[name].Observation
		if src := obs.Source(); obs.Writable() && (src == nil || src.Applier.Running == state.ThreadStopped) {
			c := state.Condition{ID: state.KeptClosed, Node: name}
			return name, name + " accepts writes and follows nobody", c.Cure()
		}
	}
	return "none", "", ""
}

func (q *inquest) candidate() (seen, why, cure string) {
	if q.next != "" {
		return q.next, "", ""
	}
	var reasons []string
	for _, name := range q.members {
		i := slices.IndexFunc(q.replicas, func(r *replica) bool { return r.name == name })
		switch {
		case name == q.record.Node || q.order.To != "" && name != q.order.To:
		case i < 0:
			reasons = append(reasons, name+" does not answer")
		default:
			reasons = append(reasons, name+": "+cmp.Or(q.replicas[i].unfit, "the replicas have different transactions, and none has all"))
		}
	}
	return "none", "no replica fits (" + strings.Join(reasons, "; ") + ")", "start " + q.record.Node + ", or mend a replica; or promote one by hand (docs/failover.md), and `resilver accept --role-only NODE`"
}

// sets counts GTID sets.
type sets interface {
	GTIDBeyond(ctx context.Context, set string, id uint32, primary state.Observation) (string, error)
	GTIDUnion(ctx context.Context, a, b string) (string, error)
}

// counter keeps the first error of many questions.
type counter struct {
	sets
	ctx context.Context //nolint:containedctx // it lives for one comparison
	err error
}

func (c *counter) union(a, b string) (set string) {
	if a == "" || b == "" || a == b {
		return cmp.Or(a, b)
	}
	if c.err == nil {
		set, c.err = c.GTIDUnion(c.ctx, a, b)
	}
	return set
}

// beyond is what of a set a server would lack that has executed another.
func (c *counter) beyond(set string, obs state.Observation, executed string) (rest string) {
	if obs.Executed = executed; c.err == nil && set != "" && set != executed {
		rest, c.err = c.GTIDBeyond(c.ctx, set, 0, obs)
	}
	return rest
}

// compare finds who takes over, and with what.
func (q *inquest) compare(ctx context.Context, by sets) error {
	c := &counter{sets: by, ctx: ctx}
	for _, name := range q.members {
		if t := q.said[name]; t != nil && t.Observation.Reachable && (t.Report.Progress == nil || !t.Report.Progress.Leaving()) {
			q.replicas = append(q.replicas, q.weigh(c, name, t))
		}
	}
	has := func(r *replica, set string) bool { return c.beyond(set, r.Observation, r.reach) == "" }
	givers := slices.DeleteFunc(slices.Clone(q.replicas), func(r *replica) bool { return r.keeps != "" })
	fullest := slices.DeleteFunc(slices.Clone(givers), func(r *replica) bool {
		return slices.ContainsFunc(givers, func(other *replica) bool { return !has(r, other.reach) })
	})
	next := q.choose(fullest)
	if next == nil {
		return c.err
	}
	if len(fullest) == 0 { // an operator has named it
		fullest = []*replica{next}
	}
	q.next = next.name
	want := fullest[0].reach
	executed := func(r *replica) bool { return c.beyond(want, r.Observation, r.Observation.Executed) == "" }
	if q.applied = executed(next); !slices.Contains(fullest, next) {
		src := next.Observation.Source()
		i := slices.IndexFunc(fullest, executed)
		if i >= 0 && (src == nil || src.Receiver.Running != state.ThreadRunning || src.UUID != fullest[i].Observation.ServerUUID) {
			q.fetches = fullest[i].name
		}
	}
	q.findLoss(c, fullest[0])
	q.findStale(c, fullest[0])
	return c.err
}

// findLoss names what is known to be, and that the fullest does not get.
func (q *inquest) findLoss(c *counter, fullest *replica) {
	if last := q.last(); last != nil {
		q.lacks, q.stuck = c.beyond(last.Executed, fullest.Observation, fullest.reach), "no replica that answers has received them"
	}
	for _, r := range q.replicas {
		if more := c.beyond(r.holds, fullest.Observation, fullest.reach); more != "" {
			q.lacks, q.stuck = c.union(q.lacks, more), r.name+" has them, but "+cmp.Or(r.keeps, "does not apply them")
		}
	}
}

// weigh says what a server has, and what it is good for.
func (q *inquest) weigh(c *counter, name string, t *watchdog.Testimony) *replica {
	obs, s := &t.Observation, t.State(name, q.record.Node)
	r := &replica{name: name, Testimony: t, holds: obs.Executed, reach: obs.Executed}
	own, received := s.Has(state.OwnTransactions), ""
	if last := q.last(); last != nil {
		since := c.beyond(obs.Executed, state.Observation{Replicated: last.Replicated, ServerID: last.ServerID}, last.Executed)
		own = !state.WrittenBy(since, q.record.Server)
	}
	src := obs.Source()
	if src != nil {
		received = src.Retrieved
		if r.holds = c.union(obs.Executed, received); src.Applier.Running == state.ThreadRunning && src.Delay == 0 {
			r.reach = r.holds
		}
	}
	switch {
	case own:
		r.holds, r.keeps = received, "it has transactions of its own"
	case s.Has(state.Filtered): // whose logs name what it has left out
		r.keeps = "it has replication filters"
	case !obs.LogBin || !obs.LogUpdates:
		r.keeps = "its binary logs lack what it replicates"
	case len(obs.Sources) > 1:
		r.keeps = "it has several sources"
	}
	// A replica that crashed is still better than no primary: it ranks last.
	s.Conditions = slices.DeleteFunc(s.Conditions, func(c state.Condition) bool { return c.ID == state.CrashUnverified })
	against := s.AgainstTakingOver()
	p, paused := q.pause(name)
	switch {
	case r.keeps != "" || q.passed[name] != "":
		r.unfit = cmp.Or(r.keeps, q.passed[name])
	case against.ID != "":
		r.unfit = against.Words()
	case obs.Writable():
		r.unfit = "it accepts writes already"
	case src != nil && src.Applier.Running != state.ThreadRunning:
		r.unfit = "its applier stands"
	case t.Report.Progress != nil && !t.Report.Progress.Drill():
		r.unfit = "it is being rebuilt"
	case paused && p.Node != "" && q.order.To != name:
		r.unfit = "it is paused by " + p.By
	case q.record.Lease.SemiSync != nil && !t.Duties.Awaits:
		r.unfit = "it has no source's side of semi-sync"
	}
	return r
}

// choose takes the one that was named, or else the best.
func (q *inquest) choose(fullest []*replica) *replica {
	fit := slices.DeleteFunc(slices.Clone(q.replicas), func(r *replica) bool {
		return r.unfit != "" || q.order.To != "" && r.name != q.order.To
	})
	if len(fit) == 0 || len(fullest) == 0 && (q.order.To == "" || !q.order.Lose) {
		return nil
	}
	return q.best(fit, fullest)
}

// best prefers, in this order, a replica that has not crashed, that the others can replicate from,
// that is not far behind, that is in the primary's zone, and that has received everything.
func (q *inquest) best(fit, fullest []*replica) *replica {
	rank := func(r *replica) (rank []int) {
		lag := r.Report.LagSeconds
		for _, against := range []bool{lag != nil && *lag > q.maxLag.Seconds(), r.Report.Zone != q.view.Nodes[q.record.Node].Zone, !slices.Contains(fullest, r)} {
			rank = append(rank, map[bool]int{true: 1}[against])
		}
		return append([]int{map[bool]int{true: 1}[unverified(r.Testimony)], r.Observation.VersionNumber / 100}, rank...)
	}
	return slices.MinFunc(fit, func(a, b *replica) int { return slices.Compare(rank(a), rank(b)) })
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
