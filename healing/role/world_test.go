package role

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// world is three modelled servers and their group, around real Keepers. Whatever one of these asks
// is a step, before which a client writes wherever it can, and at which something may go wrong.
type world struct {
	t         *testing.T
	mu        sync.Mutex
	running   sync.WaitGroup
	life      context.Context
	nodes     []*node
	record    *state.PrimaryRecord
	lease     *watchdog.Holding
	semiSync  bool
	opens     bool // policy.open_primary; db1's option file leaves it open otherwise
	overruled bool // by an operator, so that two may be open for a moment
	written   int  // acknowledged rows: they are numbered
	story     []string
	// trouble is asked at each step; nil: there is none.
	trouble func(n *node) mishap
}

// node is a server, and its sidecar.
type node struct {
	w    *world
	name string

	down, open, shut, locked bool
	started                  time.Time
	startsClosed             bool // by its manager
	rows                     []int
	source                   *node
	halted                   bool
	awaits, acknowledges     bool
	runsEvent                bool
	lossy                    bool      // a crash may cost it rows
	stalled                  time.Time // until when it receives nothing
	version                  int
	conditions               []state.Condition
	duties                   func(*watchdog.Duties)
	stays                    error

	sidecar *sidecar  // nil: it does not run
	cut     time.Time // until when it reaches nobody
	known   *state.PrimaryRecord
	note    Note
}

// sidecar is one process. One that was killed may run on here, and has no effect.
type sidecar struct {
	*node
	keeper *Keeper
	end    context.CancelFunc
}

// mishap is what goes wrong at a step.
type mishap struct {
	name  string
	to    func(w *world, at *node) // with the world's lock
	pause time.Duration
	// lost says that what is asked does not arrive, unanswered that its answer does not, and late
	// that a proposal takes effect after its asker has given up.
	lost, unanswered, late bool
}

var errLost = errors.New("no answer")

func newWorld(t *testing.T, semiSync, opens bool) *world {
	ctx, cancel := context.WithCancel(t.Context())
	w := &world{t: t, life: ctx, semiSync: semiSync, opens: opens, record: &state.PrimaryRecord{Node: "db1", Server: "db1", Epoch: 1}}
	for _, name := range []string{"db1", "db2", "db3"} {
		w.nodes = append(w.nodes, &node{w: w, name: name, started: time.Now(), known: w.record, version: 90704})
	}
	db1 := w.nodes[0]
	db1.open, db1.runsEvent, db1.awaits = true, true, semiSync
	for _, n := range w.nodes[1:] {
		n.source, n.acknowledges = db1, semiSync
	}
	t.Cleanup(func() { cancel(); w.running.Wait() })
	w.with(func() {
		for _, n := range w.nodes {
			n.startSidecar()
		}
	})
	time.Sleep(2 * time.Second)
	return w
}

func (w *world) with(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
	w.check()
}

// after does something later, unless the world has ended.
func (w *world) after(d time.Duration, do func()) {
	w.running.Go(func() {
		select {
		case <-time.After(d):
			w.with(do)
		case <-w.life.Done():
		}
	})
}

func (w *world) fail(format string, args ...any) {
	if !w.t.Failed() {
		w.t.Errorf("%s, after:\n%s", fmt.Sprintf(format, args...), strings.Join(w.story[max(0, len(w.story)-120):], "\n"))
	}
}

func (w *world) named(name string) *node {
	return w.nodes[slices.IndexFunc(w.nodes, func(n *node) bool { return n.name == name })]
}

func (w *world) which(is func(*node) bool) (names []string) {
	for _, n := range w.nodes {
		if is(n) {
			names = append(names, n.name)
		}
	}
	return names
}

