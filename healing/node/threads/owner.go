package threads

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/statedir"
)

const (
	// yieldTimeout is how long a pre-empted scan or backup gets to release its hold before its applier is started.
	yieldTimeout = 2 * time.Second
	// heldTimeout is how long a caller waits for another holder.
	heldTimeout  = 5 * time.Second
	pollInterval = 50 * time.Millisecond
)

// ErrHeld means that another holder has the threads, or has taken them away.
var ErrHeld = errors.New("resilver holds the replication threads")

func heldError(holder Holder) error { return fmt.Errorf("%w for a %s", ErrHeld, holder) }

// Server is the live server; see mysql.Server.
type Server interface {
	Observe(ctx context.Context) state.Observation
	StopReceiver(ctx context.Context) error
	StopApplier(ctx context.Context) error
	StopReplica(ctx context.Context) error
	Reconnect(ctx context.Context) error
	StartApplier(ctx context.Context) error
	ApplyUntil(ctx context.Context, channel, position string, stall time.Duration) error
}

// Options configures an [Owner]. All fields are required.
type Options struct {
	Server Server
	Store  Store
	// Primary returns the local copy of the primary record, or nil.
	Primary func() *state.PrimaryRecord
	// CheckRefetch returns nil if the source can send every unapplied transaction of the relay log again.
	CheckRefetch func(context.Context) error
	// CheckReleased returns nil if a quorum confirms that managed semi-sync does not rely on the relay log.
	CheckReleased func(context.Context) error
	Logger        *slog.Logger
}

// Owner decides who may stop and start the replication threads.
type Owner struct {
	opts       Options
	statements chan struct{} // a semaphore, held from observing the threads until they have been changed
	writes     statedir.Queue

	mu           sync.Mutex
	active       *Hold
	interrupt    context.CancelCauseFunc // cancels the last call of Hold.Do that must give way to a failover
	reconnecting bool                    // RestartReceiver is running
	records      Records
	unsaved      bool
}

// New returns an Owner with the records of the previous process. [Owner.Run] acts on them.
func New(opts Options) *Owner {
	return &Owner{
		opts:       opts,
		statements: make(chan struct{}, 1),
		interrupt:  func(error) {},
		records:    loadRecords(opts.Store, opts.Logger),
	}
}

// Wait returns once all writes have completed, including those that timed out.
func (o *Owner) Wait() { o.writes.Wait() }

// Take returns a hold. It fails with [ErrHeld] if another one is active, or if a role change has reserved the receiver.
func (o *Owner) Take(holder Holder) (*Hold, error) {
	h := o.newHold(holder)
	if o.isReceiverReserved(h.primary) {
		return nil, heldError(RoleChange)
	}
	if err := o.activate(h); err != nil {
		return nil, err
	}
	return h, nil
}

// Seize returns a hold that pre-empts the active one, cannot be pre-empted itself, and may start a reserved receiver.
// It is for callers that replace or remove the source. It fails with [ErrHeld] if the active hold cannot be pre-empted.
func (o *Owner) Seize(ctx context.Context, holder Holder) (*Hold, error) {
	o.preempt(ctx, o.activeHold(), holder)

	h := o.newHold(holder)
	h.seized = true
	if err := o.activate(h); err != nil {
		return nil, err
	}
	return h, nil
}

// Adopt returns a hold on threads that a previous process, possibly of an earlier release, may have left stopped.
// Releasing it starts them.
func (o *Owner) Adopt(holder Holder, stopped Set) *Hold {
	h := o.newHold(holder)
	if err := o.activate(h); err != nil {
		h.cancel(err)
	}
	o.Import(holder, stopped)
	return h
}

// Import adds a record without an active hold, such as one for threads that an earlier release has left stopped.
func (o *Owner) Import(holder Holder, stopped Set) {
	record := Record{Stopped: stopped, Primary: o.primaryNode()}
	o.update(func(r Records) { r.add(holder, record) })
}

// RetryWhileHeld repeats try for a few seconds while it fails with [ErrHeld].
func RetryWhileHeld(ctx context.Context, try func() error) error {
	return retry.Until(ctx, heldTimeout, pollInterval, func() (bool, error) {
		err := try()
		return !errors.Is(err, ErrHeld), err
	})
}

