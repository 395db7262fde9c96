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

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// LeaseConfig are the lease that is to be kept.
type LeaseConfig struct {
	Node    string        `json:"node"`
	Epoch   uint64        `json:"epoch"`
	TTL     time.Duration `json:"ttl"`
	Process proc.Identity `json:"process"` // of the server; a later one starts closed
	Members []Member      `json:"members"` // this node among them
}

// Member is a node, as far as it is known.
type Member struct {
	Name        string `json:"name"`
	SidecarAddr string `json:"peer"`   // host:port of its sidecar
	MySQLAddr   string `json:"sql"`    // and of its server
	ServerUUID  string `json:"server"` // its server_uuid
}

// RenewInterval is how often a lease of that length is renewed.
func RenewInterval(ttl time.Duration) time.Duration { return min(ttl/7, time.Second) }

func (o *LeaseConfig) interval() time.Duration { return RenewInterval(o.TTL) }

// The server is closed with a third of the lease left, and killed half a beat before its end; that is
// also for clocks that run apart.
func (o *LeaseConfig) fenceMargin() time.Duration { return o.TTL / 3 }
func (o *LeaseConfig) killMargin() time.Duration  { return o.interval()/2 + o.TTL/100 }

// Node is what a holder reaches: its own server, and the other nodes.
type Node interface {
	Observe(ctx context.Context) state.Observation
	ProbeSocket(ctx context.Context) bool
	Fence(ctx context.Context) error
	ProcessExited(p proc.Identity) bool
	Kill(p proc.Identity) error

	Renew(ctx context.Context, node, address string, r model.LeaseRenewal) error
	// ProbeTCP is nil where the server at an address answers.
	ProbeTCP(ctx context.Context, address string) error
}

// Options are what a Holder needs; all but Drained are required.
type Options struct {
	Standby  bool // it is not the sidecar
	Node     Node
	Store    Store
	Clock    func() time.Duration // retry.SinceBoot
	OnFenced func()               // is told that the server was
	Logger   *slog.Logger
	// Drained reports whether the clients of a process were disconnected before its shutdown: FileStore.Drained.
	Drained func(proc.Identity) bool
}

// LeaseHolder keeps the lease in one process.
type LeaseHolder struct {
	opts      Options
	tasks     taskGroup
	stopping  atomic.Bool
	writeMu   sync.Mutex    // of the slot
	fenceLock chan struct{} // has room for one

	mu           sync.Mutex
	lease        *LeaseConfig
	armedChanged chan struct{} // is closed when they change
	own, other   HolderState
	lastAlive    time.Duration // when the server last answered
	history      observationHistory
	shutdown     shutdownTracker
}

// NewLeaseHolder goes on with what an earlier process has left.
func NewLeaseHolder(o Options) *LeaseHolder {
	h := &LeaseHolder{opts: o, armedChanged: make(chan struct{}), fenceLock: make(chan struct{}, 1), lastAlive: o.Clock()}
	var err error
	if h.lease, err = o.Store.LoadLeaseConfig(); err != nil {
		o.Logger.Warn("cannot read the saved primary lease; it will be acquired again", "error", err)
	}
	if h.own, h.other = o.Store.Read(o.Standby), o.Store.Read(!o.Standby); h.own.WritablePending {
		h.own.WritablePending, h.own.SetWritableAt = false, o.Clock()
	}
	return h
}

// ActiveLease are the orders in force; nil: there is no lease to keep.
func (h *LeaseHolder) ActiveLease() *LeaseConfig {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease
}

func (h *LeaseHolder) setLease(o *LeaseConfig) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (o == nil) != (h.lease == nil) {
		close(h.armedChanged)
		h.armedChanged = make(chan struct{})
	}
	h.lease = o
}