// check is what must hold at every instant.
func (w *world) check() {
	if w.overruled {
		return
	}
	if open := w.which(func(n *node) bool { return n.open }); len(open) > 1 {
		w.fail("%v are open", open)
	}
	if run := w.which(func(n *node) bool { return n.runsEvent }); len(run) > 1 {
		w.fail("%v run the event", run)
	}
	if lack := w.which(func(n *node) bool { return n.open && len(n.rows) != w.written }); len(lack) > 0 {
		w.fail("%v is open, and lacks acknowledged rows", lack)
	}
	if alone := w.which(func(n *node) bool { return n.open && w.semiSync && !n.awaits }); len(alone) > 0 {
		w.fail("%v is open without semi-sync", alone)
	}
}

// goOn has each replica receive, and then a client write: replicas are always behind.
func (w *world) goOn() {
	for _, n := range w.nodes {
		if n.receives() && !n.awaits && len(n.source.rows) > len(n.rows) {
			n.rows = slices.Clone(n.source.rows)
		}
	}
	for _, n := range w.nodes {
		if n.open {
			w.written++
			n.rows = append(n.rows, w.written)
		}
	}
}

func (n *node) receives() bool {
	return !n.down && n.source != nil && !n.halted && !n.source.down && time.Now().After(n.stalled)
}

func (n *node) killServer(back time.Duration) {
	if n.down {
		return
	}
	n.down, n.open, n.locked = true, false, false
	n.w.after(back, func() {
		first := n == n.w.nodes[0]
		n.down, n.shut, n.halted, n.started = false, false, false, time.Now()
		n.open = first && !n.w.opens && !n.startsClosed
		n.awaits, n.acknowledges = n.w.semiSync && first, n.w.semiSync && !first // by its option file
	})
}

func (n *node) killSidecar(back time.Duration) {
	if n.sidecar != nil {
		n.sidecar.end()
		n.sidecar, n.locked = nil, false
		n.w.after(back, n.startSidecar)
	}
}

func (n *node) startSidecar() {
	ctx, end := context.WithCancel(n.w.life)
	s := &sidecar{node: n, end: end}
	s.keeper = New(Options{
		Node: n.name, Server: s, Manager: s, Follower: s, Group: group{s}, Peers: peers{s}, View: n.view,
		Self:  func(ctx context.Context) watchdog.PeerState { return s.peerState(s.Observe(ctx)) },
		Opens: func() bool { return n.w.opens }, MaxLag: func() time.Duration { return 10 * time.Second },
		Look: func() {}, Confirmed: func(time.Time) {}, Note: n.note, Logger: slog.New(slog.DiscardHandler),
		Keep: func(note Note) {
			n.w.with(func() {
				if n.sidecar == s {
					n.note = note
				}
			})
		},
	})
	n.sidecar = s
	n.w.running.Go(func() { _ = s.keeper.Run(ctx) })
	n.w.running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			var obs state.Observation
			n.w.with(func() {
				if n.w.goOn(); n.inTouch() {
					n.known = n.w.record
				}
				obs = n.look()
			})
			s.keeper.Seen(obs)
		}
	})
}

func (n *node) reaches() bool { return n.sidecar != nil && time.Now().After(n.cut) }

func (n *node) inTouch() bool { return n.reaches() && len(n.w.which((*node).reaches)) >= 2 }

func (n *node) view() state.View {
	v := state.View{Self: n.name, Nodes: map[string]state.NodeView{}}
	n.w.with(func() {
		for _, other := range n.w.nodes {
			v.Nodes[other.name] = state.NodeView{Report: state.Report{Node: other.name, Reachable: !other.down}, Alive: other.sidecar != nil}
		}
	})
	return v
}

