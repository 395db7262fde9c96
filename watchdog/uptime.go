package watchdog

import "time"

// run is what of a server's present run others have to know: where two servers accept writes,
// who was opened in whose absence tells a promotion from a replica that is looked after.
type run struct {
	started time.Time
	before  time.Time // since when it was down before that; zero: not known
	opened  time.Time // when a statement had it accept writes; zero: none has
	down    time.Time // since when it is; zero: it is not
}

// next goes on with a look at the server, whose last answer was last. Its machine began when
// nothing could have outlived that: a sidecar that was silent says nothing of its server.
func (r run) next(last, obs *Observation, began time.Time) run {
	if !obs.Reachable {
		if obs.Trouble == TroubleDown && r.down.IsZero() {
			r.down = obs.At
		}
		return r
	}
	first := r.started.IsZero() // of this process
	if obs.StartedAt.Sub(r.started).Abs() > startsApart {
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
	case !obs.Opened:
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
	out.Up = now.Sub(r.started).Seconds()
	if r.away() {
		out.Away = r.started.Sub(r.before).Seconds()
	}
	if !r.opened.IsZero() {
		out.Open = now.Sub(r.opened).Seconds()
	}
}

// ago is how long ago something was by now that was so many seconds ago when n told it.
func (n *NodeView) ago(seconds float64) time.Duration {
	return n.Age + time.Duration(seconds*float64(time.Second))
}

// justBack is for how long a server that has come back gives way to one that a statement has
// opened meanwhile. Who has served longer than that stays.
const justBack = time.Minute

// CameBack finds that the server, as it was seen at that time, has just come back, and that a
// statement has opened another meanwhile; one that was open before is no new primary.
func (m *Memory) CameBack(v View, at time.Time, fresh time.Duration) []Condition {
	if !m.run.opened.IsZero() || !m.run.away() || at.Sub(m.run.started) >= justBack {
		return nil
	}
	opened := v.which(func(name string, n NodeView) bool {
		return name != v.Self && v.promoted(n, fresh) && n.Open > 0 && n.ago(n.Open) <= at.Sub(m.run.before)
	})
	if len(opened) == 0 {
		return nil
	}
	return []Condition{{ID: JustBack, Node: opened[0]}}
}

// inAbsenceOf says that a statement has opened n while was did not run, which has just come back and
// accepts writes as it is started.
func (n *NodeView) inAbsenceOf(was NodeView) bool {
	const apart = 3 * time.Second // both are told by looks, and in whole seconds
	opened, started := n.ago(n.Open)+apart, was.ago(was.Up)
	return n.Open > 0 && was.Open == 0 && was.Away > 0 && started < justBack && opened >= started && opened <= started+apart+time.Duration(was.Away*float64(time.Second))
}
