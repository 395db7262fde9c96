package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

// Node is this sidecar's member of the Raft cluster. It implements model.Leases.
type Node struct {
	opts        Options
	log         *slog.Logger
	incarnation string
	id          raft.ServerID

	dispatcher *streamDispatcher
	*recordCache
	resolvedJoin     atomic.Pointer[[]string]        // names of the nodes in Options.Join, once all have been found
	lastRemovedNodes atomic.Pointer[[]model.Removal] // the last result of RemovedNodes while Raft was running
	removalReason    atomic.Pointer[string]          // set while other sidecars reject this node as removed

	outdated   outdatedMembers
	recovering atomic.Bool // ForceNewCluster is in progress

	mu                sync.Mutex
	inst              *raftInstance         // nil while Raft is down
	lastMachine       *stateMachine         // of the most recent instance, for display while Raft is down
	lastLeaderContact time.Time             // of the most recent instance, as of when it stopped
	held              map[uint64]*heldLease // by token
	discarded         map[uint64]bool       // tokens of leases that were released unused
	lastTransfer      leadershipTransfer
	started           bool
	stopped           bool
	ctx               context.Context // cancelled by Stop
	cancel            context.CancelFunc

	relay    atomic.Pointer[relayPeer]
	restarts atomic.Uint64 // how often Raft was restarted after a failure
	wg       sync.WaitGroup
	done     chan struct{} // closed when the shutdown is complete
}

var _ model.Leases = (*Node)(nil)

// New validates the options, and loads or creates this node's identity. It does not start Raft.
func New(opts Options) (*Node, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	opts.setDefaults()

	if err := os.MkdirAll(opts.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("create raft directory: %w", err)
	}
	incarnation, err := loadOrCreateIncarnation(opts.StateDir, opts.Arbiter)
	if err != nil {
		return nil, err
	}
	removed, err := readRemovals(opts.StateDir)
	if err != nil {
		return nil, err
	}

	cache := newRecordCache(removed)
	n := &Node{
		opts:        opts,
		log:         opts.Logger,
		incarnation: incarnation,
		id:          raftID(opts.Name, incarnation),
		recordCache: cache,
		outdated:    outdatedMembers{rejectedAt: map[string]time.Time{}},
		lastMachine: newStateMachine(cache),
		held:        map[uint64]*heldLease{},
		done:        make(chan struct{}),
	}
	if opts.Registerer != nil {
		if err := n.registerMetrics(opts.Registerer); err != nil {
			return nil, fmt.Errorf("register lease metrics: %w", err)
		}
	}
	return n, nil
}

// RaftID returns this node's Raft server id, which gossip must announce to the other nodes. The id is the node's name
// plus a random part that changes when the node loses its Raft log.
func (n *Node) RaftID() string { return string(n.id) }

// Start opens the store, and starts Raft and the background loops. It does not wait for the cluster to have a leader.
// nextPrimary may be nil.
func (n *Node) Start(_ context.Context, nextPrimary NextPrimary) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stopped {
		return errors.New("start lease: already stopped")
	}
	if n.started {
		return nil
	}

	n.dispatcher = newStreamDispatcher(n.opts.Stream, n.log)
	inst, err := n.newInstance()
	if err != nil {
		return fmt.Errorf("start lease: %w", errors.Join(err, n.dispatcher.Close()))
	}
	n.started = true
	n.inst = inst
	n.lastMachine = inst.machine

	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.wg.Go(func() { n.supervise(n.ctx, inst, nextPrimary) })
	n.wg.Go(func() { n.pollPrimaryWithoutQuorum(n.ctx) })
	return nil
}