func (n *node) look() state.Observation {
	if n.down {
		return state.Observation{At: time.Now(), Err: "down", Trouble: state.TroubleDown}
	}
	obs := state.Observation{At: time.Now(), Reachable: true, Flavor: "mysql", VersionNumber: n.version, ServerUUID: n.name, StartedAt: n.started,
		ReadOnly: !n.open, Opened: n.open && n.shut, Shut: !n.open && n.shut, LogBin: true, LogUpdates: true, Executed: strconv.Itoa(len(n.rows))}
	obs.SemiSync = state.SemiSync{On: n.awaits, Wants: 1, Replica: n.acknowledges && n.receives(),
		Clients: len(n.w.which(func(r *node) bool { return r.source == n && r.acknowledges && r.receives() }))}
	if n.source != nil {
		runs := state.ThreadStatus{Running: state.ThreadRunning}
		if n.halted {
			runs.Running = state.ThreadStopped
		}
		obs.Sources = []state.SourceStatus{{UUID: n.source.name, Receiver: runs, Applier: runs, AutoPosition: true, Lag: state.Lag{Known: true}}}
	}
	return obs
}

func (n *node) peerState(obs state.Observation) (p watchdog.PeerState) {
	n.w.with(func() {
		p = watchdog.PeerState{Observation: obs, Diagnosis: state.Diagnosis{Class: state.ClassHealthy}, Report: state.Report{Reachable: true, Conditions: n.conditions}}
	})
	return p
}

// step is one thing that a sidecar asks for.
func (s *sidecar) step(what string, do func() error) (err error) {
	var m mishap
	s.w.with(func() {
		if s.w.trouble != nil && s.node.sidecar == s {
			m = s.w.trouble(s.node)
		}
		if s.w.story = slices.Compact(append(s.w.story, strings.TrimSpace(s.name+" "+what+" "+strings.ToUpper(m.name)))); m.to != nil {
			m.to(s.w, s.node)
		}
	})
	time.Sleep(time.Millisecond + m.pause)
	s.w.with(func() {
		switch s.w.goOn(); {
		case s.node.sidecar != s, m.lost:
			err = errLost
		case m.late && strings.HasPrefix(what, "proposes"):
			err = errLost
			s.w.after(500*time.Millisecond, func() { _ = do() })
		default:
			if err = do(); m.unanswered {
				err = errLost
			}
		}
	})
	return err
}

// sql is a step at its server.
func (s *sidecar) sql(what string, do func() error) error {
	return s.step(what, func() error {
		if s.down {
			return errors.New("server is down")
		}
		return do()
	})
}

func (s *sidecar) set(what string, do func()) error {
	return s.sql(what, func() error { do(); return nil })
}

func (s *sidecar) Observe(context.Context) (obs state.Observation) {
	if err := s.set("looks", func() { obs = s.look() }); err != nil {
		return state.Observation{At: time.Now(), Err: err.Error()}
	}
	return obs
}

var nightly = state.Event{Schema: "shop", Name: "nightly"}

func (s *sidecar) Duties(context.Context) (d watchdog.Duties, err error) {
	err = s.set("reads its duties", func() {
		if d = (watchdog.Duties{Awaits: true, Acknowledges: true, Scheduler: true}); s.awaits {
			d.SemiSync = map[string]string{"timeout": "1000"}
		}
		if s.runsEvent {
			d.Events = []state.Event{nightly}
		}
		if s.duties != nil {
			s.duties(&d)
		}
	})
	return d, err
}

func (s *sidecar) GTIDBeyond(_ context.Context, set string, _ uint32, primary state.Observation) (string, error) {
	if own := number(set) - number(primary.Executed); own > 0 {
		return strconv.Itoa(own), nil
	}
	return "", nil
}

func number(position string) int { n, _ := strconv.Atoi(position); return n }

func (s *sidecar) Position(context.Context) (position string, err error) {
	err = s.set("reads its position", func() { position = strconv.Itoa(len(s.rows)) })
	return position, err
}

func (s *sidecar) Await(_ context.Context, position string, within time.Duration) error {
	for began, has := time.Now(), false; time.Since(began) < within; time.Sleep(time.Since(began)) {
		if err := s.set("waits", func() { has = len(s.rows) >= number(position) }); has || err != nil {
			return err
		}
	}
	return errors.New("it still lacks rows")
}

