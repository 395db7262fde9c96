package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/watchdog"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// check is one guard of a switch. It says what it has seen, or why it refuses and what ends that.
type check struct {
	id, want    string
	overridable bool
	judge       func(f *facts) (seen, why, cure string)
}

// The guards: of the cluster, of the next primary itself, and those that need its answer.
var (
	ofCluster = []check{
		{"lease", "free", false, (*facts).lease},
		{"primary", "open, and without a source", false, (*facts).primary},
		{"starts-closed", "closed to writers after its next start", false, (*facts).startsClosed},
	}
	candidate   = check{"candidate", "a whole replica that lags little", false, (*facts).candidate}
	ofCandidate = []check{
		{"own-transactions", "none", true, (*facts).ownTransactions},
		{"series", "none older among the others", true, (*facts).series},
		{"followers", "all can follow", true, (*facts).followers},
		{"semi-sync", "as at the primary", false, (*facts).semiSync},
		{"events", "as at the primary", false, (*facts).events},
	}
)

// Overridable are the ids of the guards that an operator may let fail.
func Overridable() (ids []string) {
	for _, c := range ofCandidate {
		if c.overridable {
			ids = append(ids, c.id)
		}
	}
	return append(ids, guardFenced)
}

// facts are what the guards go by.
type facts struct {
	self, next string
	nodes      []string // all, in order
	standings  map[string]answer[watchdog.Standing]
	group      watchdog.LeaseState
	maxLag     time.Duration
	closes     answer[bool]   // this server will start closed
	beyond     answer[string] // what only the next one has
}

// standingLimit bounds the questions to a node, among which is a login at the next primary.
const standingLimit = 10 * time.Second

// plan weighs the node that was named, or one after the other until one fits.
func (k *Keeper) plan(ctx context.Context, r *state.PrimaryRecord, o watchdog.SwitchOrder) (f *facts, out watchdog.Switched) {
	v := k.o.View()
	names := []string{o.To}
	if o.To == "" {
		names = preferred(v)
	}
	var closes answer[bool]
	closes.is, closes.err = k.o.Manager.MayStartClosed(ctx, k.o.Server.Observe(ctx))
	var passedOver []watchdog.Candidate
	for i, name := range names {
		next := k.gather(ctx, v, name)
		next.closes = closes
		cluster, own := next.judge(o.Override)
		if fits := len(watchdog.Failing(own)) == 0; fits || i == 0 {
			f, out = next, watchdog.Switched{From: r.Node, To: name, Guards: append(cluster, own...)}
			if fits {
				out.Steps, out.Warnings = f.steps(), f.warnings()
				break
			}
		}
		c := watchdog.Candidate{Name: name}
		for _, g := range watchdog.Failing(own) {
			c.Reasons = append(c.Reasons, g.Reason)
		}
		passedOver = append(passedOver, c)
	}
	out.PassedOver = slices.DeleteFunc(passedOver, func(c watchdog.Candidate) bool { return c.Name == out.To })
	if f == nil {
		out = watchdog.Switched{From: r.Node, Guards: []watchdog.Guard{{ID: candidate.id, Want: candidate.want, Verdict: watchdog.Fail,
			Reason: "there is no other node", Cure: "add a replica: docs/install.md"}}}
	}
	return f, out
}

// preferred are the other nodes: first those that are there, of these those of this one's zone, where
// its clients are, and then by their lag.
func preferred(v state.View) []string {
	rank := func(name string) []int {
		n, rank := v.Nodes[name], []int{1, 1, 1 << 30}
		if n.Alive && n.Reachable {
			rank[0] = 0
		}
		if n.Zone == v.Nodes[v.Self].Zone {
			rank[1] = 0
		}
		if n.LagSeconds != nil {
			rank[2] = int(*n.LagSeconds)
		}
		return rank
	}
	names := v.Which(func(name string, _ state.NodeView) bool { return name != v.Self })
	slices.SortStableFunc(names, func(a, b string) int { return slices.Compare(rank(a), rank(b)) })
	return names
}

