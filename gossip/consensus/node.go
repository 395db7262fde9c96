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

// Node is this sidecar's place in the group. It implements model.Leases.
type Node struct {
	opts        Options
	log         *slog.Logger
	incarnation string
	id          raft.ServerID

	dispatcher *streamDispatcher
	*recordCache
	resolvedJoin     atomic.Pointer[[]string]        // whom the join list names, once all are there
	lastRemovedNodes atomic.Pointer[[]model.Removal] // as raft had it last
	removalReason    atomic.Pointer[string]          // what the others say to a node that was removed

	outdated   outdatedMembers
	recovering atomic.Bool // this node is about to form a new group

	mu                sync.Mutex
	inst              *raftInstance // nil while raft is down
	lastMachine       *stateMachine // of the last instance, for display while raft is down
	lastLeaderContact time.Time     // when that one last heard of a leader
	held              map[uint64]*heldLease
	discarded         map[uint64]bool // grants that were given back unused
	lastTransfer      leadershipTransfer
	started           bool
	stopped           bool
	ctx               context.Context // ends with Stop
	cancel            context.CancelFunc

	relay    atomic.Pointer[relayPeer]
	restarts atomic.Uint64
	wg       sync.WaitGroup
	done     chan struct{} // closed when everything has ended
}

var _ model.Leases = (*Node)(nil)

// New checks the options and reads this node's identity, or makes it.
func New(opts Options) (*Node, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	opts.setDefaults()
	if err := os.MkdirAll(opts.StateDir, 0o700); err != nil {
		return nil, fmt.Errorf("create raft directory: %w", err)
	}
	inc, err := loadOrCreateIncarnation(opts.StateDir, opts.Arbiter)
	if err != nil {
		return nil, err
	}
	removed, err := readRemovals(opts.StateDir)
	if err != nil {
		return nil, err
	}
	n := &Node{
		opts: opts, log: opts.Logger, incarnation: inc, id: raftID(opts.Name, inc),
		recordCache: newRecordCache(removed), held: map[uint64]*heldLease{}, done: make(chan struct{}),
	}
	n.lastMachine, n.outdated.rejectedAt = newStateMachine(n.recordCache), map[string]time.Time{}
	if opts.Registerer != nil {
		if err := n.registerMetrics(opts.Registerer); err != nil {
			return nil, fmt.Errorf("register lease metrics: %w", err)
		}
	}
	return n, nil
}

// RaftID is this node's name and incarnation, for gossip to carry.
func (n *Node) RaftID() string { return string(n.id) }

// Start opens the store, starts raft and the loops around it. It returns when
// raft runs, which does not mean that the group has a leader.
func (n *Node) Start(context.Context) error {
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
	n.inst, n.lastMachine = inst, inst.machine
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.wg.Go(func() { n.supervise(n.ctx, inst) })
	n.wg.Go(func() { n.pollPrimaryWithoutQuorum(n.ctx) })
	return nil
}

// Stop ends the loops, then raft, then its connections and its store. A lease
// that is copying is lost with it. It returns early, with an error, when ctx
// ends before a hanging disk lets go.
func (n *Node) Stop(ctx context.Context) error {
	n.mu.Lock()
	if !n.started {
		n.stopped = true
		n.mu.Unlock()
		_ = n.opts.Stream.Close() // a second time after a start that failed
		return nil
	}
	first := !n.stopped
	n.stopped = true
	leases := n.held
	n.held = map[uint64]*heldLease{}
	n.mu.Unlock()
	if first {
		for _, h := range leases {
			h.abandon()
		}
		n.cancel()
		go func() {
			defer close(n.done)
			n.wg.Wait()
			if err := n.dispatcher.Close(); err != nil {
				n.log.Debug("raft stream closed", "err", err)
			}
		}()
	}
	select {
	case <-n.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("stop lease: %w", context.Cause(ctx))
	}
}

// supervise runs the instance, and makes a new one when it fails.
func (n *Node) supervise(ctx context.Context, inst *raftInstance) {
	for {
		heard := n.serve(ctx, inst)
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
		if !heard.IsZero() {
			inst.contactBaseline = heard
		}
		n.restarts.Add(1)
		n.mu.Lock()
		n.inst, n.lastMachine = inst, inst.machine
		n.mu.Unlock()
		n.log.Info("raft restarted")
	}
}

// serve runs the loops of one instance until it fails or the node stops, and then takes the instance out of service.
// It returns when that last heard of a leader.
func (n *Node) serve(ctx context.Context, inst *raftInstance) (heard time.Time) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var loops sync.WaitGroup
	loops.Go(func() { n.runLeaderLoop(ctx, inst) })
	loops.Go(func() { n.runJoinLoop(ctx, inst) })
	loops.Go(func() { n.maintainRecords(ctx, inst) })
	select {
	case <-ctx.Done():
	case <-inst.failed:
		n.log.Error("raft suspended; this node does not count towards quorum until raft restarts", "err", inst.failure)
	}
	cancel()

	// Do this before waiting for the loops, which may be blocked on the disk. Until then, commands would go to the
	// failed instance instead of being forwarded to the leader.
	heard = inst.lastLeaderContact()
	n.mu.Lock()
	n.inst, n.lastLeaderContact = nil, heard
	n.mu.Unlock()
	n.dispatcher.setLayer(nil)

	loops.Wait()
	return heard
}

// restartRaft waits until the disk takes writes again, and starts raft on it; nil
// when the node stops first.
func (n *Node) restartRaft(ctx context.Context) *raftInstance {
	for {
		if !sleep(ctx, diskRetryInterval) {
			return nil
		}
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
}

// instance is the present one with a claim on it that done gives back; nil
// while raft is down.
func (n *Node) instance() (inst *raftInstance, done func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inst == nil || n.stopped {
		return nil, func() {}
	}
	n.inst.calls.Add(1)
	return n.inst, n.inst.calls.Done
}

// resolveMember is the present address of a member by gossip, so that a node
// that moved is found; empty where gossip does not know that incarnation.
func (n *Node) resolveMember(id raft.ServerID) string {
	for _, m := range n.opts.Members() {
		if m.RaftID == string(id) {
			return m.PeerAddress
		}
	}
	return ""
}

// sleep waits; false when ctx ended first.
func sleep(ctx context.Context, d time.Duration) bool { return retry.Wait(ctx, d) == nil }