// closed is a session, which ends with its server.
type closed struct {
	*sidecar
	of time.Time
}

func (s *sidecar) Resign(context.Context) (watchdog.Resigned, error) {
	c := closed{sidecar: s}
	err := s.set("closes", func() { s.open, s.shut, s.locked, c.of = false, true, true, s.started })
	if err != nil {
		c.Release(s.w.life)
	}
	return c, err
}

func (c closed) Position(context.Context) (position string, err error) {
	err = c.sql("reads its last position", func() error {
		if position = strconv.Itoa(len(c.rows)); c.open || !c.started.Equal(c.of) {
			return errors.New("it is closed no more")
		}
		return nil
	})
	return position, err
}

func (c closed) Release(context.Context) { c.w.with(func() { c.locked = false }) }

func (s *sidecar) OpenToWriters(_ context.Context, semiSync map[string]string) error {
	return s.set("opens", func() { s.open, s.shut, s.awaits = true, true, s.awaits || semiSync != nil })
}

func (s *sidecar) RunEvents(_ context.Context, events []state.Event, run bool) error {
	return s.sql("alters events", func() error {
		if len(events) > 0 && s.runsEvent != run {
			if !s.open {
				return errors.New("it is read-only")
			}
			s.runsEvent = run
		}
		return nil
	})
}

func (s *sidecar) Acknowledge(context.Context) (anew bool, err error) {
	err = s.sql("acknowledges", func() error {
		if s.open {
			return errors.New("it is open")
		}
		anew, s.awaits, s.acknowledges = !s.acknowledges, false, true
		return nil
	})
	return anew, err
}

func (s *sidecar) StopReplica(context.Context) error {
	return s.set("stops replication", func() { s.halted = true })
}

func (s *sidecar) ResetSource(context.Context) error {
	return s.set("removes its source", func() { s.source = nil })
}

func (s *sidecar) Reconnect(context.Context) error { return s.set("connects anew", func() {}) }

func (s *sidecar) MayStartClosed(context.Context, state.Observation) (bool, error) { return true, nil }

func (s *sidecar) MayLack(time.Time) (may bool) {
	s.w.with(func() { may = s.lossy })
	return may
}

func (s *sidecar) StartClosed() error {
	return s.step("is to start closed", func() error { s.startsClosed = true; return nil })
}

func (s *sidecar) StartAsConfigured() error {
	return s.step("is to start as configured", func() error { s.startsClosed = false; return nil })
}

func (s *sidecar) Prepare(context.Context, string) error {
	return s.sql("prepares", func() error { return s.stays })
}

func (s *sidecar) Follow(_ context.Context, primary string) error {
	return s.sql("follows "+primary, func() error {
		p := s.w.named(primary)
		if s.open || s.locked || p.down || !p.reaches() || !s.reaches() || len(s.rows) > len(p.rows) {
			return errors.New("it cannot")
		}
		s.source, s.halted = p, false
		return nil
	})
}

// group is the group as a sidecar has it.
type group struct{ *sidecar }

func (g group) Primary() (r *state.PrimaryRecord) {
	g.w.with(func() { r = g.known })
	return r
}

func (g group) State() (s watchdog.LeaseState) {
	g.w.with(func() { s = watchdog.LeaseState{Primary: g.known, Lease: g.w.lease} })
	return s
}

func (g group) Confirm(context.Context) error {
	return g.step("confirms", func() error {
		if !g.inTouch() {
			return watchdog.ErrNoQuorum
		}
		g.known = g.w.record
		return nil
	})
}

func (g group) Advance(_ context.Context, was uint64, next state.PrimaryRecord) error {
	return g.step(fmt.Sprint("proposes ", next.Node, " ", next.Stage()), func() error {
		if !g.inTouch() {
			return watchdog.ErrNoQuorum
		}
		if g.known = g.w.record; g.known.Epoch != was {
			return watchdog.ErrChanged
		}
		next.Epoch = was + 1
		g.w.record, g.known = &next, &next
		return nil
	})
}