// Arm has both holders keep a lease. The first one needs a majority, watchdog.ErrNoQuorum, as an open
// server would be closed at once.
func (h *LeaseHolder) Arm(ctx context.Context, o LeaseConfig) error {
	was := h.ActiveLease()
	if reflect.DeepEqual(was, &o) {
		return nil
	}
	if was == nil {
		h.mu.Lock()
		h.history, h.shutdown = observationHistory{}, shutdownTracker{} // of a time as the primary that is over
		h.mu.Unlock()
		h.probe(ctx, &o)
		if err := h.renew(ctx, &o, true); err != nil {
			return err
		}
	}
	if err := errors.Join(h.publish(func(*HolderState) {}), h.opts.Store.SaveLeaseConfig(&o)); err != nil {
		return fmt.Errorf("save the primary lease: %w", err)
	}
	h.setLease(&o)
	return nil
}

// Disarm leaves the server as it is from now on.
func (h *LeaseHolder) Disarm() error {
	if err := h.opts.Store.SaveLeaseConfig(nil); err != nil {
		return err
	}
	h.setLease(nil)
	return nil
}

// StandbyRunning says that the other holder runs.
func (h *LeaseHolder) StandbyRunning() bool { return h.opts.Store.StandbyRunning() }

// ProcessExited says that a process runs no more.
func (h *LeaseHolder) ProcessExited(p service.Identity) bool { return h.opts.Node.ProcessExited(p) }

// publish changes what this holder tells the other.
func (h *LeaseHolder) publish(change func(*HolderState)) error {
	h.mu.Lock()
	change(&h.own)
	h.mu.Unlock()
	h.writeMu.Lock()
	defer h.writeMu.Unlock()
	own, _ := h.states()
	return h.opts.Store.Write(h.opts.Standby, own)
}

func (h *LeaseHolder) states() (own, other HolderState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own, h.other
}

// readOther takes in what the other holder tells now.
func (h *LeaseHolder) readOther() {
	if other := h.opts.Store.Read(!h.opts.Standby); other != (HolderState{}) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.other = other
	}
}

// combinedState is what the two know together.
func (h *LeaseHolder) combinedState() HolderState {
	a, b := h.states()
	if b.ObservedAt > a.ObservedAt {
		a.ObservedAt, a.NotWritable = b.ObservedAt, b.NotWritable
	}
	a.ExpiresAt, a.SetWritableAt, a.FencedAt, a.WritablePending = max(a.ExpiresAt, b.ExpiresAt), max(a.SetWritableAt, b.SetWritableAt), max(a.FencedAt, b.FencedAt), a.WritablePending || b.WritablePending
	return a
}

// MayBeWritable says that no look since the last opening has found the server closed, or gone.
func (h *LeaseHolder) MayBeWritable() bool {
	s := h.combinedState()
	return s.WritablePending || !s.NotWritable || s.ObservedAt <= s.SetWritableAt
}

// Fenced says that a holder has closed the server, and no operator.
func (h *LeaseHolder) Fenced() bool {
	h.readOther()
	s := h.combinedState()
	return s.FencedAt > s.SetWritableAt
}

func (h *LeaseHolder) remaining() time.Duration { return h.combinedState().ExpiresAt - h.opts.Clock() }

// SetWritable has the server opened, where there is a lease under that alone. open has to ask may last of all:
// however long this process stands still afterwards, the other one takes the server for open.
func (h *LeaseHolder) SetWritable(ctx context.Context, open func(may func() error) error) error {
	h.fenceLock <- struct{}{}
	o := h.ActiveLease()
	<-h.fenceLock // one that was under way has ended
	if o == nil {
		err := open(func() error { return nil })
		if h.Fenced() {
			_ = h.publish(func(s *HolderState) { s.SetWritableAt = h.opts.Clock() }) // it counts in this process all the same
		}
		return err
	}
	if err := h.renew(ctx, o, true); err != nil {
		return err
	}
	noted := h.publish(func(s *HolderState) { s.WritablePending = true })
	asked := h.opts.Clock()
	err := open(func() error {
		if noted == nil && h.remaining() <= o.fenceMargin() {
			return fmt.Errorf("%w: the primary lease has expired", model.ErrNoQuorum)
		}
		return noted
	})
	_ = h.publish(func(s *HolderState) { // else it is taken for open a while longer
		if s.WritablePending, s.NotWritable, s.ObservedAt = false, false, h.opts.Clock(); err == nil {
			s.SetWritableAt = asked
		}
	})
	return err
}

