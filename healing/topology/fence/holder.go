// Package fence keeps a primary from being open once another may be: the write lease of
// policy.failover: auto. It chooses no primary, and opens none: that is package healing/topology/role.
//
// The primary asks all sidecars directly, and not through raft's log: so neither an election nor a
// full disk closes it. Each that agrees promises to have no other opened for a while. The lease lasts
// that long from before the question, where a majority has; who takes over needs a majority whose
// promises have ended, and so meets one of these.
//
// Two processes hold it, by the same code: the sidecar, and one that stands by for a sidecar that is
// dead or frozen.
//
// Where to look:
//   - holder.go: renewing, closing and killing at the primary.
//   - shutdown.go: when a server that is shutting down counts as fenced.
//   - voter.go: the promises, and what is known of the primary, at the other nodes.
//   - observations.go: what the primary tells of its transactions.
//   - store.go: what the two processes share.
package fence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// Orders are the lease that is to be kept.
type Orders struct {
	Node    string           `json:"node"`
	Epoch   uint64           `json:"epoch"`
	TTL     time.Duration    `json:"ttl"`
	Process service.Identity `json:"process"` // of the server; a later one starts closed
	Members []Member         `json:"members"` // this node among them
}

// Member is a node, as far as it is known.
type Member struct {
	Name   string `json:"name"`
	Peer   string `json:"peer"`   // host:port of its sidecar
	SQL    string `json:"sql"`    // and of its server
	Server string `json:"server"` // its server_uuid
}

// Beat is how often a lease of that length is renewed.
func Beat(ttl time.Duration) time.Duration { return min(ttl/7, time.Second) }

func (o *Orders) beat() time.Duration { return Beat(o.TTL) }

// The server is closed with a third of the lease left, and killed half a beat before its end; that is
// also for clocks that run apart.
func (o *Orders) closeAt() time.Duration { return o.TTL / 3 }
func (o *Orders) killAt() time.Duration  { return o.beat()/2 + o.TTL/100 }

// Node is what a holder reaches: its own server, and the other nodes.
type Node interface {
	Observe(ctx context.Context) state.Observation
	Greets(ctx context.Context) bool
	Fence(ctx context.Context) error
	Gone(p service.Identity) bool
	Kill(p service.Identity) error

	Renew(ctx context.Context, node, address string, r model.Renewal) error
	// Knock is nil where the server at an address answers.
	Knock(ctx context.Context, address string) error
}

// Options are what a Holder needs; all but Drained are required.
type Options struct {
	Standby bool // it is not the sidecar
	Node    Node
	Shared  Shared
	Clock   func() time.Duration // retry.SinceBoot
	Closed  func()               // is told that the server was
	Logger  *slog.Logger
	// Drained reports whether the clients of a process were disconnected before its shutdown: Files.Drained.
	Drained func(service.Identity) bool
}

// Holder keeps the lease in one process.
type Holder struct {
	o       Options
	asking  errands
	leaves  atomic.Bool
	writing sync.Mutex    // of the slot
	closing chan struct{} // has room for one

	mu         sync.Mutex
	orders     *Orders
	armed      chan struct{} // is closed when they change
	own, other Slot
	alive      time.Duration // when the server last answered
	sights     sights
	shutdown   shutdown
}

// NewHolder goes on with what an earlier process has left.
func NewHolder(o Options) *Holder {
	h := &Holder{o: o, armed: make(chan struct{}), closing: make(chan struct{}, 1), alive: o.Clock()}
	var err error
	if h.orders, err = o.Shared.Orders(); err != nil {
		o.Logger.Warn("cannot read the saved primary lease; it will be acquired again", "error", err)
	}
	if h.own, h.other = o.Shared.Read(o.Standby), o.Shared.Read(!o.Standby); h.own.Opening {
		h.own.Opening, h.own.Opened = false, o.Clock()
	}
	return h
}

// Armed are the orders in force; nil: there is no lease to keep.
func (h *Holder) Armed() *Orders {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.orders
}

func (h *Holder) arm(o *Orders) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (o == nil) != (h.orders == nil) {
		close(h.armed)
		h.armed = make(chan struct{})
	}
	h.orders = o
}

// Arm has both holders keep a lease. The first one needs a majority, watchdog.ErrNoQuorum, as an open
// server would be closed at once.
func (h *Holder) Arm(ctx context.Context, o Orders) error {
	was := h.Armed()
	if reflect.DeepEqual(was, &o) {
		return nil
	}
	if was == nil {
		h.mu.Lock()
		h.sights, h.shutdown = sights{}, shutdown{} // of a time as the primary that is over
		h.mu.Unlock()
		h.look(ctx, &o)
		if err := h.renew(ctx, &o, true); err != nil {
			return err
		}
	}
	if err := errors.Join(h.note(func(*Slot) {}), h.o.Shared.Order(&o)); err != nil {
		return fmt.Errorf("save the primary lease: %w", err)
	}
	h.arm(&o)
	return nil
}