func (k *Keeper) gather(ctx context.Context, v state.View, next string) *facts {
	f := &facts{self: k.o.Node, next: next, nodes: v.Names(), group: k.o.Group.State(), maxLag: k.o.MaxLag()}
	f.standings = each(f.nodes, func(node string) (watchdog.Standing, error) {
		ctx, cancel := context.WithTimeout(ctx, standingLimit)
		defer cancel()
		if node == k.o.Node {
			return k.Standing(ctx, next)
		}
		return k.o.Peers.Party(node).Standing(ctx, next)
	})
	// The primary is looked at last: it has all by then that it had given the other.
	target, own := f.standings[next].is.Observation, k.o.Server.Observe(ctx)
	if f.beyond.err = errors.New(own.Err); own.Reachable {
		f.beyond.is, f.beyond.err = k.o.Server.GTIDBeyond(ctx, target.Executed, target.ServerID, own)
	}
	return f
}

// judge gives the verdicts.
func (f *facts) judge(override []string) (cluster, next []watchdog.Guard) {
	verdicts := func(checks ...check) (out []watchdog.Guard) {
		for _, c := range checks {
			g := watchdog.Guard{ID: c.id, Want: c.want, Overridable: c.overridable, Verdict: watchdog.Pass}
			switch g.Value, g.Reason, g.Cure = c.judge(f); {
			case g.Reason == "":
			case c.overridable && slices.Contains(override, c.id):
				g.Reason, g.Cure = "overridden: "+g.Reason, ""
			case c.overridable:
				g.Verdict, g.Cure = watchdog.Fail, g.Cure+"; or `resilver switch "+quote.Shell(f.next)+" --override "+c.id+"`"
			default:
				g.Verdict = watchdog.Fail
			}
			out = append(out, g)
		}
		return out
	}
	if next = verdicts(candidate); f.target().Observation.Reachable && f.own().Observation.Reachable {
		next = append(next, verdicts(ofCandidate...)...)
	}
	return verdicts(ofCluster...), next
}

func (f *facts) own() *watchdog.Standing    { return new(f.standings[f.self].is) }
func (f *facts) target() *watchdog.Standing { return new(f.standings[f.next].is) }

// which names the nodes that have answered so.
func (f *facts) which(is func(node string, s *watchdog.Standing) bool) []string {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(node string) bool {
		a := f.standings[node]
		return a.err != nil || !is(node, &a.is)
	})
}

func (f *facts) answering() []string {
	return f.which(func(string, *watchdog.Standing) bool { return true })
}

func (f *facts) following() []string {
	return f.which(func(_ string, s *watchdog.Standing) bool { return s.Follows })
}

func (f *facts) lease() (seen, why, cure string) {
	switch g := f.group; {
	case len(g.Awaited) > 0:
		return "older rules", state.AwaitedText(g.Awaited), "update the sidecars"
	case len(g.KeptOut) > 0:
		return "older rules", state.KeptOutText(g.KeptOut[0]), "update the sidecars"
	case g.Primary.Switching():
		return "a switch", g.Primary.Switch.Condition().Words(), "passes by itself; `resilver status` says what it waits for"
	case g.Lease != nil:
		return "held", fmt.Sprintf("%s holds it, for %s %s", g.Lease.Holder, g.Lease.Trigger, g.Lease.ID), "passes by itself when that ends; `resilver cancel` there ends a copy"
	}
	return "free", "", ""
}

func (f *facts) primary() (seen, why, cure string) {
	switch obs, err := f.own().Observation, f.standings[f.self].err; {
	case err != nil:
		return "unknown", f.self + ": " + err.Error(), "mend that; where the primary is dead, promote a replica as docs/failover.md says"
	case obs.ServerUUID != f.group.Primary.Server:
		return "another server", f.self + " is another server than the one on record", "`resilver accept --role-only " + quote.Shell(f.self) + "`"
	case !obs.Writable():
		return "read-only", f.self + " is read-only", "`resilver open` there"
	case len(obs.Sources) > 0:
		return "has a source", f.self + " has a source itself", "`STOP REPLICA; RESET REPLICA ALL` there"
	case obs.GroupMember:
		return "in a group", f.self + " is a member of a replication group", "none of resilver's: the group chooses its primary"
	}
	return f.self, "", ""
}

const startClosed = "add `read_only=ON` (MySQL: `super_read_only=ON`) to its option file, and remove a `read_only` that `SET PERSIST` has left"

