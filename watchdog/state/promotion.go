package state

import (
	"slices"
	"time"
)

// promotion is what this node remembers to know whether its own server is being promoted; by
// that each node's report says so, and NextPrimary goes by the reports. It tells a server that is being promoted from others that a statement has opened: one
// whose place another has taken meanwhile, and a replica that is looked after.
type promotion struct {
	closed   bool     // it was seen closed, or replicating, since it last was the primary
	below    []string // who replicated from it then
	open     bool     // it accepted writes at the last look, and no other had taken its place
	beside   bool     // it has accepted writes since before another took its place
	promoted bool     // at the last look a statement had opened it to make it the primary
}

// follow goes on with a look. former are the ids of the servers that were the primary before.
func (r *promotion) follow(v View, former []string, obs *Observation, fresh time.Duration) {
	r.promoted = r.promotes(v, former, obs, fresh)
}

func (r *promotion) promotes(v View, former []string, obs *Observation, fresh time.Duration) bool {
	is, was := v.Primary != nil && v.Primary.Server == obs.ServerUUID, slices.Contains(former, obs.ServerUUID)
	if obs.Writable() && was && r.open {
		r.closed, r.beside = false, true
	}
	if obs.Reachable {
		r.open, r.beside = obs.Writable() && !was, r.beside && obs.Writable() && was
	}
	switch replicates := func(s SourceStatus) bool { return s.Receiver.Running == ThreadRunning }; {
	case !obs.Reachable:
		return false
	case !obs.Writable(), !is && slices.ContainsFunc(obs.Sources, replicates):
		r.closed, r.below = true, obs.Attached
		return false
	case is:
		r.closed = false
	case len(obs.Sources) > 0 && v.PrimaryAvailable(fresh) && !r.gains(obs):
		return false // its threads are stopped for a while, and its own replicas stay
	}
	return obs.MadeWritable && (r.closed || !was)
}

// overtaken says that a server which a statement has opened is not being promoted: another has
// taken its place since, or an operator has named that one.
func (r *promotion) overtaken(l ClusterRecord) bool {
	return r.beside || !r.closed && l.Primary != nil && l.Primary.By != ""
}

// gains says that another replica has come since it was closed.
func (r *promotion) gains(obs *Observation) bool {
	return r.closed && slices.ContainsFunc(obs.Attached, func(id string) bool { return !slices.Contains(r.below, id) })
}

// run is what of a server's present run others have to know: where two servers accept writes,
// who was opened in whose absence tells a promotion from a replica that is looked after.
type run struct {
	started time.Time
	before  time.Time // since when it was down before that; zero: not known
	opened  time.Time // when a statement had it accept writes; zero: none has
	down    time.Time // since when it is; zero: it is not
}

// SameStart says that two looks tell of one start of a server, which they count in whole seconds.
func SameStart(a, b time.Time) bool { return a.Sub(b).Abs() <= 2*time.Second }

// next goes on with a look at the server, whose last answer was last. Its machine began when
// nothing could have outlived that: a sidecar that was silent says nothing of its server.
func (r run) next(last, obs *Observation, began time.Time) run {
	if !obs.Reachable {
		if obs.Failure == FailureDown && r.down.IsZero() {
			r.down = obs.At
		}
		return r
	}
	first := r.started.IsZero() // of this process
	if !SameStart(obs.StartedAt, r.started) {
		before := r.down
		if first && !last.At.IsZero() && last.At.Before(began) {
			before = last.At
		}
		if r = (run{started: obs.StartedAt}); before.Before(obs.StartedAt) {
			r.before = before
		}
	}
	r.down = time.Time{}
	switch {
	case !obs.MadeWritable:
		r.opened = time.Time{}
	case r.opened.IsZero() && first: // nobody saw it
		r.opened = r.started
	case r.opened.IsZero():
		r.opened = obs.At
	}
	return r
}

// away says that the server had run before, and was down for a while.
func (r run) away() bool { return !r.before.IsZero() }

// tell notes it in a report, as ages: clocks differ.
func (r run) tell(out *Report, now time.Time) {
	if r.started.IsZero() {
		return
	}
	out.UptimeSeconds = now.Sub(r.started).Seconds()
	if r.away() {
		out.DowntimeSeconds = r.started.Sub(r.before).Seconds()
	}
	if !r.opened.IsZero() {
		out.WritableSeconds = now.Sub(r.opened).Seconds()
	}
}

// ago is how long ago something was by now that was so many seconds ago when n told it.
func (n *NodeView) ago(seconds float64) time.Duration {
	return n.Age + time.Duration(seconds*float64(time.Second))
}

// justBack is for how long a server that has come back gives way to one that a statement has
// opened meanwhile. Who has served longer than that stays.
const justBack = time.Minute

// RestartConditions finds that the server, as it was seen at that time, has just come back, and that a
// statement has opened another meanwhile; one that was open before is no new primary.
func (m *Memory) RestartConditions(v View, at time.Time, fresh time.Duration) []Condition {
	if !m.run.opened.IsZero() || !m.run.away() || at.Sub(m.run.started) >= justBack {
		return nil
	}
	opened := v.NamesWhere(func(name string, n NodeView) bool {
		return name != v.Self && v.promoted(n, fresh) && n.WritableSeconds > 0 && n.ago(n.WritableSeconds) <= at.Sub(m.run.before)
	})
	if len(opened) == 0 {
		return nil
	}
	return []Condition{{ID: JustRestarted, Node: opened[0]}}
}

// inAbsenceOf says that a statement has opened n while was did not run, which has just come back and
// accepts writes as it is started.
func (n *NodeView) inAbsenceOf(was NodeView) bool {
	const apart = 3 * time.Second // both are told by looks, and in whole seconds
	opened, started := n.ago(n.WritableSeconds)+apart, was.ago(was.UptimeSeconds)
	return n.WritableSeconds > 0 && was.WritableSeconds == 0 && was.DowntimeSeconds > 0 && started < justBack && opened >= started && opened <= started+apart+time.Duration(was.DowntimeSeconds*float64(time.Second))
}
