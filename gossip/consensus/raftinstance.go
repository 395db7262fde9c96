package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	rpcTimeout = 1500 * time.Millisecond
	// enqueueTimeout is how long Raft may take to accept an operation, not to commit it.
	enqueueTimeout = time.Second
	// rpcPoolSize is the number of idle connections that Raft keeps to each peer.
	rpcPoolSize       = 3
	retainedSnapshots = 2
	// futureDrainTimeout is how long a shutdown waits for Raft to complete its pending futures.
	futureDrainTimeout = 100 * time.Millisecond
	// maxLeaderSilence is how long a donor trusts its copy of the state without contact with a leader. It is longer
	// than an election.
	maxLeaderSilence = 10 * time.Second
)

// errUnknownOutcome marks an error after which the command may still have been committed.
var errUnknownOutcome = errors.New("outcome unknown")

// raftInstance is one run of Raft in this process. It lasts until the node stops, the disk fails or Raft hangs. After
// a failure, the Node replaces it with a new instance.
type raftInstance struct {
	raft          *raft.Raft
	transport     *raft.NetworkTransport
	layer         *streamLayer
	store         *guardedStore
	machine       *stateMachine
	wallClock     func() time.Time
	afterEvaluate func()

	// commitSlot is a semaphore that is held while a command is evaluated and committed.
	commitSlot chan struct{}
	// contactBaseline is when this instance started, or when the previous one last had contact with a leader.
	contactBaseline time.Time
	// pendingFutures counts the Raft futures that have not completed yet.
	pendingFutures atomic.Int32

	// leaderTerm is the term that this node has initialised as the leader (see initLeaderTerm), or 0.
	leaderTerm atomic.Uint64
	// surveyedTerm is the last term in which this node, as the leader, completed a survey of the members.
	surveyedTerm  atomic.Uint64
	removalNotice atomic.Pointer[removalNotice]
	candidates    bootstrapCandidates // used only by the goroutine of runJoinLoop

	failOnce     sync.Once
	failed       chan struct{}  // closed when the instance must be replaced
	failure      error          // set before failed is closed
	closing      chan struct{}  // closed when callers should stop waiting for Raft
	calls        sync.WaitGroup // the users of the instance; see Node.instance
	membershipMu sync.Mutex     // serialises changes of the Raft configuration
}

// newInstance opens the store and starts Raft on it.
func (n *Node) newInstance() (_ *raftInstance, err error) {
	dir := n.opts.StateDir
	if err := createBallast(dir); err != nil {
		return nil, err
	}
	db, err := n.opts.openBackend(dir)
	if err != nil {
		return nil, err
	}

	inst := &raftInstance{
		machine:         newStateMachine(n.recordCache),
		wallClock:       n.opts.wallClock,
		afterEvaluate:   n.opts.afterEvaluate,
		contactBaseline: time.Now(),
		commitSlot:      make(chan struct{}, 1),
		failed:          make(chan struct{}),
		closing:         make(chan struct{}),
	}
	inst.store = &guardedStore{backend: db, dir: dir, onFailure: inst.fail}
	defer func() {
		if err != nil {
			err = errors.Join(err, inst.abortStart())
		}
	}()

	if err := bindIncarnation(db, dir, n.incarnation); err != nil {
		return nil, err
	}
	n.loadRecords(db)

	logger := newRaftLogger(n.log)
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, logger)
	if err != nil {
		return nil, fmt.Errorf("open raft snapshots: %w", err)
	}
	inst.layer = n.newStreamLayer()
	inst.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          inst.layer,
		MaxPool:         rpcPoolSize,
		MaxRPCsInFlight: 1,
		Timeout:         rpcTimeout,
		Logger:          logger,
	})

	inst.raft, err = newRaft(raftConfig(&n.opts, n.id, n.log), inst, snapshots, dir)
	if err != nil {
		return nil, err
	}
	inst.machine.raft.Store(inst.raft)
	n.dispatcher.setLayer(inst.layer)
	return inst, nil
}

