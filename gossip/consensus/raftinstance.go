package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	rpcTimeout     = 1500 * time.Millisecond
	enqueueTimeout = time.Second
	rpcPoolSize    = 3
)

// errUnknownOutcome marks an attempt whose command may have been committed.
var errUnknownOutcome = errors.New("outcome unknown")

// raftInstance is one life of raft in this process. It ends with the node, or when
// its disk fails or raft is wedged; then another one is made.
type raftInstance struct {
	raft            *raft.Raft
	transport       *raft.NetworkTransport
	layer           *streamLayer
	store           *guardedStore
	machine         *stateMachine
	wallClock       func() time.Time
	afterEvaluate   func()
	commitSlot      chan struct{} // has room for the command that is being judged and written
	contactBaseline time.Time     // or when an earlier instance last heard of a leader

	pendingFutures atomic.Int32 // futures that have no answer yet

	// leaderTerm is the term whose barrier this node has passed as leader, else 0.
	leaderTerm atomic.Uint64
	// surveyedTerm is the term in which this node as leader has asked the others whether it may go on.
	surveyedTerm  atomic.Uint64
	removalNotice atomic.Pointer[removalNotice]
	candidates    bootstrapCandidates // of join alone

	failOnce     sync.Once
	failed       chan struct{} // closed when the instance must be replaced
	closing      chan struct{} // closed when no caller should wait for raft any more
	failure      error         // why; set before failed is closed
	calls        sync.WaitGroup
	membershipMu sync.Mutex // one change of membership at a time
}

// newInstance opens the store and starts raft on it.
func (n *Node) newInstance() (_ *raftInstance, err error) {
	o := &n.opts
	if err := createBallast(o.StateDir); err != nil {
		return nil, err
	}
	back, err := o.openBackend(o.StateDir)
	if err != nil {
		return nil, err
	}
	i := &raftInstance{
		machine: newStateMachine(n.recordCache), wallClock: o.wallClock, afterEvaluate: o.afterEvaluate, contactBaseline: time.Now(),
		commitSlot: make(chan struct{}, 1), failed: make(chan struct{}), closing: make(chan struct{}),
	}
	i.store = &guardedStore{backend: back, dir: o.StateDir, onFailure: i.fail}
	defer func() {
		if err != nil {
			err = errors.Join(err, i.abortStart())
		}
	}()
	if err := bindIncarnation(back, o.StateDir, n.incarnation); err != nil {
		return nil, err
	}
	n.loadRecords(back)
	logger := newRaftLogger(n.log)
	snaps, err := raft.NewFileSnapshotStoreWithLogger(o.StateDir, 2, logger)
	if err != nil {
		return nil, fmt.Errorf("open raft snapshots: %w", err)
	}
	i.layer = n.newStreamLayer()
	i.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: i.layer, MaxPool: rpcPoolSize, MaxRPCsInFlight: 1, Timeout: rpcTimeout, Logger: logger,
	})
	i.raft, err = newRaft(raftConfig(o, n.id, n.log), i, snaps, o.StateDir)
	if err != nil {
		return nil, err
	}
	i.machine.raft.Store(i.raft)
	n.dispatcher.setLayer(i.layer)
	return i, nil
}

// newRaft starts raft in a goroutine of its own, because the store ends the
// goroutine whose write fails; it turns a panic over a log with holes into an
// error.
func newRaft(c *raft.Config, i *raftInstance, snaps raft.SnapshotStore, dir string) (r *raft.Raft, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil {
				r, err = nil, damagedStateError(dir, fmt.Errorf("%v", p))
			}
		}()
		if err = applyPendingRecovery(c, i, snaps); err != nil {
			return
		}
		if r, err = raft.NewRaft(c, i.machine, i.store, i.store, snaps, retryingTransport{i.transport}); err != nil {
			err = damagedStateError(dir, err)
		}
	}()
	<-done
	if r == nil && err == nil {
		err = i.failure
	}
	return r, err
}

// fail fences the instance: its connections close at once, and its owner
// replaces it.
func (i *raftInstance) fail(err error) {
	i.failOnce.Do(func() {
		i.failure = err
		i.leaderTerm.Store(0)
		if i.layer != nil {
			_ = i.layer.Close()
		}
		close(i.failed)
	})
}

// abortStart undoes a start that did not come to its end.
func (i *raftInstance) abortStart() error {
	var errs []error
	if i.transport != nil {
		errs = append(errs, i.transport.Close())
	}
	return errors.Join(append(errs, i.store.Close())...)
}

// futureDrainTimeout is how long raft's end waits for its open futures.
const futureDrainTimeout = 100 * time.Millisecond

