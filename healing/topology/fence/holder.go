package fence

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// Node is a holder's access to the local mysqld and to the other nodes.
type Node interface {
	Observe(ctx context.Context) state.Observation
	ProbeSocket(ctx context.Context) bool
	CommitsInProgress(ctx context.Context) (int, error)
	Fence(ctx context.Context) error
	ProcessExited(p proc.Identity) bool
	Kill(p proc.Identity) error

	// View is empty in the standby process.
	View() state.View
	// Renew asks a voter to grant a renewal.
	Renew(ctx context.Context, node, address string, r model.LeaseRenewal) (model.LeaseGrant, error)
	// ProbeTCP returns nil if a mysqld answers at the address.
	ProbeTCP(ctx context.Context, address string) error
}

// Options configures a [LeaseHolder]. All fields except DrainMark and SkippedAcks are required.
type Options struct {
	Standby   bool // this is the standby process, not the sidecar
	Node      Node
	Store     Store
	Clock     func() time.Duration // retry.SinceBoot
	OnFenced  func()               // called after each attempt to fence the server
	Logger    *slog.Logger
	DrainMark DrainMark

	SkippedAcks *SkippedAcks
}

// DrainMark records which mysqld process was drained: its clients were disconnected in preparation for a shutdown. See
// [FileStore.MarkDrained].
type DrainMark interface {
	Drained(p proc.Identity) bool
	ClearDrained() error
}

// LeaseHolder renews and enforces the primary lease in one process. Its timestamps are readings of Options.Clock,
// which the sidecar and the standby process have in common.
type LeaseHolder struct {
	opts      Options
	tasks     taskGroup
	stopping  atomic.Bool   // the sidecar is shutting down
	writeMu   sync.Mutex    // serializes writes to the store
	fenceLock chan struct{} // semaphore, held during Fence

	sidecarStart   time.Duration             // when this holder was created; zero in the standby process
	drainNoticedAt atomic.Pointer[time.Time] // when a probe first found the DrainMark; nil without one

	mu           sync.Mutex
	lease        *LeaseConfig  // nil while disarmed
	armedChanged chan struct{} // closed and replaced when the holder is armed or disarmed
	own          HolderState
	other        HolderState   // as last read from the store
	lastAlive    time.Duration // when mysqld last answered, or else when this process started
	responded    bool          // mysqld has answered since this process started
	writeFailed  time.Duration // when a write to the store last failed; zero if none has
	history      observationHistory
	shutdown     shutdownTracker
	voterRuns    map[string]state.HeardRun
	voterClocks  map[string][]clockSample // newest first
}

// NewLeaseHolder returns a LeaseHolder that continues with the primary lease and the fencing state that an earlier
// process has saved in opts.Store.
func NewLeaseHolder(opts Options) *LeaseHolder {
	h := &LeaseHolder{
		opts:         opts,
		armedChanged: make(chan struct{}),
		fenceLock:    make(chan struct{}, 1),
		lastAlive:    opts.Clock(),
		voterRuns:    map[string]state.HeardRun{},
		voterClocks:  map[string][]clockSample{},
	}
	if !opts.Standby {
		h.sidecarStart = opts.Clock()
	}

	var err error
	if h.lease, err = opts.Store.LoadLeaseConfig(); err != nil {
		opts.Logger.Warn("cannot read the saved primary lease; it will be acquired again", "error", err)
	}

	h.own = opts.Store.Read(opts.Standby)
	h.other = opts.Store.Read(!opts.Standby)
	if h.own.WritablePending {
		// The previous process died while making the server writable. Assume that it succeeded.
		h.own.WritablePending = false
		h.own.SetWritableAt = opts.Clock()
	}
	return h
}

// ActiveLease returns the primary lease that is being enforced, or nil if there is none.
func (h *LeaseHolder) ActiveLease() *LeaseConfig {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease
}

// setLease sets the primary lease that this process enforces; nil means none. It wakes the loops of Run if enforcement
// starts or stops.
func (h *LeaseHolder) setLease(lease *LeaseConfig) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if (lease == nil) != (h.lease == nil) {
		close(h.armedChanged)
		h.armedChanged = make(chan struct{})
	}
	h.lease = lease
}