// raftConfig returns Raft's configuration, tuned for a handful of nodes and one write every few seconds.
func raftConfig(opts *Options, id raft.ServerID, log *slog.Logger) *raft.Config {
	config := raft.DefaultConfig()
	config.LocalID = id
	config.NoLegacyTelemetry = true
	config.Logger = newRaftLogger(log)
	config.ShutdownOnRemove = false // a removed leader must keep running to learn that it was removed

	config.HeartbeatTimeout = opts.Heartbeat
	config.ElectionTimeout = opts.Heartbeat
	// A leader steps down if it reaches no quorum for LeaderLeaseTimeout. Use the longest that Raft allows. With one
	// node down, a few TCP retransmissions would otherwise depose the leader. This timeout grants the leader no
	// authority, and followers start an election after HeartbeatTimeout regardless of it.
	config.LeaderLeaseTimeout = opts.Heartbeat
	// Followers learn of a commit within twice this time if announceCommit does not tell them, as after a change of
	// leader or membership. An idle leader sends a request to every follower at this interval.
	config.CommitTimeout = 2 * time.Second

	config.SnapshotThreshold = 1024
	config.SnapshotInterval = 10 * time.Minute
	config.TrailingLogs = 512
	return config
}

// newRaft starts Raft, after applyPendingRecovery has re-formed the cluster if an operator has asked for that. Both run
// in a separate goroutine, because inst.store terminates a goroutine whose write fails. Raft panics on a log with
// holes, and newRaft turns that panic into an error.
func newRaft(
	config *raft.Config, inst *raftInstance, snapshots raft.SnapshotStore, dir string,
) (started *raft.Raft, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() {
			if panicValue := recover(); panicValue != nil {
				started = nil
				err = damagedStateError(dir, fmt.Errorf("%v", panicValue))
			}
		}()

		err = applyPendingRecovery(config, inst, snapshots)
		if err != nil {
			return
		}
		transport := retryingTransport{inst.transport}
		started, err = raft.NewRaft(config, inst.machine, inst.store, inst.store, snapshots, transport)
		if err != nil {
			err = damagedStateError(dir, err)
		}
	}()
	<-done

	if started == nil && err == nil { // guardedStore has terminated the goroutine
		return nil, inst.failure
	}
	return started, err
}

// fail closes the instance's connections immediately, and signals the Node to replace the instance. Only the first
// call has an effect.
func (inst *raftInstance) fail(err error) {
	inst.failOnce.Do(func() {
		inst.failure = err
		inst.leaderTerm.Store(0)
		if inst.layer != nil {
			_ = inst.layer.Close()
		}
		close(inst.failed)
	})
}

// abortStart closes the transport and the store of an instance whose start has failed.
func (inst *raftInstance) abortStart() error {
	var transportErr error
	if inst.transport != nil {
		transportErr = inst.transport.Close()
	}
	return errors.Join(transportErr, inst.store.Close())
}

// close shuts Raft down, and closes the store only after Raft has stopped using it. It blocks while the disk hangs.
func (inst *raftInstance) close() error {
	inst.leaderTerm.Store(0)
	close(inst.closing)
	inst.calls.Wait() // there are no new users, because the Node no longer hands out this instance

	// Give pending Raft futures time to complete. After a shutdown, Raft never completes the future of an entry that is
	// committed but not yet applied.
	deadline := time.Now().Add(futureDrainTimeout)
	for inst.pendingFutures.Load() > 0 && time.Now().Before(deadline) {
		time.Sleep(time.Millisecond)
	}

	shutdown := inst.raft.Shutdown()
	errs := []error{inst.transport.Close(), inst.layer.Close()}
	inst.transport.CloseStreams()
	errs = append(errs, shutdown.Error(), inst.store.Close())
	return errors.Join(errs...)
}

// commit evaluates a command on this node, which must be the leader, and appends the resulting change of state to the
// Raft log. It waits until that entry is committed and applied, or its outcome is unknown.
//
// Commands are evaluated one at a time, so each sees the effects of all earlier ones. Another change may still reach
// the log first. This entry then has no effect, and the command is evaluated again. It is also evaluated
// again after the migration, which precedes the first command that this release commits.
func (inst *raftInstance) commit(ctx context.Context, cmd command) (commandResult, error) {
	select {
	case inst.commitSlot <- struct{}{}:
		defer func() { <-inst.commitSlot }()
	case <-ctx.Done():
		return commandResult{}, fmt.Errorf("wait for the previous command: %w", context.Cause(ctx))
	}

	for {
		cmd.term = inst.raft.CurrentTerm()
		// A term counts as initialised only after the migration, so that is always built from the whole log.
		if inst.leaderTerm.Load() != cmd.term {
			if err := inst.await(ctx, inst.raft.Barrier(enqueueTimeout)); err != nil {
				return commandResult{}, err
			}
		}

		entry, result, err := inst.machine.evaluate(cmd, inst.wallClock)
		if err != nil {
			return commandResult{}, err
		}
		inst.afterEvaluate()

		future := inst.raft.Apply(entry, enqueueTimeout)
		if err := inst.await(ctx, future); err != nil {
			return commandResult{}, err
		}
		inst.announceCommit()

		if tookEffect, _ := future.Response().(bool); !tookEffect || result.Code == codeMigrated {
			continue
		}
		result.Index = future.Index()
		return result, nil
	}
}

