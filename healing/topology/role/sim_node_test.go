package role

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"resilver/healing/node/threads"
	"resilver/healing/topology/fence"
	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// node is a simulated host with its mysqld and its sidecar.
type node struct {
	w    *world
	name string

	// The server.
	version         int
	mariadb         bool
	down            bool
	startedAt       time.Time
	startsReadOnly  bool // the sidecar has told the service manager to start mysqld read-only
	readOnlyOption  bool // an operator has put read_only into the option file
	writable        bool
	readOnlyChanged bool           // a statement has set read_only since mysqld started
	demotionLocked  bool           // the session of a demotion has not been released
	lock            model.LockKind // the lock that a backup holds
	rows            rows           // the executed transactions
	unanswered      rows           // the commits whose clients still wait for semi-sync
	disconnects     int            // how often the clients were disconnected
	schedulerOn     bool
	runsEvent       bool // nightlyEvent is enabled
	semiSyncSource  bool // commits wait for acknowledgements
	semiSyncReplica bool // the replica side of semi-sync is enabled

	// Replication.
	source               *node
	received             rows // the relay log
	filters              string
	replicationStopped   bool // both threads are stopped
	receiverStopped      bool
	applierStopped       bool
	receiverStalledUntil time.Time

	// Tests set these fields to change what the sidecar finds.
	priority          int
	conditions        []state.Condition
	lacksSuper        bool // the sidecar may not start the event scheduler
	mayHaveLostRows   bool // a crash may have lost rows
	prepareRepointErr error
	editSettings      func(*model.PrimarySettings)
	transactions      func() []model.Transaction // the open transactions; nil if there are none

	// The sidecar and its part in Raft.
	sidecar          *sidecar // nil if it is not running
	savedState       PersistentState
	knownRecord      *state.PrimaryRecord // this node's copy, which may be out of date
	nonVoter         bool                 // the node has joined Raft, but has no vote yet
	removed          bool                 // an operator has removed the node from Raft
	peersCutUntil    time.Time            // until then the sidecar reaches no other sidecar
	virtualIPExpires time.Time

	hostState
	impairmentState
	heldThreads
	semiSyncServer
	unfitReplica
}

func (n *node) isResponsive() bool { return !n.down && !n.hung.active() && !n.suspended.active() }

// acceptsWrites reports whether clients can write to the server. A host that resumes from a suspension is allowed one
// second to notice that its lease has expired.
func (n *node) acceptsWrites() bool {
	return n.writable && !n.hung.active() && time.Since(n.suspended.Time) > time.Second
}

func (n *node) isApplying() bool {
	running := n.isResponsive() && n.source != nil && !n.replicationStopped && !n.applierStopped
	blocked := n.lock == model.GlobalReadLock || n.semiSyncSource || n.applierStalled.active() || n.lockWait.active()
	return running && !blocked
}

func (n *node) isReceiving() bool {
	running := n.isResponsive() && n.source != nil && !n.replicationStopped && !n.receiverStopped
	if !running || n.relayDiskFull {
		return false
	}

	connected := !n.partitioned.active() && !n.source.partitioned.active() && !n.source.portBlocked.active() &&
		n.isLinkedTo(n.source)
	return connected && n.source.isResponsive() && time.Now().After(n.receiverStalledUntil)
}

// acknowledgingReplicas counts the replicas that receive from n with semi-sync enabled.
func (n *node) acknowledgingReplicas() int {
	return len(n.w.namesWhere(func(r *node) bool { return r.source == n && r.semiSyncReplica && r.isReceiving() }))
}

// beforeThreadStart must be called before either replication thread is started. MariaDB discards its relay log when a
// thread is started while both are stopped.
func (n *node) beforeThreadStart() {
	if n.replicationStopped {
		n.replicationStopped = false
		n.applierStopped = true
		n.receiverStopped = true
	}
	if n.mariadb && n.applierStopped && n.receiverStopped {
		n.checkMayDiscard()
		n.received = nil
	}
}

func (n *node) sidecarReachable() bool {
	return n.sidecar != nil && time.Now().After(n.peersCutUntil) && !n.partitioned.active() && !n.isFrozen(false)
}