// Arm saves the primary lease, so that the sidecar and the standby fence process both enforce it. If no lease was being
// enforced, or a shorter one, Arm first asks the other nodes to grant the lease, and returns [model.ErrNoQuorum] unless
// a quorum does. Enforcing a lease that was never granted would fence a writable server at once, because the margin for
// fencing grows with the TTL.
func (h *LeaseHolder) Arm(ctx context.Context, lease LeaseConfig) error {
	previous := h.ActiveLease()
	if reflect.DeepEqual(previous, &lease) {
		return nil
	}
	if previous == nil {
		h.mu.Lock()
		// Forget this node's previous term as the primary.
		h.history = observationHistory{}
		h.shutdown = shutdownTracker{}
		clear(h.voterClocks)
		h.mu.Unlock()
		h.probe(ctx, &lease)
	}
	if previous == nil || lease.TTL > previous.TTL {
		if err := h.renew(ctx, &lease, true); err != nil {
			return err
		}
	}
	if err := errors.Join(h.publish(func(*HolderState) {}), h.opts.Store.SaveLeaseConfig(&lease)); err != nil {
		return fmt.Errorf("save the primary lease: %w", err)
	}

	h.setLease(&lease)
	return nil
}

// Disarm stops enforcing the primary lease, and deletes the saved lease. It does not change mysqld.
func (h *LeaseHolder) Disarm() error {
	if err := h.opts.Store.SaveLeaseConfig(nil); err != nil {
		return err
	}
	h.setLease(nil)
	return nil
}

// StandbyRunning reports whether the standby fence process, which enforces the lease if the sidecar dies, is running.
func (h *LeaseHolder) StandbyRunning() bool { return h.opts.Store.StandbyRunning() }

// ProcessExited reports whether the mysqld process p has exited.
func (h *LeaseHolder) ProcessExited(p proc.Identity) bool { return h.opts.Node.ProcessExited(p) }

// publish applies change to this process's state, and writes the state to the store for the other lease holder (the
// sidecar or the standby fence process). The change takes effect in this process even if the write fails.
func (h *LeaseHolder) publish(change func(*HolderState)) error {
	h.mu.Lock()
	change(&h.own)
	h.mu.Unlock()
	h.writeMu.Lock()
	defer h.writeMu.Unlock()
	own, _ := h.states()
	err := h.opts.Store.Write(h.opts.Standby, own)
	if err != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.writeFailed = h.opts.Clock()
	}
	return err
}

// states returns the state of this process, and the last known state of the other process that enforces the primary
// lease. The two processes are the sidecar and the standby fence process.
func (h *LeaseHolder) states() (own, other HolderState) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.own, h.other
}

// readOther reloads the state that the other lease holder (the sidecar or the standby fence process) has published. It
// keeps the previous state if the store cannot be read.
func (h *LeaseHolder) readOther() {
	if other := h.opts.Store.Read(!h.opts.Standby); other != (HolderState{}) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.other = other
	}
}

// combinedState merges the states of the sidecar and the standby fence process, taking the newer value of each field.
func (h *LeaseHolder) combinedState() HolderState {
	merged, other := h.states()
	if other.ObservedAt > merged.ObservedAt {
		merged.ObservedAt = other.ObservedAt
		merged.NotWritable = other.NotWritable
	}
	merged.ExpiresAt = max(merged.ExpiresAt, other.ExpiresAt)
	merged.SetWritableAt = max(merged.SetWritableAt, other.SetWritableAt)
	merged.FencedAt = max(merged.FencedAt, other.FencedAt)
	merged.UnprotectedAt = max(merged.UnprotectedAt, other.UnprotectedAt)
	merged.BarrierAt = max(merged.BarrierAt, other.BarrierAt)
	merged.WritablePending = merged.WritablePending || other.WritablePending
	return merged
}

// MayBeWritable is true unless the server was found read-only or down since it was last made writable.
func (h *LeaseHolder) MayBeWritable() bool {
	s := h.combinedState()
	return s.WritablePending || !s.NotWritable || s.ObservedAt <= s.SetWritableAt
}

// NoteReadOnly records that the caller has just set the server read-only. Without this call, only the next probe would
// find that out. Until then the server could be fenced again, which would disconnect its clients a second time.
func (h *LeaseHolder) NoteReadOnly() {
	if h.ActiveLease() == nil {
		return
	}
	// If this write fails, the standby fence process just assumes a writable server for longer.
	_ = h.publish(func(s *HolderState) {
		s.ObservedAt = h.opts.Clock()
		s.NotWritable = true
	})
}

// Fenced reports whether the sidecar or the standby fence process has fenced the server since it was last made
// writable. This tells fencing apart from an operator's read_only=ON.
func (h *LeaseHolder) Fenced() bool {
	h.readOther()
	s := h.combinedState()
	return s.FencedAt > s.SetWritableAt
}