// Run keeps the lease whenever there is one, until ctx ends.
func (h *LeaseHolder) Run(ctx context.Context) error {
	defer h.tasks.Wait()
	var parts sync.WaitGroup
	if o := h.ActiveLease(); o != nil { // the lease may have run out for no other reason than that nobody asked
		h.probe(ctx, o)
		_ = h.renew(ctx, o, h.MayBeWritable())
	}
	parts.Go(func() { h.repeatWhileArmed(ctx, 1, h.probe) })
	parts.Go(func() { h.repeatWhileArmed(ctx, 1, h.heartbeat) })
	parts.Go(func() { h.repeatWhileArmed(ctx, 4, h.fenceIfDue) })
	for h.opts.Standby && retry.Wait(ctx, retry.UntilNextTick(time.Second/2)) == nil {
		h.reloadLease()
	}
	if parts.Wait(); !h.opts.Standby && h.ActiveLease() != nil {
		h.stopping.Store(true)
		_ = h.renew(ctx, h.ActiveLease(), h.MayBeWritable()) // the other holder goes on
	}
	return nil
}

// reloadLease has the holder that stands by go by those of this moment.
func (h *LeaseHolder) reloadLease() {
	if !h.opts.Standby {
		return
	}
	if o, err := h.opts.Store.LoadLeaseConfig(); err == nil {
		h.setLease(o)
	}
}

// repeatWhileArmed does something so often a beat, and rests while there is no lease.
func (h *LeaseHolder) repeatWhileArmed(ctx context.Context, times time.Duration, do func(context.Context, *LeaseConfig)) {
	for ctx.Err() == nil {
		h.mu.Lock()
		o, changed := h.lease, h.armedChanged
		h.mu.Unlock()
		var next <-chan time.Time
		if o != nil {
			next = time.After(retry.UntilNextTick(o.interval() / times))
			do(ctx, o)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-next:
		}
	}
}

// standbyIdle says that this holder stands by, and the sidecar does the work.
func (h *LeaseHolder) standbyIdle(o *LeaseConfig) bool {
	if !h.opts.Standby {
		return false
	}
	h.readOther()
	_, sidecar := h.states()
	return h.opts.Clock()-sidecar.RenewAttemptedAt < o.interval()*3/2
}

// probe finds out whether the server lives, and whether it is closed.
func (h *LeaseHolder) probe(ctx context.Context, o *LeaseConfig) {
	if h.standbyIdle(o) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 4*o.interval())
	defer cancel()
	first, stop := context.WithTimeout(ctx, 2*o.interval())
	obs := h.opts.Node.Observe(first)
	stop()
	at := h.opts.Clock() - time.Since(obs.At)
	lives, shut := obs.Failure != state.FailureDown, obs.Reachable && !obs.Writable()
	stopping := false
	switch {
	case obs.Failure == state.FailureHung:
		lives = h.opts.Node.ProbeSocket(ctx)
	case !lives && h.opts.Node.ProcessExited(o.Process):
		shut = true
	case !lives: // it may only have lost its socket, or be shutting down
		err := h.opts.Node.ProbeTCP(ctx, o.Member(o.Node).MySQLAddr)
		lives, stopping = err == nil, errors.Is(err, syscall.ECONNREFUSED)
	case h.opts.Standby && shut && (!obs.MadeReadOnly || h.Fenced()): // only a sidecar would open it
		lives = false
	}
	drained := (!obs.Reachable || obs.OfflineMode) && h.opts.Drained != nil && h.opts.Drained(o.Process)
	mayBeOpen, renewed := h.MayBeWritable(), h.combinedState().ExpiresAt-o.TTL
	h.mu.Lock()
	defer h.mu.Unlock()
	if obs.Reachable {
		h.shutdown = shutdownTracker{}
	}
	if h.shutdown.drained = drained; stopping && mayBeOpen {
		shut = h.shutdown.observe(at, renewed, o.interval(), &h.history)
	} else if stopping {
		shut = true
	}
	if lives {
		h.lastAlive = h.opts.Clock()
	}
	if obs.Reachable {
		h.history.add(observation{obs, at})
	}
	if (shut || obs.Reachable) && at > h.own.ObservedAt {
		h.own.ObservedAt, h.own.NotWritable = at, shut
	}
	if fenced := max(h.own.FencedAt, h.other.FencedAt); obs.Writable() && fenced > h.own.SetWritableAt && at > fenced+o.TTL { // by an operator
		h.own.SetWritableAt = at
	}
}