// hasQuorum reports whether n's sidecar reaches a majority of the members, and Raft has a leader.
func (n *node) hasQuorum() bool {
	reachable := slices.DeleteFunc(n.w.allNodes(), func(other *node) bool {
		return !other.sidecarReachable() || !n.isLinkedTo(other)
	})
	return n.sidecarReachable() && len(reachable) > len(n.w.members())/2 && !n.w.nodes[0].leaderless.active()
}

// serverIdentity identifies the current mysqld process by its start time.
func (n *node) serverIdentity() proc.Identity {
	return proc.Identity{StartTicks: uint64(n.startedAt.UnixNano())}
}

// tableChecksum is the value of Report.TableChecksum in this release.
var tableChecksum = new(state.Memory).
	Report(state.State{}, nil, state.Observation{}, state.Observation{}, time.Time{}).TableChecksum

// view returns what gossip reports to n's sidecar.
func (n *node) view() state.View {
	view := state.View{Self: n.name, Nodes: map[string]state.NodeView{}}
	n.w.withLock(func() {
		for _, other := range n.w.nodes {
			view.Nodes[other.name] = state.NodeView{Alive: other.sidecar != nil, Report: other.gossipReport()}
		}
	})
	return view
}

func (n *node) gossipReport() state.Report {
	report := state.Report{
		TableChecksum: tableChecksum,
		Node:          n.name,
		Zone:          n.zone,
		Writable:      n.writable,
		Reachable:     !n.down,
		SQLAddress:    n.name,
		ServerUUID:    modeltest.UUID(n.name),
		Conditions:    n.impairments(),
		Class:         state.ClassHealthy,
		Epoch:         cmp.Or(n.knownRecord, &state.PrimaryRecord{}).Epoch,
	}
	if n.isReceiving() {
		report.Channels = 1
	}
	return report
}

// observation returns the result of a probe of n's server. The caller holds the lock.
func (n *node) observation() state.Observation {
	if n.down {
		return state.Observation{At: time.Now(), Err: "down", Failure: state.FailureDown}
	}
	if !n.isResponsive() || n.mariadb && n.relayDiskFull {
		return state.Observation{At: time.Now(), Err: "hung", Failure: state.FailureHung}
	}

	obs := state.Observation{
		At:            time.Now(),
		Reachable:     true,
		Flavor:        "mysql",
		VersionNumber: n.version,
		ServerUUID:    modeltest.UUID(n.name),
		StartedAt:     n.startedAt,
		ReadOnly:      !n.writable,
		MadeWritable:  n.writable && n.readOnlyChanged,
		MadeReadOnly:  !n.writable && n.readOnlyChanged,
		LogBin:        true,
		LogUpdates:    true,
		Executed:      n.rows.String(),
		Attached:      uuidsOf(n.w.namesWhere(func(r *node) bool { return r.source == n && r.hasDumpThread() })),
		SemiSync: state.SemiSync{
			On:             n.semiSyncSource,
			RequiredAcks:   n.w.requiredAcks,
			Replica:        n.semiSyncReplica && n.isReceiving(),
			ReplicaEnabled: n.semiSyncReplica,
			Clients:        n.acknowledgingReplicas(),
		},
	}

	if n.w.mode != "" {
		obs.SemiSync = n.observeSemiSync()
		if !n.mariadb {
			obs.Executed = n.rows.without(n.unanswered).String()
			obs.SemiSync.Pending = n.unanswered.String()
		}
	}
	if n.mariadb {
		obs.Flavor = "mariadb"
	}
	if n.source != nil {
		obs.Sources = []state.SourceStatus{n.sourceStatus()}
	}
	return obs
}