// MayBeFencedUnnoticed reports whether the store has just failed. The other process then sees no renewals and fences on
// its own, but [LeaseHolder.Fenced] shows that only once the disk responds again.
func (h *LeaseHolder) MayBeFencedUnnoticed() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lease != nil && h.writeFailed != 0 && h.opts.Clock()-h.writeFailed < h.lease.TTL
}

// FencedAt returns when the server was fenced. It returns zero if the server has not been fenced since it was last made
// writable.
func (h *LeaseHolder) FencedAt() time.Time {
	if !h.Fenced() {
		return time.Time{}
	}
	return time.Now().Add(h.combinedState().FencedAt - h.opts.Clock())
}

// LeaseEnd returns when the last lease ends or has ended. Without one since the host booted, that is the boot.
func (h *LeaseHolder) LeaseEnd() time.Time { return time.Now().Add(h.remaining()) }

// UnprotectedAt returns when a probe last found that clients could receive an OK for a commit without any replica's
// acknowledgement. It is zero if that has not happened since the host booted, or if the replicas have since received
// those commits (see [LeaseHolder.NoteReplicasCaughtUp]).
func (h *LeaseHolder) UnprotectedAt() time.Time {
	h.readOther()
	s := h.combinedState()
	if s.UnprotectedAt <= s.BarrierAt {
		return time.Time{}
	}
	return time.Now().Add(s.UnprotectedAt - h.opts.Clock())
}

// toClockReading returns what Options.Clock, the time since boot, showed at time t. It subtracts the age of t from the
// current reading, so t should be recent.
func (h *LeaseHolder) toClockReading(t time.Time) time.Duration {
	return h.opts.Clock() - time.Since(t)
}

// Fencing reports whether fencing may be in progress: the server was fenced less than one lease TTL ago, or its clients
// were disconnected for a shutdown. Unlike Fenced, it does not stay true for a server that an operator has made
// writable again.
func (h *LeaseHolder) Fencing() bool {
	lease := h.ActiveLease()
	return lease != nil && time.Since(h.FencedAt()) < lease.TTL || h.Drained()
}

// Drained reports whether the clients of mysqld were disconnected in preparation for a shutdown. That preparation also
// sets the server read-only and may turn semi-sync off, and callers must not take either for an operator's choice. It
// is false without a lease.
func (h *LeaseHolder) Drained() bool { return h.drained(h.ActiveLease()) }

// drained reports whether the clients of the lease's mysqld were disconnected for a shutdown. lease may be nil.
func (h *LeaseHolder) drained(lease *LeaseConfig) bool {
	return lease != nil && h.opts.DrainMark != nil && h.opts.DrainMark.Drained(lease.Process)
}

// remaining returns the time until the lease expires.
func (h *LeaseHolder) remaining() time.Duration { return h.combinedState().ExpiresAt - h.opts.Clock() }

// MayOutlast reports whether the lease has more than ttl left, or may be renewed for longer than that.
func (h *LeaseHolder) MayOutlast(ttl time.Duration) bool {
	h.readOther()
	lease := h.ActiveLease()
	return lease != nil && (h.remaining() > ttl || lease.TTL > ttl && h.MayBeWritable())
}

// WritableFor returns the time left on the primary lease, during which no other node can become the primary. remaining
// is 0 if the server is fenced, read-only or down. armed is false if no lease is being enforced.
func (h *LeaseHolder) WritableFor() (remaining time.Duration, armed bool) {
	if h.ActiveLease() == nil {
		return 0, false
	}
	if h.Fenced() || !h.MayBeWritable() {
		return 0, true
	}
	return max(h.remaining(), 0), true
}

// SetWritable calls setWritable to make the server writable. If a primary lease is being enforced, it renews the lease
// first, and fails if no quorum grants that.
//
// setWritable must call checkLease immediately before it changes the server, and give up on an error. By then the
// standby fence process has been told that the server may become writable (WritablePending). So even if this process
// freezes after the check, the standby process fences the server before the lease expires.
func (h *LeaseHolder) SetWritable(ctx context.Context, setWritable func(checkLease func() error) error) error {
	// Wait for a Fence in progress to finish.
	h.fenceLock <- struct{}{}
	lease := h.ActiveLease()
	<-h.fenceLock

	if lease == nil {
		err := setWritable(func() error { return nil })
		if h.Fenced() {
			// Clear Fenced. That works in this process even if the write fails.
			_ = h.publish(func(s *HolderState) { s.SetWritableAt = h.opts.Clock() })
		}
		return err
	}
	if err := h.renew(ctx, lease, true); err != nil {
		return err
	}

	publishErr := h.publish(func(s *HolderState) { s.WritablePending = true })
	startedAt := h.opts.Clock()
	err := setWritable(func() error {
		if publishErr == nil && h.remaining() <= lease.fenceMargin() {
			return fmt.Errorf("%w: the primary lease has expired", model.ErrNoQuorum)
		}
		return publishErr
	})

	// If this write fails, the standby fence process just assumes a writable server for longer.
	_ = h.publish(func(s *HolderState) {
		s.WritablePending = false
		s.NotWritable = false
		s.ObservedAt = h.opts.Clock()
		if err == nil {
			s.SetWritableAt = startedAt
		}
	})
	return err
}