func (f *facts) startsClosed() (seen, why, cure string) {
	switch {
	case f.closes.err != nil:
		return "unknown", "how " + f.self + " starts next is not known: " + f.closes.err.Error(), "`resilver doctor` there names the cause"
	case !f.closes.is:
		return "open", "after its next start " + f.self + " would accept writes beside the new primary", startClosed
	}
	return "closed", "", ""
}

func (f *facts) candidate() (seen, why, cure string) {
	if err := f.standings[f.next].err; err != nil {
		return "unknown", err.Error(), "start or update its sidecar, and start its server"
	}
	t := f.target()
	obs, s := &t.Observation, t.State(f.next, f.self)
	for _, c := range s.Against(state.Read | state.Give | state.Rely | state.Lead | state.Prefer) {
		// It has to catch up in a moment, which proves more; and what it has of its own is asked anew.
		if c.ID != state.Recovering && c.ID != state.OwnTransactions && c.ID != state.Standstill {
			return string(c.ID), f.next + ": " + s.Says(c), cmp.Or(c.Cure(), "name another node; `resilver status` says more")
		}
	}
	switch {
	case obs.Source() == nil || obs.Source().Receiver.Running != state.ThreadRunning || obs.Source().Applier.Running != state.ThreadRunning:
		return "no replica", f.next + " does not replicate", "`resilver plan` there says why"
	case obs.Writable():
		return "open", f.next + " accepts writes already", "`SET GLOBAL read_only=ON` there"
	case !obs.LogBin || !obs.LogUpdates:
		return "no logs", "the binary logs of " + f.next + " lack what it replicates", "set `log_bin` and `log_slave_updates` in its option file, and restart it"
	case s.Lag.Behind > f.maxLag:
		return "behind", fmt.Sprintf("%s is %s behind, allowed are %s (verify.max_lag)", f.next, state.Took(s.Lag.Behind), state.Took(f.maxLag)), "passes when it has caught up"
	}
	return f.next + ", " + state.Took(s.Lag.Behind) + " behind", "", ""
}

func (f *facts) ownTransactions() (seen, why, cure string) {
	switch {
	case f.beyond.err != nil:
		return "unknown", "whether " + f.next + " has transactions of its own is not known: " + f.beyond.err.Error(), "try again"
	case f.beyond.is != "":
		return f.beyond.is, f.next + " has transactions that the primary lacks, which would reach all nodes: " + state.Short(f.beyond.is), "`resilver rejoin` there takes them back"
	}
	return "none", "", ""
}

func (f *facts) series() (seen, why, cure string) {
	t := &f.target().Observation
	seen = series.Engine(t.Flavor) + " " + series.Number(t.VersionNumber/100)
	older := f.which(func(_ string, s *watchdog.Standing) bool {
		return s.Observation.Flavor != t.Flavor || s.Observation.VersionNumber/100 < t.VersionNumber/100
	})
	if len(older) > 0 {
		return seen, fmt.Sprintf("%s is %s, which %s may not be able to follow", f.next, seen, strings.Join(older, ", ")), "upgrade the replicas first, and the old primary right after the switch"
	}
	return seen, "", ""
}

func (f *facts) followers() (seen, why, cure string) {
	seen = strings.Join(f.following(), ", ")
	for _, node := range f.following() {
		if stays := f.standings[node].is.Stays; stays != "" {
			return seen, fmt.Sprintf("%s could not follow %s: %s", node, f.next, stays), "mend that"
		}
	}
	return seen, "", ""
}

// acknowledging are the nodes that will, of those that have answered.
func (f *facts) acknowledging() []string {
	return f.which(func(node string, s *watchdog.Standing) bool {
		return node != f.next && (node == f.self && s.Duties.Acknowledges || s.Observation.SemiSync.Replica)
	})
}