// sourceStatus returns what SHOW REPLICA STATUS shows on a node that has a source.
func (n *node) sourceStatus() state.SourceStatus {
	receiver := state.ThreadStatus{Running: state.ThreadRunning}
	if n.replicationStopped || n.receiverStopped {
		receiver.Running = state.ThreadStopped
	}
	if n.relayDiskFull && !n.receiverStopped {
		receiver.State = "Waiting for disk space"
	}

	applier := state.ThreadStatus{Running: state.ThreadRunning}
	if n.replicationStopped || n.applierStopped {
		applier.Running = state.ThreadStopped
	}

	return state.SourceStatus{
		Host:         n.source.name,
		UUID:         modeltest.UUID(n.source.name),
		Retrieved:    n.received.String(),
		Filters:      n.filters,
		Receiver:     receiver,
		Applier:      applier,
		AutoPosition: true,
		Lag:          state.Lag{Known: true},
	}
}

// peerState returns what n's sidecar tells other sidecars about its node.
func (n *node) peerState(obs state.Observation) (peer model.PeerState) {
	n.w.withLock(func() {
		peer = model.PeerState{
			Observation: obs,
			Diagnosis:   state.Diagnosis{Class: state.ClassHealthy},
			Report:      state.Report{Reachable: true, Conditions: slices.Concat(n.conditions, n.impairments())},
		}
		if n.isRepairing() {
			peer.Report.Progress = &state.Progress{Trigger: state.TriggerAuto, Step: state.StepRepair}
		}
	})
	return peer
}

// sidecar is one sidecar process. After it is killed, its goroutines may keep running, but their steps have no effect.
type sidecar struct {
	*node
	reconciler *Reconciler // nil on an arbiter
	threads    *threads.Owner
	voter      model.Voter
	leaseVoter *fence.LeaseVoter
	drain      drain.Coordinator
	cancel     context.CancelFunc
}

func (s *sidecar) wasKilled() bool { return s.node.sidecar != s }

// startSidecar starts a new sidecar process on n. The caller holds the lock.
func (n *node) startSidecar() {
	ctx, cancel := context.WithCancel(n.w.ctx)
	s := &sidecar{node: n, cancel: cancel}
	if n == n.w.arbiter {
		s.runArbiter(ctx)
		return
	}

	var lastProbe atomic.Pointer[state.Observation]
	holder := n.newHolder(ctx, false)
	s.leaseVoter = fence.NewLeaseVoter(fakeConsensus{s}.Primary)
	s.threads = s.newThreadOwner()

	opts := s.reconcilerOptions()
	opts.LeaseHolder = holder
	opts.VirtualIP = n.startVirtualIP(ctx, holder, &lastProbe)
	s.reconciler = New(opts)
	s.voter = s.reconciler
	n.sidecar = s

	n.w.goroutines.Go(func() { _ = s.reconciler.Run(ctx) })
	n.w.goroutines.Go(func() { _ = s.threads.Run(ctx) })
	n.w.goroutines.Go(func() { _ = holder.Run(ctx) })
	n.w.goroutines.Go(func() { _ = s.leaseVoter.Run(ctx, n.name, s.probeSQLPort) })
	n.w.goroutines.Go(func() { s.runProbes(ctx, &lastProbe) })
}

// reconcilerOptions connects a Reconciler to the simulation. The caller adds the lease holder and the virtual IP.
func (s *sidecar) reconcilerOptions() Options {
	return Options{
		Node:         s.name,
		Priority:     s.priority,
		InitialState: s.savedState,
		Logger:       slog.New(slog.DiscardHandler),

		Server:         s,
		ServiceManager: s,
		Repointer:      s,
		Consensus:      fakeConsensus{s},
		Peers:          fakePeers{s},
		Threads:        s.threads,
		LeaseVoter:     s.leaseVoter,
		Drain:          &s.drain,

		FailoverAfter: func(context.Context) (time.Duration, state.Condition) {
			return s.w.currentFailoverAfter(), state.Condition{}
		},
		FailoverAfterStall:   func() time.Duration { return stallAfter },
		AutoFailoverDisabled: func() bool { return false },
		AutoSetWritable:      func() bool { return s.w.autoSetWritable },
		DrainTimeout:         func() time.Duration { return drainTimeout },
		MaxLag:               func() time.Duration { return 10 * time.Second },
		SemiSyncPolicy:       s.semiSyncPolicy,

		View:              s.view,
		Self:              func(ctx context.Context) model.PeerState { return s.peerState(s.Observe(ctx)) },
		Addresses:         func() map[string]string { return nil },
		FirstPrimary:      func() bool { return false },
		OutOfService:      func() bool { return false },
		CrashLoop:         s.crashLoop,
		DiskHangs:         s.diskHangs,
		SemiSyncObstacles: s.semiSyncObstacles,
		CrashUnverified: func(context.Context, state.Observation) (crash state.Condition, err error) {
			s.w.withLock(func() { crash = state.State{Conditions: s.conditions}.Get(state.CrashUnverified) })
			return crash, nil
		},
		ProbeSQLPort: func(ctx context.Context, node string) bool { return s.probeSQLPort(ctx, node) != model.NoReply },

		TriggerProbe: func() {},
		OnConfirmed:  func(time.Time) {},
		SaveState: func(saved PersistentState) {
			s.w.withLock(func() {
				if !s.wasKilled() {
					s.savedState = saved
				}
			})
		},
	}
}