// announceCommit makes the followers learn at once that the last entry was committed. They learn that only with the
// next entry, so it appends an empty one in the background. If that entry is lost, they learn of the commit after
// Raft's CommitTimeout.
func (inst *raftInstance) announceCommit() {
	// Adding to inst.calls is safe here, because our caller is still counted in it, so inst.close cannot have finished
	// waiting.
	inst.calls.Go(func() { _ = inst.raft.Barrier(enqueueTimeout) })
}

// await waits until a Raft future completes, ctx is cancelled, or the instance stops. A future has no timeout of its
// own, and Raft does not always complete it.
func (inst *raftInstance) await(ctx context.Context, future raft.Future) error {
	done := make(chan error, 1)
	inst.pendingFutures.Add(1)
	go func() {
		defer inst.pendingFutures.Add(-1)
		done <- future.Error()
	}()

	select {
	case err := <-done:
		return markUnknownOutcome(err)
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errUnknownOutcome, context.Cause(ctx))
	case <-inst.failed:
		return fmt.Errorf("%w: raft is being restarted", errUnknownOutcome)
	case <-inst.closing:
		return fmt.Errorf("%w: raft is being stopped", errUnknownOutcome)
	}
}

// markUnknownOutcome wraps an error from Raft in errUnknownOutcome, unless it proves that nothing was committed.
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

// hasInitializedTerm reports whether this node is ready to act as the leader of the current Raft term. It is ready once
// initLeaderTerm has succeeded, which waits until everything committed in earlier terms is applied.
func (inst *raftInstance) hasInitializedTerm() bool {
	return inst.leaderTerm.Load() == inst.raft.CurrentTerm()
}

// hasLeaderContact reports whether this node's copy of the cluster state is recent. On a follower, that means that it
// has heard from the leader within maxLeaderSilence. On the leader, it means that it has applied everything committed
// in earlier terms.
func (inst *raftInstance) hasLeaderContact() bool {
	if inst.raft.State() == raft.Leader {
		return inst.hasInitializedTerm()
	}
	return time.Since(inst.raft.LastContact()) <= maxLeaderSilence
}

// lastLeaderContact returns when this node last heard from a leader or was the leader, or the zero time if it never
// has. Raft forgets that time when it restarts. So between a restart and the next contact, the result is
// inst.contactBaseline. That is the last contact of the previous Raft instance, or else the start time of this one.
func (inst *raftInstance) lastLeaderContact() time.Time {
	lastContact := inst.raft.LastContact()
	switch {
	case inst.raft.State() == raft.Leader && inst.hasInitializedTerm():
		return time.Now()
	case lastContact.IsZero() && inst.raft.LastIndex() > 1: // bootstrapping writes entry 1; only a leader writes more
		return inst.contactBaseline
	}
	return lastContact
}

// leaderAddress returns the leader's host:port, or "" if no leader is known.
func (inst *raftInstance) leaderAddress() string {
	address, _ := inst.raft.LeaderWithID()
	_, hostPort := splitAddress(address)
	return hostPort
}

// lastTerm returns the term of the last entry in this node's log.
func (inst *raftInstance) lastTerm() uint64 {
	term, _ := strconv.ParseUint(inst.raft.Stats()["last_log_term"], 10, 64)
	return term
}

// isEmpty reports whether this node has no Raft state, which means that it has never been a member of a cluster.
func (inst *raftInstance) isEmpty() bool {
	return inst.raft.LastIndex() == 0 && len(inst.servers()) == 0
}
