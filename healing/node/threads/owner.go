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

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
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

// heldError returns an [ErrHeld] that names the operation which has control of the replication threads.
func heldError(holder Holder) error { return fmt.Errorf("%w for a %s", ErrHeld, holder) }

// Server is the set of operations on the live mysqld that an [Owner] needs; see mysql.Server.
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
	Files  *statedir.Dir
	// Primary returns this node's copy of the cluster's record of which node is the primary, or nil.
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

	records        *statedir.File[Records]
	legacyRepoint  *statedir.File[SourceChange]
	legacyPassword *statedir.File[bool] // whether the applier was stopped too

	mu           sync.Mutex
	active       *Hold
	interrupt    context.CancelCauseFunc // cancels the last call of Hold.Do that must give way to a failover
	reconnecting bool                    // RestartReceiver is running
}

// New returns an Owner that has loaded the records of which replication threads an earlier sidecar process left
// stopped. [Owner.Run] starts those threads.
func New(opts Options) *Owner {
	o := &Owner{
		opts:           opts,
		statements:     make(chan struct{}, 1),
		interrupt:      func(error) {},
		records:        statedir.Open[Records](opts.Files, statedir.ThreadsFile),
		legacyRepoint:  statedir.Open[SourceChange](opts.Files, statedir.LegacyRepointFile),
		legacyPassword: statedir.Open[bool](opts.Files, statedir.LegacyPasswordFile),
	}
	o.importLegacyRecords()
	return o
}

// Take gives an operation (holder) a revocable lock on the replication threads, so that only that operation stops and
// starts them. It fails with [ErrHeld] if another operation has the lock, or if a switchover or failover must keep the
// receiver (I/O thread) stopped.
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

// Seize gives an operation (holder) exclusive control of the replication threads, even if another operation has it. The
// returned Hold represents that control, and cannot be taken away. Its owner may start the receiver (I/O thread) even
// during a switchover or failover. Seize is for callers that replace or remove the replication source. It fails with
// [ErrHeld] if a rebuild, a row repair or an earlier caller of Seize has control.
func (o *Owner) Seize(ctx context.Context, holder Holder) (*Hold, error) {
	o.preempt(ctx, o.activeHold(), holder)

	h := o.newHold(holder)
	h.seized = true
	if err := o.activate(h); err != nil {
		return nil, err
	}
	return h, nil
}

// Adopt gives an operation (holder) control of the replication threads that an earlier sidecar process may have left
// stopped. That process may have run an older resilver version. Adopt always records that the threads must be started,
// and [Hold.Release] on the result starts them. If another operation has control, the returned Hold is already
// cancelled; see [Hold.Err].
func (o *Owner) Adopt(holder Holder, stopped Set) *Hold {
	h := o.newHold(holder)
	if err := o.activate(h); err != nil {
		h.cancel(err)
	}
	o.RecordStopped(holder, stopped)
	return h
}

// RecordStopped records that an operation (holder) has stopped the given replication threads, and that they must be
// started again. It does not give the operation control of the threads. One use is for threads that an earlier resilver
// release has left stopped.
func (o *Owner) RecordStopped(holder Holder, stopped Set) {
	record := Record{Stopped: stopped, Primary: o.primaryNode()}
	o.update(func(r Records) { r.add(holder, record) })
}

// RetryWhileHeld repeats try for a few seconds while it fails with [ErrHeld], that is, while another operation has
// control of the replication threads.
func RetryWhileHeld(ctx context.Context, try func() error) error {
	return retry.Until(ctx, heldTimeout, pollInterval, func() (bool, error) {
		err := try()
		return !errors.Is(err, ErrHeld), err
	})
}

// newHold returns a Hold, an operation's permission to stop and start the replication threads. The Hold remembers the
// current primary. It gives no control until it is passed to activate.
func (o *Owner) newHold(holder Holder) *Hold {
	h := &Hold{owner: o, holder: holder, primary: o.primaryNode()}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	return h
}

// primaryNode returns the name of the node that the cluster has recorded as its primary, or "" if none is known.
func (o *Owner) primaryNode() string {
	if record := o.opts.Primary(); record != nil {
		return record.Node
	}
	return ""
}

// activate gives h exclusive control of the replication threads. It fails with [ErrHeld] if another operation has
// control.
func (o *Owner) activate(h *Hold) error {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.active != nil {
		return heldError(o.active.holder)
	}
	o.active = h
	return nil
}

// deactivate takes control of the replication threads away from h, if h still has it.
func (o *Owner) deactivate(h *Hold) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.active == h {
		o.active = nil
	}
}

// activeHold returns the Hold of the operation that now has exclusive control of the replication threads, or nil.
func (o *Owner) activeHold() *Hold {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.active
}