// peers are the others as a sidecar asks them, and party is one of them.
type (
	peers struct{ *sidecar }
	party struct {
		from *sidecar
		to   *node
	}
)

func (p peers) Party(node string) watchdog.Party { return party{p.sidecar, p.w.named(node)} }

func (p peers) State(ctx context.Context, node string) (watchdog.PeerState, error) {
	return call(party{p.sidecar, p.w.named(node)}, "its state", func(k *Keeper) (watchdog.PeerState, error) { return k.o.Self(ctx), nil })
}

// call is a message there, and one back.
func call[A any](p party, what string, ask func(*Keeper) (A, error)) (answer A, err error) {
	var to *sidecar
	passes := func() error {
		if !p.from.reaches() || !p.to.reaches() || to != nil && to != p.to.sidecar {
			return errLost
		}
		to = p.to.sidecar
		return nil
	}
	if err := p.from.step("asks "+p.to.name+" for "+what, passes); err != nil {
		return answer, err
	}
	got, failed := ask(to.keeper)
	if err := p.from.step("hears "+p.to.name, passes); err != nil {
		return answer, err
	}
	return got, failed
}

func (p party) Switch(context.Context, watchdog.SwitchOrder) (watchdog.Switched, error) {
	return watchdog.Switched{}, errors.New("only an operator asks for that")
}

func (p party) Standing(ctx context.Context, next string) (watchdog.Standing, error) {
	return call(p, "its standing", func(k *Keeper) (watchdog.Standing, error) { return k.Standing(ctx, next) })
}

func (p party) Await(ctx context.Context, position string, within time.Duration) error {
	_, err := call(p, "a position", func(k *Keeper) (bool, error) { return true, k.Await(ctx, position, within) })
	return err
}

func (p party) Move(ctx context.Context) (time.Duration, error) {
	return call(p, "its part", func(k *Keeper) (time.Duration, error) { return k.Move(ctx) })
}

// keeperOf is that of a node; nil where its sidecar does not run.
func (w *world) keeperOf(name string) (k *Keeper) {
	w.with(func() {
		if s := w.named(name).sidecar; s != nil {
			k = s.keeper
		}
	})
	return k
}

// switches is an operator's order.
func (w *world) switches(o watchdog.SwitchOrder) (watchdog.Switched, error) {
	var r *state.PrimaryRecord
	w.with(func() { r = w.record })
	k := w.keeperOf(r.Node)
	if o.Epoch, o.By = r.Epoch, "ann"; k == nil {
		return watchdog.Switched{}, errLost
	}
	return k.Switch(w.life, o)
}

// amiss says how the cluster is not whole; empty: it is.
func (w *world) amiss() string {
	p := w.named(w.record.Node)
	others := w.which(func(n *node) bool {
		return n != p && (n.source != p || !n.receives() || n.awaits || n.acknowledges != w.semiSync || len(n.rows) < len(p.rows)-1)
	})
	switch {
	case w.record.Switching():
		return "the switch is at " + string(w.record.Stage())
	case !p.open || p.source != nil || !p.runsEvent || p.locked:
		return fmt.Sprintf("%s: open %t, has a source %t, runs the event %t", p.name, p.open, p.source != nil, p.runsEvent)
	case len(others) > 0:
		return fmt.Sprint(others, " do not follow as they should")
	}
	return ""
}

// settles wants a whole cluster once nothing goes wrong any more, and names its primary.
func (w *world) settles() (primary string) {
	w.with(func() { w.trouble = nil })
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		var amiss string
		w.with(func() {
			primary, amiss = w.record.Node, w.amiss()
			if amiss != "" && time.Since(began) > 3*time.Minute {
				w.fail("%s", amiss)
			}
		})
		if w.t.Failed() || amiss == "" && time.Since(began) > 30*time.Second {
			return primary
		}
	}
}