// runProbes stands in for the watchdog loop: it passes an observation to the Reconciler once a second.
func (s *sidecar) runProbes(ctx context.Context, lastProbe *atomic.Pointer[state.Observation]) {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		s.waitWhileFrozen(false)

		var obs state.Observation
		s.w.withLock(func() {
			s.w.advance()
			if s.hasQuorum() {
				s.knownRecord = s.w.record
			}
			obs = s.observation()
		})

		lastProbe.Store(&obs)
		s.reconciler.Notify(obs)
	}
}

// runArbiter starts the goroutines of an arbiter's sidecar.
func (s *sidecar) runArbiter(ctx context.Context) {
	s.leaseVoter = fence.NewLeaseVoter(fakeConsensus{s}.Primary)
	arbiter := &Arbiter{Consensus: fakeConsensus{s}, LeaseVoter: s.leaseVoter}
	s.voter = arbiter
	s.node.sidecar = s

	s.w.goroutines.Go(func() { _ = arbiter.Run(ctx) })
	s.w.goroutines.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			s.w.withLock(func() {
				if s.hasQuorum() {
					s.knownRecord = s.w.record
				}
			})
		}
	})
}

// step performs one statement, proposal or message of the sidecar, with the fault that the test chooses for it. It
// runs do under the world's lock. Tests match on name through world.currentStep.
func (s *sidecar) step(name string, do func() error) (err error) {
	var fault injectedFault
	s.w.withLock(func() { fault = s.injectFault(name) })
	time.Sleep(time.Millisecond + fault.pause)
	s.waitWhileFrozen(false)

	s.w.withLock(func() {
		s.w.advance()
		switch {
		case s.wasKilled(), fault.lost:
			err = errLost
		case fault.late && strings.HasPrefix(name, "proposes"):
			err = errLost
			s.w.schedule(500*time.Millisecond, func() { _ = do() })
		default:
			err = do()
			if fault.unanswered {
				err = errLost
			}
		}
	})
	return err
}

// injectFault asks the test for the fault of a step, adds both to the trace, and applies the fault.
func (s *sidecar) injectFault(stepName string) (fault injectedFault) {
	if s.w.faultAtStep != nil && !s.wasKilled() {
		s.w.currentStep = stepName
		fault = s.w.faultAtStep(s.node)
	}

	line := strings.TrimSpace(s.name + " " + stepName + " " + strings.ToUpper(fault.name))
	s.w.trace = slices.Compact(append(s.w.trace, line))

	if fault.apply != nil {
		fault.apply(s.w, s.node)
	}
	return fault
}

// sqlStep is a step that fails if the sidecar's server is down or does not respond.
func (s *sidecar) sqlStep(name string, do func() error) error {
	return s.step(name, func() error {
		if !s.isResponsive() {
			return errors.New("server is down")
		}
		return do()
	})
}

// simpleSQLStep is sqlStep for a statement that a responsive server never rejects.
func (s *sidecar) simpleSQLStep(name string, do func()) error {
	return s.sqlStep(name, func() error {
		do()
		return nil
	})
}