func (o *Owner) newHold(holder Holder) *Hold {
	h := &Hold{owner: o, holder: holder, primary: o.primaryNode()}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	return h
}

// primaryNode returns the name of the recorded primary, or "" if none is known.
func (o *Owner) primaryNode() string {
	if record := o.opts.Primary(); record != nil {
		return record.Node
	}
	return ""
}

func (o *Owner) activate(h *Hold) error {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.active != nil {
		return heldError(o.active.holder)
	}
	o.active = h
	return nil
}

func (o *Owner) deactivate(h *Hold) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.active == h {
		o.active = nil
	}
}

func (o *Owner) activeHold() *Hold {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.active
}

// preempt ends h, which may be nil, if its rules allow that, and starts the threads of all holds that have ended.
func (o *Owner) preempt(ctx context.Context, h *Hold, newHolder Holder) {
	if h != nil && h.isPreemptible() {
		o.opts.Logger.Warn("pre-empting a hold on the replication threads", "holder", h.holder, "for", newHolder)
		h.cancel(heldError(newHolder))
		if holderRules[h.holder].pausesApplier {
			_ = retry.Until(ctx, yieldTimeout, pollInterval, func() (bool, error) { return o.activeHold() != h, nil })
		}
		o.deactivate(h)
	}

	_ = o.resumeEnded(ctx) // Run tries again, and logs the error
}

// exclusively calls fn while no other goroutine changes the threads. ctx limits only the wait for that.
func (o *Owner) exclusively(ctx context.Context, fn func() error) error {
	select {
	case o.statements <- struct{}{}:
		defer func() { <-o.statements }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return fn()
}

func (o *Owner) observe(ctx context.Context) (*state.Observation, error) {
	obs := o.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return nil, errors.New("mysqld is unreachable: " + obs.Err)
	}
	return &obs, nil
}

// Record returns a holder's record.
func (o *Owner) Record(holder Holder) (record Record, exists bool) {
	o.mu.Lock()
	defer o.mu.Unlock()

	record, exists = o.records[holder]
	return record, exists
}

// Forget removes a holder's record, and starts nothing.
func (o *Owner) Forget(holder Holder) {
	if _, exists := o.Record(holder); exists {
		o.update(func(r Records) { delete(r, holder) })
	}
}

// ForgetReplacedData removes the records that concern data which a rebuild has replaced or rewound. Completing a source
// change, in particular, would admit clients to data that was never verified. A role change ends its own hold.
func (o *Owner) ForgetReplacedData() { o.keepOnlyRoleChange() }

func (o *Owner) keepOnlyRoleChange() {
	o.update(func(r Records) {
		maps.DeleteFunc(r, func(holder Holder, _ Record) bool { return holder != RoleChange })
	})
}

// Stopped returns the threads that resilver may have stopped, and will start again.
func (o *Owner) Stopped() (stopped Set) {
	for _, record := range o.snapshot() {
		stopped = stopped.union(record.Stopped)
	}
	return stopped
}

// WantedRunning returns the observed server's threads that no operator has stopped.
func (o *Owner) WantedRunning(obs *state.Observation) Set {
	return startedThreads(obs).union(o.Stopped())
}

// Busy reports whether threads are stopped for a moment, in which case probe results must be ignored.
func (o *Owner) Busy() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reconnecting || o.active != nil && holderRules[o.active.holder].brief
}

// Holders returns the holder of each thread, for `resilver status`.
func (o *Owner) Holders() (holders state.ThreadHolders) {
	records := o.snapshot()
	order := slices.Sorted(maps.Keys(records))
	if h := o.activeHold(); h != nil {
		order = append(order, h.holder)
	}

	for _, holder := range order {
		held := records[holder].Stopped
		if held.isEmpty() {
			held = Both
		}
		if held.Receiver {
			holders.Receiver = string(holder)
		}
		if held.Applier && holder != RoleChange { // a failover lets the applier run
			holders.Applier = string(holder)
		}
	}
	return holders
}