// Disarm leaves the server as it is from now on.
func (h *Holder) Disarm() error {
	if err := h.o.Shared.Order(nil); err != nil {
		return err
	}
	h.arm(nil)
	return nil
}

// StandsBy says that the other holder runs.
func (h *Holder) StandsBy() bool { return h.o.Shared.StandsBy() }

// Gone says that a process runs no more.
func (h *Holder) Gone(p service.Identity) bool { return h.o.Node.Gone(p) }

// note changes what this holder tells the other.
func (h *Holder) note(change func(*Slot)) error {
	h.mu.Lock()
	change(&h.own)
	h.mu.Unlock()
	h.writing.Lock()
	defer h.writing.Unlock()
	own, _ := h.slots()
	return h.o.Shared.Write(h.o.Standby, own)
}

func (h *Holder) slots() (own, other Slot) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own, h.other
}

// listen takes in what the other holder tells now.
func (h *Holder) listen() {
	if other := h.o.Shared.Read(!h.o.Standby); other != (Slot{}) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.other = other
	}
}

// both is what the two know together.
func (h *Holder) both() Slot {
	a, b := h.slots()
	if b.Looked > a.Looked {
		a.Looked, a.Shut = b.Looked, b.Shut
	}
	a.Until, a.Opened, a.Fenced, a.Opening = max(a.Until, b.Until), max(a.Opened, b.Opened), max(a.Fenced, b.Fenced), a.Opening || b.Opening
	return a
}

// MayBeOpen says that no look since the last opening has found the server closed, or gone.
func (h *Holder) MayBeOpen() bool {
	s := h.both()
	return s.Opening || !s.Shut || s.Looked <= s.Opened
}

// Fenced says that a holder has closed the server, and no operator.
func (h *Holder) Fenced() bool {
	h.listen()
	s := h.both()
	return s.Fenced > s.Opened
}

func (h *Holder) left() time.Duration { return h.both().Until - h.o.Clock() }

// Open has the server opened, where there is a lease under that alone. open has to ask may last of all:
// however long this process stands still afterwards, the other one takes the server for open.
func (h *Holder) Open(ctx context.Context, open func(may func() error) error) error {
	h.closing <- struct{}{}
	o := h.Armed()
	<-h.closing // one that was under way has ended
	if o == nil {
		err := open(func() error { return nil })
		if h.Fenced() {
			_ = h.note(func(s *Slot) { s.Opened = h.o.Clock() }) // it counts in this process all the same
		}
		return err
	}
	if err := h.renew(ctx, o, true); err != nil {
		return err
	}
	noted := h.note(func(s *Slot) { s.Opening = true })
	asked := h.o.Clock()
	err := open(func() error {
		if noted == nil && h.left() <= o.closeAt() {
			return fmt.Errorf("%w: the primary lease has expired", model.ErrNoQuorum)
		}
		return noted
	})
	_ = h.note(func(s *Slot) { // else it is taken for open a while longer
		if s.Opening, s.Shut, s.Looked = false, false, h.o.Clock(); err == nil {
			s.Opened = asked
		}
	})
	return err
}

// Run keeps the lease whenever there is one, until ctx ends.
func (h *Holder) Run(ctx context.Context) error {
	defer h.asking.Wait()
	var parts sync.WaitGroup
	if o := h.Armed(); o != nil { // the lease may have run out for no other reason than that nobody asked
		h.look(ctx, o)
		_ = h.renew(ctx, o, h.MayBeOpen())
	}
	parts.Go(func() { h.each(ctx, 1, h.look) })
	parts.Go(func() { h.each(ctx, 1, h.goOn) })
	parts.Go(func() { h.each(ctx, 4, h.watch) })
	for h.o.Standby && retry.Wait(ctx, retry.Beat(time.Second/2)) == nil {
		h.takeOrders()
	}
	if parts.Wait(); !h.o.Standby && h.Armed() != nil {
		h.leaves.Store(true)
		_ = h.renew(ctx, h.Armed(), h.MayBeOpen()) // the other holder goes on
	}
	return nil
}

// takeOrders has the holder that stands by go by those of this moment.
func (h *Holder) takeOrders() {
	if !h.o.Standby {
		return
	}
	if o, err := h.o.Shared.Orders(); err == nil {
		h.arm(o)
	}
}