// close takes raft down, in the order that never closes the store under it.
// It waits for a disk that hangs.
func (i *raftInstance) close() error {
	i.leaderTerm.Store(0)
	close(i.closing)
	i.calls.Wait() // no new ones come: the node has let go of the instance
	// Raft never answers for an entry that is committed and not yet applied when it ends.
	for end := time.Now().Add(futureDrainTimeout); i.pendingFutures.Load() > 0 && time.Now().Before(end); {
		time.Sleep(time.Millisecond)
	}
	stopped := i.raft.Shutdown()
	errs := []error{i.transport.Close(), i.layer.Close()}
	i.transport.CloseStreams()
	errs = append(errs, stopped.Error(), i.store.Close())
	return errors.Join(errs...)
}

// commit judges a command here, and waits until its write is committed and applied, or its outcome
// is unknown. One command at a time is judged, by all that was before it. Where something else
// has come into the log meanwhile the write does not count, and the command is judged anew.
func (i *raftInstance) commit(ctx context.Context, c command) (commandResult, error) {
	select {
	case i.commitSlot <- struct{}{}:
		defer func() { <-i.commitSlot }()
	case <-ctx.Done():
		return commandResult{}, fmt.Errorf("wait for the previous command: %w", context.Cause(ctx))
	}
	for {
		if c.term = i.raft.CurrentTerm(); i.leaderTerm.Load() != c.term || c.Op == opMigrate {
			if err := i.await(ctx, i.raft.Barrier(enqueueTimeout)); err != nil {
				return commandResult{}, err
			}
		}
		data, a, err := i.machine.evaluate(c, i.wallClock)
		if err != nil {
			return commandResult{}, err
		}
		i.afterEvaluate()
		f := i.raft.Apply(data, enqueueTimeout)
		if err := i.await(ctx, f); err != nil {
			return commandResult{}, err
		}
		i.announceCommit()
		switch result := f.Response().(type) {
		case commandResult: // of every copy, before the change-over
			a = result
		case bool:
			if !result {
				continue
			}
		}
		a.Index = f.Index()
		return a, nil
	}
}

// announceCommit lets the followers apply what was just committed: they learn of it with
// the next entry, and this one does nothing else. Where it is lost, raft's commit
// time-out tells them.
func (i *raftInstance) announceCommit() {
	i.calls.Go(func() { _ = i.raft.Barrier(enqueueTimeout) }) // close waits for the caller first
}

// await waits for a future of raft's, which by itself has no time-out and is
// not always answered.
func (i *raftInstance) await(ctx context.Context, f raft.Future) error {
	done := make(chan error, 1)
	i.pendingFutures.Add(1)
	go func() {
		defer i.pendingFutures.Add(-1)
		done <- f.Error()
	}()
	select {
	case err := <-done:
		return markUnknownOutcome(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errUnknownOutcome, context.Cause(ctx))
	case <-i.failed:
		return fmt.Errorf("%w: raft is being restarted", errUnknownOutcome)
	case <-i.closing:
		return fmt.Errorf("%w: raft is being stopped", errUnknownOutcome)
	}
}

// markUnknownOutcome marks what may have been committed in spite of the error.
func markUnknownOutcome(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return err
	}
	return fmt.Errorf("%w: %w", errUnknownOutcome, err)
}

// servers is the group's membership as this node knows it.
func (i *raftInstance) servers() []raft.Server {
	f := i.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return f.Configuration().Servers
}

// lastTerm is that of the last entry in the log.
func (i *raftInstance) lastTerm() uint64 {
	term, _ := strconv.ParseUint(i.raft.Stats()["last_log_term"], 10, 64)
	return term
}

// dataNodes returns the names of the members that have a mysqld, sorted.
func (i *raftInstance) dataNodes() []string {
	var names []string
	for _, s := range i.servers() {
		if !isArbiter(s.ID) {
			names = append(names, nameOf(s.ID))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// arbiters returns the names of the other members, sorted. A name with incarnations of both kinds counts as a data
// node, because it may still have data.
func (i *raftInstance) arbiters() []string {
	dataNodes := i.dataNodes()
	var names []string
	for _, s := range i.servers() {
		if name := nameOf(s.ID); isArbiter(s.ID) && !slices.Contains(dataNodes, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isEmpty says that this node has never been a member of a group.
func (i *raftInstance) isEmpty() bool { return i.raft.LastIndex() == 0 && len(i.servers()) == 0 }

// raftConfig is raft's, for a handful of nodes with a write every few seconds.
func raftConfig(o *Options, id raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.HeartbeatTimeout = o.Heartbeat
	c.ElectionTimeout = o.Heartbeat
	// The longest that Raft allows. With one node down, a few TCP retransmissions would otherwise depose the leader.
	// This lease grants no authority, and followers start an election after HeartbeatTimeout regardless of it.
	c.LeaderLeaseTimeout = o.Heartbeat
	// By it followers learn within twice as long what was committed where no
	// nudge tells them: after a change of leader or of membership. It costs an
	// idle leader a request to each, over and over.
	c.CommitTimeout = 2 * time.Second
	c.SnapshotThreshold = 1024
	c.SnapshotInterval = 10 * time.Minute
	c.TrailingLogs = 512
	// A leader that is removed must stay to be told so.
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = newRaftLogger(log)
	return c
}