func (f *facts) semiSync() (seen, why, cure string) {
	own := f.own()
	if own.Duties.SemiSync == nil {
		return "off", "", ""
	}
	const load = "load both plugins of semi-sync on all nodes, by `plugin_load_add` and INSTALL PLUGIN"
	left := slices.DeleteFunc(f.acknowledging(), func(node string) bool {
		s := f.standings[node].is
		return s.Stays != "" || !s.Follows && (s.Observation.Source() == nil || s.Observation.Source().UUID != f.target().Observation.ServerUUID)
	})
	seen = "acknowledged by " + cmp.Or(strings.Join(left, ", "), "nobody")
	switch wants := own.Observation.SemiSync.Wants; {
	case !f.target().Duties.Awaits:
		return seen, f.next + " has no source's side of semi-sync", load
	case len(left) < wants:
		return seen, fmt.Sprintf("%d replicas would acknowledge, and commits wait for %d", len(left), wants), load + "; or let another replica acknowledge"
	}
	return seen, "", ""
}

// maxEvents bounds what the record carries.
const maxEvents = 2000

func (f *facts) events() (seen, why, cure string) {
	own, next := f.own().Duties, f.target().Duties
	seen = strconv.Itoa(len(own.Events)) + " enabled"
	switch {
	case len(own.Events) == 0:
	case len(own.Events) > maxEvents:
		return seen, fmt.Sprintf("a switch moves %d events at most", maxEvents), "switch by hand: docs/failover.md"
	case own.Grant+next.Grant != "":
		return seen, "the sidecar's account may not alter events", "run as root at the primary: " + cmp.Or(own.Grant, next.Grant)
	case own.Scheduler != next.Scheduler:
		return seen, fmt.Sprintf("event_scheduler is not the same on %s and %s", f.self, f.next), "set it alike, by `SET GLOBAL event_scheduler` and in the option files"
	}
	return seen, "", ""
}

// switchOf is the record of the switch as it begins.
func (f *facts) switchOf(r *state.PrimaryRecord, by string) state.Switch {
	own := f.own().Duties
	s := state.Switch{Begun: r.Epoch, Stage: state.StageClosing, From: r.Node, FromServer: r.Server, To: f.next, By: by, Again: r.Switched(), Events: own.Events, SemiSync: own.SemiSync}
	if s.SemiSync == nil {
		return s
	}
	s.Acknowledge = append(f.which(func(_ string, s *watchdog.Standing) bool { return s.Observation.SemiSync.Replica }), f.self)
	for _, node := range f.nodes {
		if f.standings[node].err != nil && r.Switch != nil && slices.Contains(r.Switch.Acknowledge, node) {
			s.Acknowledge = append(s.Acknowledge, node)
		}
	}
	s.Acknowledge = slices.Compact(slices.Sorted(slices.Values(s.Acknowledge)))
	return s
}

// steps say what the switch does.
func (f *facts) steps() []string {
	own := f.own().Duties
	steps := []string{"wait until " + f.next + " has caught up; no rebuild begins from then on"}
	add := func(is bool, format string, args ...any) {
		if is {
			steps = append(steps, fmt.Sprintf(format, args...))
		}
	}
	add(len(own.Events) > 0, "disable the events on %s (%d)", f.self, len(own.Events))
	add(true, "close %s to writers, and end the sessions of its clients", f.self)
	add(len(own.Privileged) > 0, "block all writes on %s for %s, because some connected accounts bypass read_only", f.self, linger)
	add(true, "wait until %s has all of it, and record it as the primary; until then every failure opens %s again", f.next, f.self)
	add(true, "have %s follow %s", strings.Join(f.following(), ", "), f.next)
	add(own.SemiSync != nil, "turn semi-sync's source side off on %s and on on %s, and wait for replicas that acknowledge", f.self, f.next)
	add(true, "open %s to writers, and remove its source", f.next)
	add(len(own.Events) > 0, "enable these events on %s", f.next)
	for _, node := range f.nodes {
		add(f.standings[node].err != nil, "%s does not answer, and follows once it is back", node)
	}
	return steps
}

// warnings name the connected accounts that could go on writing to the old primary.
func (f *facts) warnings() []string {
	own := f.own().Duties
	if len(own.Privileged) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("read_only does not stop these connected accounts: %s. If they reconnect to %s after the switchover, their writes succeed there and never reach %s. Fix: run `%s` on the primary, then reconnect these clients.",
		strings.Join(own.Privileged, ", "), f.self, f.next, watchdog.RevokeReadOnlyBypass(own.Grantees))}
}