// preempt takes control of the replication threads away from h, to make way for another operation (newHolder). It skips
// that if h is nil or its control must not be taken away. If h's operation pauses the applier (SQL thread), preempt
// first waits up to yieldTimeout for that operation to give up control. In any case, preempt then tries to start the
// threads that finished operations have left stopped.
func (o *Owner) preempt(ctx context.Context, h *Hold, newHolder Holder) {
	if h != nil && h.isPreemptible() {
		o.opts.Logger.Warn("pre-empting a hold on the replication threads", "holder", h.holder, "for", newHolder)
		h.cancel(heldError(newHolder))
		if holderRules[h.holder].pausesApplier {
			_ = retry.Until(ctx, yieldTimeout, pollInterval, func() (bool, error) { return o.activeHold() != h, nil })
		}
		o.deactivate(h)
	}

	_ = o.resumeAfterFinishedOperations(ctx) // Run tries again, and logs the error
}

// exclusively waits until no other goroutine is changing the replication threads, and calls fn while keeping the others
// out. ctx limits only the wait.
func (o *Owner) exclusively(ctx context.Context, fn func() error) error {
	select {
	case o.statements <- struct{}{}:
		defer func() { <-o.statements }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return fn()
}

// observe returns mysqld's current state, or an error if mysqld is unreachable.
func (o *Owner) observe(ctx context.Context) (*state.Observation, error) {
	obs := o.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return nil, errors.New("mysqld is unreachable: " + obs.Err)
	}
	return &obs, nil
}

// Record returns what an operation (holder) has recorded about its changes to replication, such as the threads that it
// has stopped.
func (o *Owner) Record(holder Holder) (record Record, exists bool) {
	record, exists = o.records.Get()[holder]
	return record, exists
}

// Forget removes the record of what an operation (holder) has changed in replication. The Owner then never starts the
// threads that this operation has stopped.
func (o *Owner) Forget(holder Holder) {
	if _, exists := o.Record(holder); exists {
		o.update(func(r Records) { delete(r, holder) })
	}
}

// AbandonSourceChange marks the recorded change of the replication source as abandoned. The record keeps the replica's
// settings, including a stopped SQL thread. It loses the exemptions from safety checks that a role change had granted.
func (o *Owner) AbandonSourceChange() {
	o.update(func(r Records) {
		record, exists := r[Repoint]
		if !exists {
			return
		}

		change := &record.SourceChange
		change.Abandoned = true
		if change.Repoint != nil {
			change.Repoint = &model.RepointOptions{LeaveApplierStopped: change.Repoint.LeaveApplierStopped}
		}
		r[Repoint] = record
	})
}

// KeepRemovedSettings records the settings of a source that was removed for a change to primary that has failed.
func (o *Owner) KeepRemovedSettings(primary string, settings mysql.SourceConfig) {
	change := SourceChange{Primary: primary, Host: settings.Host, Port: settings.Port, Settings: &settings, Abandoned: true}
	o.update(func(r Records) { r[Repoint] = Record{SourceChange: change} })
}

// RemovedSettings returns the replica's settings that an unfinished change of the source has saved, or nil.
func (o *Owner) RemovedSettings() *mysql.SourceConfig {
	record, _ := o.Record(Repoint)
	return record.SourceChange.Settings
}

// ForgetReplacedData discards the records of stopped replication threads and of unfinished changes of the replication
// source. Call it once a rebuild has replaced or rewound the data, because the records apply only to the earlier data.
// In particular, completing a recorded change of the source would let clients use the new data before it is verified.
// The record of a switchover or failover is kept; that operation removes its own record.
func (o *Owner) ForgetReplacedData() { o.forgetAllButRoleChange() }

// forgetAllButRoleChange discards the records in which operations have noted the replication threads that they stopped,
// or an unfinished change of the replication source. Only the record of a switchover or failover is kept.
func (o *Owner) forgetAllButRoleChange() {
	o.update(func(r Records) {
		maps.DeleteFunc(r, func(holder Holder, _ Record) bool { return holder != RoleChange })
	})
}

// Stopped returns the threads that resilver may have stopped, and will start again.
func (o *Owner) Stopped() (stopped Set) {
	for _, record := range o.records.Get() {
		stopped = stopped.union(record.Stopped)
	}
	return stopped
}

// WantedRunning returns the replication threads that should be running, because no operator has stopped them. These are
// the threads that run, have stopped with an error, or were stopped by resilver.
func (o *Owner) WantedRunning(obs *state.Observation) Set {
	return startedThreads(obs).union(o.Stopped())
}

// IsBrieflyStoppingThreads reports whether resilver may have stopped a replication thread for a moment. It does that to
// restart the receiver (I/O thread), and during a checksum scan. Health checks must ignore what they observe meanwhile,
// or they would report the stopped thread as a fault.
func (o *Owner) IsBrieflyStoppingThreads() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.reconnecting || o.active != nil && holderRules[o.active.holder].brief
}

// Holders returns the name of the resilver operation that controls each replication thread, for `resilver status`. An
// operation controls the threads that it has recorded as stopped. If its record names no thread, it counts as
// controlling both. If several operations qualify, the one that now has exclusive control wins.
func (o *Owner) Holders() (holders state.ThreadHolders) {
	records := o.records.Get()
	maps.DeleteFunc(records, func(_ Holder, r Record) bool { return r.SourceChange.Abandoned })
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