// each does something so often a beat, and rests while there is no lease.
func (h *Holder) each(ctx context.Context, times time.Duration, do func(context.Context, *Orders)) {
	for ctx.Err() == nil {
		h.mu.Lock()
		o, changed := h.orders, h.armed
		h.mu.Unlock()
		var next <-chan time.Time
		if o != nil {
			next = time.After(retry.Beat(o.beat() / times))
			do(ctx, o)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-next:
		}
	}
}

// rests says that this holder stands by, and the sidecar does the work.
func (h *Holder) rests(o *Orders) bool {
	if !h.o.Standby {
		return false
	}
	h.listen()
	_, sidecar := h.slots()
	return h.o.Clock()-sidecar.Asked < o.beat()*3/2
}

// look finds out whether the server lives, and whether it is closed.
func (h *Holder) look(ctx context.Context, o *Orders) {
	if h.rests(o) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 4*o.beat())
	defer cancel()
	first, stop := context.WithTimeout(ctx, 2*o.beat())
	obs := h.o.Node.Observe(first)
	stop()
	at := h.o.Clock() - time.Since(obs.At)
	lives, shut := obs.Trouble != state.TroubleDown, obs.Reachable && !obs.Writable()
	stopping := false
	switch {
	case obs.Trouble == state.TroubleHung:
		lives = h.o.Node.Greets(ctx)
	case !lives && h.o.Node.Gone(o.Process):
		shut = true
	case !lives: // it may only have lost its socket, or be shutting down
		err := h.o.Node.Knock(ctx, o.Member(o.Node).SQL)
		lives, stopping = err == nil, errors.Is(err, syscall.ECONNREFUSED)
	case h.o.Standby && shut && (!obs.Shut || h.Fenced()): // only a sidecar would open it
		lives = false
	}
	drained := (!obs.Reachable || obs.OfflineMode) && h.o.Drained != nil && h.o.Drained(o.Process)
	mayBeOpen, renewed := h.MayBeOpen(), h.both().Until-o.TTL
	h.mu.Lock()
	defer h.mu.Unlock()
	if obs.Reachable {
		h.shutdown = shutdown{}
	}
	if h.shutdown.drained = drained; stopping && mayBeOpen {
		shut = h.shutdown.observe(at, renewed, o.beat(), &h.sights)
	} else if stopping {
		shut = true
	}
	if lives {
		h.alive = h.o.Clock()
	}
	if obs.Reachable {
		h.sights.add(sight{obs, at})
	}
	if (shut || obs.Reachable) && at > h.own.Looked {
		h.own.Looked, h.own.Shut = at, shut
	}
	if fenced := max(h.own.Fenced, h.other.Fenced); obs.Writable() && fenced > h.own.Opened && at > fenced+o.TTL { // by an operator
		h.own.Opened = at
	}
}

// Member is the one of that name; the zero one where there is none, or no orders.
func (o *Orders) Member(name string) Member {
	if o == nil {
		return Member{}
	}
	if i := slices.IndexFunc(o.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return o.Members[i]
	}
	return Member{}
}

// goOn renews the lease. One whose server is gone asks for no time, and only says so.
func (h *Holder) goOn(ctx context.Context, o *Orders) {
	if retry.Wait(ctx, o.beat()/10) != nil || h.rests(o) { // for the look of this beat
		return
	}
	h.listen()
	h.mu.Lock()
	lives := h.o.Clock()-h.alive < 2*o.beat()
	h.mu.Unlock()
	if err := h.renew(ctx, o, lives || h.MayBeOpen()); err != nil {
		h.o.Logger.Debug("cannot renew the primary lease", "error", err)
	}
}

func (h *Holder) renewal(o *Orders, open bool) (r model.Renewal, attached []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.o.Clock()
	if now-h.sights.last.at < 2*o.beat() {
		attached = h.sights.last.Attached
	}
	return model.Renewal{Epoch: o.Epoch, TTL: o.TTL, Open: open, Leaves: h.leaves.Load(), Silent: now - h.alive, Last: h.sights.told(now),
		Shutdown: h.shutdown.told()}, attached
}

// renew asks all others, and returns once the lease is longer.
//
// A sidecar that does not run takes part in nothing, and one that is started counts a whole lease from
// then. So where no majority answers it will do that all others are known not to run: their machines
// refuse the connection, and their servers answer and replicate from this one, which a firewall that
// refuses would not let be.
func (h *Holder) renew(ctx context.Context, o *Orders, open bool) error {
	sent := h.o.Clock()
	r, attached := h.renewal(o, open)
	answers := make(chan error, len(o.Members))
	for _, m := range o.Members {
		h.asking.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*o.beat()) // all are to hear it, also after a majority has
			defer cancel()
			answers <- h.ask(ctx, o, m, r, slices.Contains(attached, m.Server))
		})
	}
	_ = h.note(func(s *Slot) { s.Asked = sent }) // the other holder asks too, then
	agreed := 0
	var against []error
	for range o.Members {
		err := <-answers
		if err != nil {
			against = append(against, err)
		} else if agreed++; agreed > len(o.Members)/2 {
			break
		}
	}
	if agreed <= len(o.Members)/2 && !h.allAbsent(ctx, o, against) {
		return fmt.Errorf("renew the primary lease: %w: %w", model.ErrNoQuorum, errors.Join(against...))
	}
	if open {
		_ = h.note(func(s *Slot) { s.Until = max(s.Until, sent+o.TTL) }) // the other holder finds out by itself
	}
	return nil
}