// Member is the one of that name; the zero one where there is none, or no orders.
func (o *LeaseConfig) Member(name string) Member {
	if o == nil {
		return Member{}
	}
	if i := slices.IndexFunc(o.Members, func(m Member) bool { return m.Name == name }); i >= 0 {
		return o.Members[i]
	}
	return Member{}
}

// heartbeat renews the lease. One whose server is gone asks for no time, and only says so.
func (h *LeaseHolder) heartbeat(ctx context.Context, o *LeaseConfig) {
	if retry.Wait(ctx, o.interval()/10) != nil || h.standbyIdle(o) { // for the look of this beat
		return
	}
	h.readOther()
	h.mu.Lock()
	lives := h.opts.Clock()-h.lastAlive < 2*o.interval()
	h.mu.Unlock()
	if err := h.renew(ctx, o, lives || h.MayBeWritable()); err != nil {
		h.opts.Logger.Debug("cannot renew the primary lease", "error", err)
	}
}

func (h *LeaseHolder) renewalRequest(o *LeaseConfig, open bool) (r model.LeaseRenewal, attached []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.opts.Clock()
	if now-h.history.last.at < 2*o.interval() {
		attached = h.history.last.Attached
	}
	return model.LeaseRenewal{Epoch: o.Epoch, TTL: o.TTL, Writable: open, Stopping: h.stopping.Load(), UnresponsiveFor: now - h.lastAlive, Last: h.history.report(now),
		Shutdown: h.shutdown.report()}, attached
}

// renew asks all others, and returns once the lease is longer.
//
// A sidecar that does not run takes part in nothing, and one that is started counts a whole lease from
// then. So where no majority answers it will do that all others are known not to run: their machines
// refuse the connection, and their servers answer and replicate from this one, which a firewall that
// refuses would not let be.
func (h *LeaseHolder) renew(ctx context.Context, o *LeaseConfig, open bool) error {
	sent := h.opts.Clock()
	r, attached := h.renewalRequest(o, open)
	answers := make(chan error, len(o.Members))
	for _, m := range o.Members {
		h.tasks.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*o.interval()) // all are to hear it, also after a majority has
			defer cancel()
			answers <- h.requestVote(ctx, o, m, r, slices.Contains(attached, m.ServerUUID))
		})
	}
	_ = h.publish(func(s *HolderState) { s.RenewAttemptedAt = sent }) // the other holder asks too, then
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
	if agreed <= len(o.Members)/2 && !h.onlySidecarsDown(ctx, o, against) {
		return fmt.Errorf("renew the primary lease: %w: %w", model.ErrNoQuorum, errors.Join(against...))
	}
	if open {
		_ = h.publish(func(s *HolderState) { s.ExpiresAt = max(s.ExpiresAt, sent+o.TTL) }) // the other holder finds out by itself
	}
	return nil
}

// sidecarDownError is a member whose machine says that its sidecar does not run.
type sidecarDownError struct{ Member }

func (a sidecarDownError) Error() string { return "the sidecar on " + a.Name + " is not running" }

func (h *LeaseHolder) requestVote(ctx context.Context, o *LeaseConfig, m Member, r model.LeaseRenewal, attached bool) error {
	if m.Name == o.Node {
		return nil
	}
	err := h.opts.Node.Renew(ctx, m.Name, m.SidecarAddr, r)
	if attached && errors.Is(err, syscall.ECONNREFUSED) {
		return sidecarDownError{m}
	} else if err != nil {
		return fmt.Errorf("%s: %w", m.Name, err)
	}
	return nil
}