// Run probes mysqld, renews the primary lease, and fences mysqld if the lease is about to expire, until ctx is
// cancelled. It is idle while there is no lease to enforce.
func (h *LeaseHolder) Run(ctx context.Context) error {
	defer h.tasks.Wait()
	var loops sync.WaitGroup
	if lease := h.ActiveLease(); lease != nil {
		// Renew before enforcing: the lease may have expired only because no process was running to renew it.
		h.probe(ctx, lease)
		_ = h.renew(ctx, lease, h.MayBeWritable())
	}

	loops.Go(func() { h.repeatWhileArmed(ctx, 1, h.probe) })
	loops.Go(func() { h.repeatWhileArmed(ctx, 1, h.heartbeat) })
	loops.Go(func() { h.repeatWhileArmed(ctx, 4, h.fenceIfDue) })
	for h.opts.Standby && retry.Wait(ctx, retry.UntilNextTick(time.Second/2)) == nil {
		h.reloadLease()
	}
	loops.Wait()

	if !h.opts.Standby && h.ActiveLease() != nil {
		h.stopping.Store(true)
		// Tell the voters that the sidecar is stopping. The standby process renews from now on.
		_ = h.renew(ctx, h.ActiveLease(), h.MayBeWritable())
	}
	return nil
}

// reloadLease makes the standby fence process adopt the lease that the sidecar last saved. In the sidecar it does
// nothing.
func (h *LeaseHolder) reloadLease() {
	if !h.opts.Standby {
		return
	}
	if lease, err := h.opts.Store.LoadLeaseConfig(); err == nil {
		h.setLease(lease)
	}
}

// repeatWhileArmed calls action periodically, until ctx is cancelled. timesPerInterval is the number of calls between
// two renewals of the primary lease. No calls are made while there is no lease to enforce.
func (h *LeaseHolder) repeatWhileArmed(
	ctx context.Context, timesPerInterval time.Duration, action func(context.Context, *LeaseConfig),
) {
	for ctx.Err() == nil {
		h.mu.Lock()
		lease := h.lease
		changed := h.armedChanged
		h.mu.Unlock()
		var next <-chan time.Time
		if lease != nil {
			next = time.After(retry.UntilNextTick(lease.interval() / timesPerInterval))
			action(ctx, lease)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-next:
		}
	}
}

// StandsIn reports whether this is the standby fence process, and it is renewing the primary lease because the sidecar
// has stopped doing so.
func (h *LeaseHolder) StandsIn() bool {
	lease := h.ActiveLease()
	return h.opts.Standby && lease != nil && !h.standbyIdle(lease)
}

// standbyIdle reports whether this is the standby fence process and it can leave probes and renewals to the sidecar,
// because the sidecar has recently tried to renew the lease.
func (h *LeaseHolder) standbyIdle(lease *LeaseConfig) bool {
	if !h.opts.Standby {
		return false
	}
	h.readOther()
	_, sidecar := h.states()
	return h.opts.Clock()-sidecar.RenewAttemptedAt < lease.interval()*3/2
}

// taskGroup tracks the goroutines that Run waits for. Unlike a sync.WaitGroup it allows Go during Wait, because
// callers may fence the server or renew the lease while Run is returning.
type taskGroup struct {
	mu      sync.Mutex
	awaited bool
	all     sync.WaitGroup
}

// Go runs do in a new goroutine. Wait waits for that goroutine, unless Wait has already been called.
func (g *taskGroup) Go(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.awaited {
		go do()
	} else {
		g.all.Go(do)
	}
}

// Wait waits for the goroutines that Go has started so far. It also sets g.awaited, so that goroutines started later
// are not waited for.
func (g *taskGroup) Wait() {
	g.mu.Lock()
	g.awaited = true
	g.mu.Unlock()
	g.all.Wait()
}