// Stop stops the background loops and Raft, and then closes Raft's connections and store. A lease that this node holds
// is lost, unless it is in its critical phase (from stopping mysqld onwards). A hung disk can block the shutdown; Stop
// then returns an error when ctx is cancelled.
func (n *Node) Stop(ctx context.Context) error {
	n.mu.Lock()
	if !n.started {
		n.stopped = true
		n.mu.Unlock()
		_ = n.opts.Stream.Close() // a failed Start has already closed it
		return nil
	}
	firstCall := !n.stopped
	n.stopped = true
	leases := n.held
	n.held = map[uint64]*heldLease{}
	n.mu.Unlock()

	if firstCall {
		for _, lease := range leases {
			lease.abandon()
		}
		n.cancel()
		go n.finishShutdown()
	}

	select {
	case <-n.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop lease: %w", context.Cause(ctx))
	}
}

// finishShutdown waits for the background loops, closes the stream layer, and then closes n.done.
func (n *Node) finishShutdown() {
	defer close(n.done)
	n.wg.Wait()
	if err := n.dispatcher.Close(); err != nil {
		n.log.Debug("raft stream closed", "err", err)
	}
}

// supervise runs the Raft instance, and replaces it whenever it fails, until ctx is cancelled.
func (n *Node) supervise(ctx context.Context, inst *raftInstance, nextPrimary NextPrimary) {
	for {
		lastContact := n.serve(ctx, inst, nextPrimary)
		if err := inst.close(); err != nil {
			n.log.Warn("raft closed with an error", "err", err)
		}
		if ctx.Err() != nil {
			return
		}

		inst = n.restartRaft(ctx)
		if inst == nil {
			return
		}
		if !lastContact.IsZero() {
			inst.contactBaseline = lastContact
		}
		n.restarts.Add(1)

		n.mu.Lock()
		n.inst = inst
		n.lastMachine = inst.machine
		n.mu.Unlock()
		n.log.Info("raft restarted")
	}
}

// serve runs the background loops of one Raft instance until that fails or ctx is cancelled, and then takes the
// instance out of service. It returns the time of the instance's last contact with a leader.
func (n *Node) serve(ctx context.Context, inst *raftInstance, nextPrimary NextPrimary) time.Time {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var loops sync.WaitGroup
	loops.Go(func() { n.runLeaderLoop(ctx, inst) })
	loops.Go(func() { n.runJoinLoop(ctx, inst) })
	loops.Go(func() { n.maintainRecords(ctx, inst, nextPrimary) })

	select {
	case <-ctx.Done():
	case <-inst.failed:
		n.log.Error("raft suspended; this node does not count towards quorum until raft restarts", "err", inst.failure)
	}
	cancel()

	// Clear n.inst before waiting for the loops, which may be blocked on the disk. While n.inst is set, commands go to
	// the failed instance instead of being forwarded to the leader.
	lastContact := inst.lastLeaderContact()
	n.mu.Lock()
	n.inst = nil
	n.lastLeaderContact = lastContact
	n.mu.Unlock()
	n.dispatcher.setLayer(nil)

	loops.Wait()
	return lastContact
}

// restartRaft waits until the disk accepts writes again, and starts a new Raft instance. It returns nil if ctx is
// cancelled first.
func (n *Node) restartRaft(ctx context.Context) *raftInstance {
	for sleep(ctx, diskRetryInterval) {
		if err := checkDiskWritable(n.opts.StateDir); err != nil {
			n.log.Warn("raft directory cannot be written yet", "err", err)
			continue
		}

		inst, err := n.newInstance()
		if err == nil {
			return inst
		}
		n.log.Error("raft restart failed", "err", err)
	}
	return nil
}

// instance returns the running Raft instance, or nil while Raft is down. The caller must call done, even if inst is
// nil. The instance is not shut down until then.
func (n *Node) instance() (inst *raftInstance, done func()) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.inst == nil || n.stopped {
		return nil, func() {}
	}
	n.inst.calls.Add(1)
	return n.inst, n.inst.calls.Done
}

// sleep waits for the duration d. It returns false if ctx is cancelled first.
func sleep(ctx context.Context, d time.Duration) bool { return retry.Wait(ctx, d) == nil }