// onlySidecarsDown says that all who have not agreed are absent, and that their servers answer.
func (h *LeaseHolder) onlySidecarsDown(ctx context.Context, o *LeaseConfig, absent []error) bool {
	ctx, cancel := context.WithTimeout(ctx, o.interval())
	defer cancel()
	return !slices.ContainsFunc(absent, func(err error) bool {
		away, is := errors.AsType[sidecarDownError](err)
		return !is || h.opts.Node.ProbeTCP(ctx, away.MySQLAddr) != nil
	})
}

// fenceIfDue closes the server in time.
func (h *LeaseHolder) fenceIfDue(ctx context.Context, o *LeaseConfig) {
	h.mu.Lock()
	urgent := h.shutdown.urgent
	h.shutdown.urgent = false
	h.mu.Unlock()
	if urgent {
		h.Fence(ctx, "mysqld is shutting down while commits wait for a semi-sync acknowledgement")
	}
	if h.remaining() > o.fenceMargin() {
		return
	}
	if h.readOther(); h.remaining() <= o.fenceMargin() && h.MayBeWritable() {
		h.Fence(ctx, "the primary lease was not renewed by a quorum of sidecars")
	}
}

// Fence has the server take no writes any more, or kills it before the lease ends.
// So one that lets no session in, as where all its connections are taken, may be killed though it is well.
func (h *LeaseHolder) Fence(ctx context.Context, why string) {
	h.fenceLock <- struct{}{}
	defer func() { <-h.fenceLock }()
	h.reloadLease()
	o := h.ActiveLease()
	if h.readOther(); o == nil || !h.MayBeWritable() {
		return
	}
	began := h.opts.Clock()
	// One that comes too late, as on a machine that slept, still gets a moment: a kill costs a recovery.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), max(min(h.remaining(), o.fenceMargin())-o.killMargin(), o.interval()/4))
	defer cancel()
	closed := make(chan error, 1)
	h.tasks.Go(func() { // whose disk may hang
		_ = h.publish(func(s *HolderState) { s.FencedAt = max(s.FencedAt, began) })
	})
	h.tasks.Go(func() { closed <- h.opts.Node.Fence(ctx) })
	var err error
	select {
	case err = <-closed:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if h.readOther(); err != nil && h.MayBeWritable() || h.combinedState().WritablePending && h.remaining() <= o.killMargin()+o.interval()/2 {
		h.kill(o, why, err)
	} else if !h.combinedState().WritablePending {
		h.opts.Logger.Warn("fenced the primary (set it read-only)", "reason", why)
	}
	shut := err == nil || h.opts.Node.ProcessExited(o.Process)
	h.mu.Lock()
	if h.own.FencedAt = h.opts.Clock(); shut && began > h.own.ObservedAt {
		h.own.ObservedAt, h.own.NotWritable = began, true
	}
	h.mu.Unlock()
	h.tasks.Go(func() { _ = h.publish(func(*HolderState) {}) })
	h.opts.OnFenced()
}

func (h *LeaseHolder) kill(o *LeaseConfig, why string, unclosed error) {
	if h.opts.Node.ProcessExited(o.Process) {
		return
	}
	err := h.opts.Node.Kill(o.Process)
	h.opts.Logger.Error("killed the primary because it could not be set read-only safely before the primary lease expired; it restarts read-only", "reason", why, "pid", o.Process.PID, "error", errors.Join(unclosed, err))
}

// taskGroup are goroutines that Run waits for. Others may close the server or renew its lease while Run
// ends, which a WaitGroup alone does not allow.
type taskGroup struct {
	mu      sync.Mutex
	awaited bool
	all     sync.WaitGroup
}

func (e *taskGroup) Go(do func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.awaited {
		go do()
	} else {
		e.all.Go(do)
	}
}

func (e *taskGroup) Wait() {
	e.mu.Lock()
	e.awaited = true
	e.mu.Unlock()
	e.all.Wait()
}