// absence is a member whose machine says that its sidecar does not run.
type absence struct{ Member }

func (a absence) Error() string { return "the sidecar on " + a.Name + " is not running" }

func (h *Holder) ask(ctx context.Context, o *Orders, m Member, r model.Renewal, attached bool) error {
	if m.Name == o.Node {
		return nil
	}
	err := h.o.Node.Renew(ctx, m.Name, m.Peer, r)
	if attached && errors.Is(err, syscall.ECONNREFUSED) {
		return absence{m}
	} else if err != nil {
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	return nil
}

// allAbsent says that all who have not agreed are absent, and that their servers answer.
func (h *Holder) allAbsent(ctx context.Context, o *Orders, absent []error) bool {
	ctx, cancel := context.WithTimeout(ctx, o.beat())
	defer cancel()
	return !slices.ContainsFunc(absent, func(err error) bool {
		away, is := errors.AsType[absence](err)
		return !is || h.o.Node.Knock(ctx, away.SQL) != nil
	})
}

// watch closes the server in time.
func (h *Holder) watch(ctx context.Context, o *Orders) {
	h.mu.Lock()
	urgent := h.shutdown.urgent
	h.shutdown.urgent = false
	h.mu.Unlock()
	if urgent {
		h.Close(ctx, "mysqld is shutting down while commits wait for a semi-sync acknowledgement")
	}
	if h.left() > o.closeAt() {
		return
	}
	if h.listen(); h.left() <= o.closeAt() && h.MayBeOpen() {
		h.Close(ctx, "the primary lease was not renewed by a quorum of sidecars")
	}
}

// Close has the server take no writes any more, or kills it before the lease ends.
// So one that lets no session in, as where all its connections are taken, may be killed though it is well.
func (h *Holder) Close(ctx context.Context, why string) {
	h.closing <- struct{}{}
	defer func() { <-h.closing }()
	h.takeOrders()
	o := h.Armed()
	if h.listen(); o == nil || !h.MayBeOpen() {
		return
	}
	began := h.o.Clock()
	// One that comes too late, as on a machine that slept, still gets a moment: a kill costs a recovery.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(min(h.left(), o.closeAt())-o.killAt(), o.beat()/4))
	defer cancel()
	closed := make(chan error, 1)
	h.asking.Go(func() { // whose disk may hang
		_ = h.note(func(s *Slot) { s.Fenced = max(s.Fenced, began) })
	})
	h.asking.Go(func() { closed <- h.o.Node.Fence(ctx) })
	var err error
	select {
	case err = <-closed:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if h.listen(); err != nil && h.MayBeOpen() || h.both().Opening && h.left() <= o.killAt()+o.beat()/2 {
		h.kill(o, why, err)
	} else if !h.both().Opening {
		h.o.Logger.Warn("fenced the primary (set it read-only)", "reason", why)
	}
	shut := err == nil || h.o.Node.Gone(o.Process)
	h.mu.Lock()
	if h.own.Fenced = h.o.Clock(); shut && began > h.own.Looked {
		h.own.Looked, h.own.Shut = began, true
	}
	h.mu.Unlock()
	h.asking.Go(func() { _ = h.note(func(*Slot) {}) })
	h.o.Closed()
}

func (h *Holder) kill(o *Orders, why string, unclosed error) {
	if h.o.Node.Gone(o.Process) {
		return
	}
	err := h.o.Node.Kill(o.Process)
	h.o.Logger.Error("killed the primary because it could not be set read-only safely before the primary lease expired; it restarts read-only", "reason", why, "pid", o.Process.PID, "error", errors.Join(unclosed, err))
}

// errands are goroutines that Run waits for. Others may close the server or renew its lease while Run
// ends, which a WaitGroup alone does not allow.
type errands struct {
	mu      sync.Mutex
	awaited bool
	all     sync.WaitGroup
}

func (e *errands) Go(do func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.awaited {
		go do()
	} else {
		e.all.Go(do)
	}
}

func (e *errands) Wait() {
	e.mu.Lock()
	e.awaited = true
	e.mu.Unlock()
	e.all.Wait()
}
