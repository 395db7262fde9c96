package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/healing/node/threads"
	"resilver/healing/topology/fence"
	"resilver/watchdog/drain"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/proc"
)

// world is modelled servers and their group, around real Keepers. Whatever one of these asks
// is a step, before which a client writes wherever it can, and at which something may go wrong.
type world struct {
	t                      *testing.T
	mu                     sync.Mutex
	goroutines             sync.WaitGroup
	ctx                    context.Context
	nodes                  []*node // the data nodes
	arbiter                *node   // nil if there is none
	cutLinks               map[[2]*node]faultPeriod
	record                 *state.PrimaryRecord
	rebuildLease           *model.LeaseInfo
	semiSync               bool
	autoSetWritable        bool // policy.open_primary; db1's option file leaves it open otherwise
	skipInvariants         bool // by an operator, so that two may be open for a moment
	lastRow                int  // rows are numbered
	acknowledged, archived rows
	failoverAfter          time.Duration // policy.failover_after; 0: never
	requiredAcks           int           // acknowledgements
	pauses                 []model.Pause
	failovers              int
	failoverHistory        []state.RoleChange // of failovers
	createdAt              time.Time
	trace                  []string
	// faultAtStep is asked at each step; nil: there is none.
	faultAtStep func(n *node) injectedFault
	currentStep string // the step for which trouble is asked
	semiSyncWorld
}

// node is a server, and its sidecar.
type node struct {
	w    *world
	name string

	down, writable, readOnlyChanged, demotionLocked bool
	startedAt                                       time.Time
	startsReadOnly                                  bool // by its manager
	rows, received, unanswered                      rows
	source                                          *node
	replicationStopped, receiverStopped             bool           // both threads are stopped, or the receiver alone
	applierStopped                                  bool           // the applier alone is stopped
	mariadb                                         bool           // it discards its relay log when a thread is started while both are stopped
	lock                                            model.LockKind // of a backup
	priority                                        int
	lacksSuper                                      bool // its sidecar may not start the scheduler
	schedulerOn                                     bool
	semiSyncSource, semiSyncReplica                 bool
	runsEvent                                       bool
	mayHaveLostRows                                 bool      // a crash may cost it rows
	receiverStalledUntil                            time.Time // until when it receives nothing
	version                                         int
	conditions                                      []state.Condition
	editSettings                                    func(*model.PrimarySettings)
	prepareRepointErr                               error
	filters                                         string
	virtualIPExpires                                time.Time
	transactions                                    func() []model.Transaction // nil: none are open
	disconnects                                     int                        // how often its clients were disconnected

	nonVoter      bool      // it has joined Raft, but has no vote yet
	removed       bool      // from the group, by an operator
	sidecar       *sidecar  // nil: it does not run
	peersCutUntil time.Time // until when it reaches nobody
	knownRecord   *state.PrimaryRecord
	savedState    PersistentState

	hostState
	impairmentState
	heldThreads
	semiSyncServer
	unfitReplica
}

// sidecar is one process. One that was killed may run on here, and has no effect.
type sidecar struct {
	*node
	reconciler *Reconciler // nil on an arbiter
	threads    *threads.Owner
	voter      model.Voter
	cancel     context.CancelFunc
	leaseVoter *fence.LeaseVoter
	drain      drain.Coordinator
}

// injectedFault is what goes wrong at a step.
type injectedFault struct {
	name  string
	apply func(w *world, at *node) // with the world's lock
	pause time.Duration
	// lost says that what is asked does not arrive, unanswered that its answer does not, and late
	// that a proposal takes effect after its asker has given up.
	lost, unanswered, late bool
}

var errLost = errors.New("no answer")

// worldOptions is how a world begins.
type worldOptions struct {
	semiSync, autoSetWritable bool
	nodes, requiredAcks       int // 0: three, and one
	failoverAfter             time.Duration
	mode                      state.SemiSyncMode // set for managed semi-sync
	arbiter                   bool               // one of the nodes is an arbiter
	mariadb                   bool
	seed                      uint64
}

func newWorld(t *testing.T, is worldOptions) *world {
	semiSync, opens := is.semiSync, is.autoSetWritable
	ctx, cancel := context.WithCancel(t.Context())
	w := &world{t: t, ctx: ctx, semiSync: semiSync, autoSetWritable: opens, record: &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("db1"), Epoch: 1}}
	w.failoverAfter, w.requiredAcks, w.createdAt = is.failoverAfter, max(1, is.requiredAcks), time.Now()
	for i := range max(3, is.nodes) {
		w.nodes = append(w.nodes, &node{w: w, name: fmt.Sprint("db", i+1), startedAt: time.Now(), knownRecord: w.record, version: 90704, schedulerOn: true})
	}
	if is.arbiter {
		last := len(w.nodes) - 1
		w.nodes, w.arbiter = w.nodes[:last], w.nodes[last]
		w.arbiter.name = "arbiter"
	}
	w.cutLinks = map[[2]*node]faultPeriod{}
	w.mode = is.mode
	w.network = rand.New(rand.NewPCG(is.seed, 5))
	for _, n := range w.nodes {
		n.mariadb = is.mariadb
		n.semiSyncServer = semiSyncServer{waitCount: 1, acks: map[string]int{}, lastReceived: map[string]int{}}
	}
	db1 := w.nodes[0]
	db1.writable, db1.runsEvent, db1.semiSyncSource = true, true, semiSync
	for _, n := range w.nodes[1:] {
		n.source, n.semiSyncReplica = db1, semiSync
	}
	t.Cleanup(func() { cancel(); w.goroutines.Wait() })
	w.withLock(func() {
		for _, n := range w.nodes {
			n.startSidecar()
			n.startStandby()
		}
		if w.arbiter != nil {
			w.arbiter.startSidecar()
		}
	})
	time.Sleep(2 * time.Second)
	if is.failoverAfter > 0 {
		w.goroutines.Go(w.runBackground)
		time.Sleep(is.failoverAfter)
	}
	return w
}

func (w *world) withLock(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
	w.checkInvariants()
}

// schedule does something later, unless the world has ended.
func (w *world) schedule(d time.Duration, do func()) {
	w.goroutines.Go(func() {
		select {
		case <-time.After(d):
			w.withLock(do)
		case <-w.ctx.Done():
		}
	})
}

func (w *world) fail(format string, args ...any) {
	if w.violation != nil {
		*w.violation = cmp.Or(*w.violation, fmt.Sprintf(format, args...))
	} else if !w.t.Failed() {
		w.t.Errorf("%s, after:\n%s", fmt.Sprintf(format, args...), strings.Join(w.trace[max(0, len(w.trace)-120):], "\n"))
	}
}

func (w *world) nodeNamed(name string) *node {
	all := w.allNodes()
	return all[slices.IndexFunc(all, func(n *node) bool { return n.name == name })]
}

func (w *world) namesWhere(is func(*node) bool) (names []string) {
	for _, n := range w.nodes {
		if is(n) {
			names = append(names, n.name)
		}
	}
	return names
}

// checkInvariants is what must hold at every instant.
func (w *world) checkInvariants() {
	if w.skipInvariants {
		return
	}
	if open := w.namesWhere((*node).acceptsWrites); len(open) > 1 {
		w.fail("%v are open", open)
	}
	if run := w.namesWhere(func(n *node) bool {
		return n.runsEvent && (w.failoverAfter == 0 && w.failovers == 0 || n.acceptsWrites())
	}); len(run) > 1 {
		w.fail("%v run the event", run)
	}
	if holders := w.namesWhere((*node).hasVirtualIP); len(holders) > 1 {
		w.fail("%v have the virtual IP", holders)
	}
	if promoted := w.namesWhere(func(n *node) bool { return n.writable && n.isRepairing() }); len(promoted) > 0 {
		w.fail("%v is writable during a row repair", promoted)
	}
	w.checkManagedInvariants()
	lossless := w.semiSync || w.protected || w.failoverAfter == 0
	if lack := w.namesWhere(func(n *node) bool { return n.acceptsWrites() && lossless && !n.rows.contains(w.acknowledged) }); len(lack) > 0 {
		w.fail("%v is open, and lacks acknowledged rows", lack)
	}
	if alone := w.namesWhere(func(n *node) bool { return n.writable && w.semiSync && !n.semiSyncSource }); len(alone) > 0 {
		w.fail("%v is open without semi-sync", alone)
	}
}

// advance has each replica apply and receive, and then a client write: replicas are always behind.
func (w *world) advance() {
	if w.mode != "" {
		w.advanceManaged()
		return
	}

	for _, n := range w.nodes {
		if n.isApplying() {
			n.apply()
		}
		if n.isReceiving() {
			n.received = n.received.with(n.rowsFromSource())
		}
	}
	for _, n := range w.nodes {
		if !n.writable || !n.isResponsive() {
			n.unanswered = nil
			continue
		}
		if n.diskHung.active() || n.idleClients.active() {
			continue
		}
		have := w.namesWhere(func(r *node) bool { return r.source == n && r.semiSyncReplica && r.isReceiving() })
		if len(have) >= w.requiredAcks {
			w.acknowledged, n.unanswered = w.acknowledged.with(n.unanswered), nil
		}
		w.lastRow++
		row := rows{{n.name, w.lastRow, w.lastRow}}
		if n.rows = n.rows.with(row); n.semiSyncSource {
			n.unanswered = n.unanswered.with(row)
		} else {
			w.acknowledged = w.acknowledged.with(row)
		}
	}
}

func (n *node) isApplying() bool {
	return n.isResponsive() && n.source != nil && !n.replicationStopped && !n.applierStopped && n.lock != model.GlobalReadLock && !n.semiSyncSource && !n.applierStalled.active() && !n.lockWait.active()
}

func (n *node) isReceiving() bool {
	return n.isResponsive() && n.source != nil && !n.replicationStopped && !n.receiverStopped && !n.relayDiskFull && n.source.isResponsive() && time.Now().After(n.receiverStalledUntil) && !n.partitioned.active() && !n.source.partitioned.active() && !n.source.portBlocked.active() && n.isLinkedTo(n.source)
}

func (n *node) killServer(back time.Duration) {
	if n.down {
		return
	}
	n.down, n.writable, n.demotionLocked, n.received, n.hung = true, false, false, nil, faultPeriod{}
	n.w.schedule(back, func() {
		first := n == n.w.nodes[0]
		n.down, n.readOnlyChanged, n.replicationStopped, n.receiverStopped, n.startedAt = false, false, false, false, time.Now()
		n.writable = first && !n.w.autoSetWritable && !n.startsReadOnly
		n.semiSyncSource, n.semiSyncReplica = n.w.semiSync && first, n.w.semiSync && !first // by its option file
		n.negotiated, n.stopAt = false, nil
		clear(n.acks)
	})
}

func (n *node) killSidecar(back time.Duration) {
	if n.sidecar != nil {
		n.sidecar.cancel()
		n.sidecar, n.demotionLocked, n.frozen[0] = nil, false, faultPeriod{}
		n.w.schedule(back, n.startSidecar)
	}
}

func (n *node) startSidecar() {
	ctx, end := context.WithCancel(n.w.ctx)
	s := &sidecar{node: n, cancel: end}
	if n == n.w.arbiter {
		s.runArbiter(ctx)
		return
	}

	holder := n.newHolder(ctx, false)
	s.leaseVoter = fence.NewLeaseVoter(fakeConsensus{s}.Primary)
	var lastProbe atomic.Pointer[state.Observation]
	s.threads = s.newThreadOwner()
	s.reconciler = New(Options{
		Threads:     s.threads,
		VirtualIP:   n.startVirtualIP(ctx, holder, &lastProbe),
		LeaseHolder: holder, LeaseVoter: s.leaseVoter, FailoverAfter: func(context.Context) (time.Duration, state.Condition) {
			return n.w.currentFailoverAfter(), state.Condition{}
		},
		CrashUnverified: func(context.Context, state.Observation) (c state.Condition, err error) {
			n.w.withLock(func() { c = state.State{Conditions: n.conditions}.Get(state.CrashUnverified) })
			return c, nil
		},
		AutoFailoverDisabled: func() bool { return false }, OutOfService: func() bool { return false }, Addresses: func() map[string]string { return nil },
		FailoverAfterStall: func() time.Duration { return stallAfter }, CrashLoop: s.crashLoop, DiskHangs: s.diskHangs,
		ProbeSQLPort:   func(ctx context.Context, node string) bool { return s.probeSQLPort(ctx, node) != model.NoReply },
		SemiSyncPolicy: s.semiSyncPolicy, SemiSyncObstacles: s.semiSyncObstacles,
		Node: n.name, Priority: n.priority, Server: s, ServiceManager: s, Repointer: s, Consensus: fakeConsensus{s}, Peers: fakePeers{s}, View: n.view,
		Self:  func(ctx context.Context) model.PeerState { return s.peerState(s.Observe(ctx)) },
		Drain: &s.drain, DrainTimeout: func() time.Duration { return drainTimeout },
		FirstPrimary:    func() bool { return false },
		AutoSetWritable: func() bool { return n.w.autoSetWritable }, MaxLag: func() time.Duration { return 10 * time.Second },
		TriggerProbe: func() {}, OnConfirmed: func(time.Time) {}, InitialState: n.savedState, Logger: slog.New(slog.DiscardHandler),
		SaveState: func(note PersistentState) {
			n.w.withLock(func() {
				if n.sidecar == s {
					n.savedState = note
				}
			})
		},
	})
	n.sidecar, s.voter = s, s.reconciler
	n.w.goroutines.Go(func() { _ = s.reconciler.Run(ctx) })
	n.w.goroutines.Go(func() { _ = s.threads.Run(ctx) })
	n.w.goroutines.Go(func() { _ = holder.Run(ctx) })
	n.w.goroutines.Go(func() { _ = s.leaseVoter.Run(ctx, n.name, s.probeSQLPort) })
	n.w.goroutines.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			var obs state.Observation
			n.waitWhileFrozen(false)
			n.w.withLock(func() {
				if n.w.advance(); n.hasQuorum() {
					n.knownRecord = n.w.record
				}
				obs = n.observation()
			})
			lastProbe.Store(&obs)
			s.reconciler.Notify(obs)
		}
	})
}

func (n *node) sidecarReachable() bool {
	return n.sidecar != nil && time.Now().After(n.peersCutUntil) && !n.partitioned.active() && !n.isFrozen(false)
}

func (w *world) members() (names []string) {
	for _, n := range w.allNodes() {
		if !n.removed {
			names = append(names, n.name)
		}
	}
	return names
}

func (n *node) hasQuorum() bool {
	reachable := slices.DeleteFunc(n.w.allNodes(), func(other *node) bool { return !other.sidecarReachable() || !n.isLinkedTo(other) })
	return n.sidecarReachable() && len(reachable) > len(n.w.members())/2 && !n.w.nodes[0].leaderless.active()
}

// tableChecksum is that of this release's reports.
var tableChecksum = new(state.Memory).Report(state.State{}, nil, state.Observation{}, state.Observation{}, time.Time{}).TableChecksum

func (n *node) view() state.View {
	v := state.View{Self: n.name, Nodes: map[string]state.NodeView{}}
	n.w.withLock(func() {
		for _, other := range n.w.nodes {
			v.Nodes[other.name] = state.NodeView{Alive: other.sidecar != nil, Report: state.Report{TableChecksum: tableChecksum, Node: other.name, Zone: other.zone, Writable: other.writable, Reachable: !other.down, SQLAddress: other.name, ServerUUID: modeltest.UUID(other.name),
				Conditions: other.impairments(), Class: state.ClassHealthy, Epoch: cmp.Or(other.knownRecord, &state.PrimaryRecord{}).Epoch, Channels: map[bool]int{true: 1}[other.isReceiving()]}}
		}
	})
	return v
}

func (n *node) observation() state.Observation {
	if n.down {
		return state.Observation{At: time.Now(), Err: "down", Failure: state.FailureDown}
	}
	if !n.isResponsive() || n.mariadb && n.relayDiskFull {
		return state.Observation{At: time.Now(), Err: "hung", Failure: state.FailureHung}
	}
	obs := state.Observation{At: time.Now(), Reachable: true, Flavor: "mysql", VersionNumber: n.version, ServerUUID: modeltest.UUID(n.name), StartedAt: n.startedAt,
		ReadOnly: !n.writable, MadeWritable: n.writable && n.readOnlyChanged, MadeReadOnly: !n.writable && n.readOnlyChanged, LogBin: true, LogUpdates: true, Executed: n.rows.String(),
		Attached: uuidsOf(n.w.namesWhere(func(r *node) bool { return r.source == n && r.hasDumpThread() }))}
	obs.SemiSync = state.SemiSync{On: n.semiSyncSource, RequiredAcks: n.w.requiredAcks, Replica: n.semiSyncReplica && n.isReceiving(),
		Clients: len(n.w.namesWhere(func(r *node) bool { return r.source == n && r.semiSyncReplica && r.isReceiving() }))}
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
		runs := state.ThreadStatus{Running: state.ThreadRunning}
		if n.replicationStopped {
			runs.Running = state.ThreadStopped
		}
		receives := runs
		if n.receiverStopped {
			receives.Running = state.ThreadStopped
		}
		if n.relayDiskFull && !n.receiverStopped {
			receives.State = "Waiting for disk space"
		}
		if n.applierStopped {
			runs.Running = state.ThreadStopped
		}
		obs.Sources = []state.SourceStatus{{UUID: modeltest.UUID(n.source.name), Retrieved: n.received.String(), Filters: n.filters, Receiver: receives, Applier: runs, AutoPosition: true, Lag: state.Lag{Known: true}}}
	}
	return obs
}

func (n *node) peerState(obs state.Observation) (p model.PeerState) {
	n.w.withLock(func() {
		p = model.PeerState{Observation: obs, Diagnosis: state.Diagnosis{Class: state.ClassHealthy}, Report: state.Report{Reachable: true, Conditions: slices.Concat(n.conditions, n.impairments())}}
		if n.isRepairing() {
			p.Report.Progress = &state.Progress{Trigger: state.TriggerAuto, Step: state.StepRepair}
		}
	})
	return p
}

// step is one thing that a sidecar asks for.
func (s *sidecar) step(what string, do func() error) (err error) {
	var m injectedFault
	s.w.withLock(func() {
		if s.w.faultAtStep != nil && s.node.sidecar == s {
			s.w.currentStep = what
			m = s.w.faultAtStep(s.node)
		}
		if s.w.trace = slices.Compact(append(s.w.trace, strings.TrimSpace(s.name+" "+what+" "+strings.ToUpper(m.name)))); m.apply != nil {
			m.apply(s.w, s.node)
		}
	})
	time.Sleep(time.Millisecond + m.pause)
	s.waitWhileFrozen(false)
	s.w.withLock(func() {
		switch s.w.advance(); {
		case s.node.sidecar != s, m.lost:
			err = errLost
		case m.late && strings.HasPrefix(what, "proposes"):
			err = errLost
			s.w.schedule(500*time.Millisecond, func() { _ = do() })
		default:
			if err = do(); m.unanswered {
				err = errLost
			}
		}
	})
	return err
}

// sqlStep is a step at its server.
func (s *sidecar) sqlStep(what string, do func() error) error {
	return s.step(what, func() error {
		if !s.isResponsive() {
			return errors.New("server is down")
		}
		return do()
	})
}

func (s *sidecar) simpleSQLStep(what string, do func()) error {
	return s.sqlStep(what, func() error { do(); return nil })
}

func (s *sidecar) Observe(context.Context) (obs state.Observation) {
	if err := s.step("looks", func() error { obs = s.observation(); return nil }); err != nil {
		return state.Observation{At: time.Now(), Err: err.Error()}
	}
	return obs
}

var nightlyEvent = state.Event{Schema: "shop", Name: "nightly"}

func (s *sidecar) PrimarySettings(context.Context) (d model.PrimarySettings, err error) {
	err = s.simpleSQLStep("reads its duties", func() {
		if d = (model.PrimarySettings{HasSemiSyncSource: true, HasSemiSyncReplica: true, SemiSyncReplicaEnabled: s.semiSyncReplica, Scheduler: s.schedulerOn}); s.semiSyncSource {
			d.SemiSync = map[string]string{"timeout": "60000", "wait_for_replica_count": strconv.Itoa(s.w.requiredAcks)}
		}
		if s.runsEvent {
			d.Events = []state.Event{nightlyEvent}
		}
		if s.editSettings != nil {
			s.editSettings(&d)
		}
	})
	return d, err
}

func (s *sidecar) PromotionLock(context.Context) (lock model.Lock, err error) {
	s.w.withLock(func() { lock.Kind = s.lock })
	return lock, nil
}

// SkippedPosition finds nothing, because the model has no position apart from its rows.
func (s *sidecar) SkippedPosition(context.Context) (model.SkippedPosition, error) {
	return model.SkippedPosition{}, nil
}

func (s *sidecar) StartScheduler(context.Context) error {
	return s.sqlStep("starts its scheduler", func() error {
		if s.schedulerOn = s.schedulerOn || !s.lacksSuper; !s.schedulerOn {
			return errors.New("access denied")
		}
		return nil
	})
}

func (s *sidecar) Position(context.Context) (position string, err error) {
	err = s.simpleSQLStep("reads its position", func() { position = s.rows.String() })
	return position, err
}

func (s *sidecar) WaitForPosition(_ context.Context, position string, within time.Duration) error {
	for began, has := time.Now(), false; time.Since(began) < within; time.Sleep(time.Since(began)) {
		if err := s.simpleSQLStep("waits", func() { has = s.rows.contains(parseRows(position)) }); has || err != nil {
			return err
		}
	}
	return errors.New("it still lacks rows")
}

// demotedSession is a session, which ends with its server.
type demotedSession struct {
	*sidecar
	serverStartedAt time.Time
}

func (s *sidecar) Demote(context.Context) (model.DemotedPrimary, error) {
	c := demotedSession{sidecar: s}
	err := s.simpleSQLStep("closes", func() {
		s.writable, s.readOnlyChanged, s.demotionLocked, c.serverStartedAt = false, true, true, s.startedAt
	})
	if err != nil {
		c.Release(s.w.ctx)
	}
	return c, err
}

func (c demotedSession) Position(context.Context) (position string, err error) {
	err = c.sqlStep("reads its last position", func() error {
		if position = c.rows.String(); c.writable || !c.startedAt.Equal(c.serverStartedAt) {
			return errors.New("it is closed no more")
		}
		return nil
	})
	return position, err
}

func (c demotedSession) DisconnectClients(context.Context) error {
	return c.sqlStep("disconnects its clients", func() error {
		c.disconnects++
		return nil
	})
}

func (c demotedSession) Release(context.Context) { c.w.withLock(func() { c.demotionLocked = false }) }

func (s *sidecar) SetWritable(_ context.Context, semiSync map[string]string, may func() error) error {
	var session time.Time
	if err := s.simpleSQLStep("is about to open", func() { session = s.startedAt }); err != nil {
		return err
	}
	if err := may(); err != nil {
		return err
	}
	return s.sqlStep("opens", func() error {
		if !session.Equal(s.startedAt) {
			return errors.New("its session has ended")
		}
		s.writable, s.readOnlyChanged, s.semiSyncSource = true, true, s.semiSyncSource || semiSync != nil
		s.waitCount = (&state.RoleChange{SemiSync: semiSync}).RequiredAcks()
		return nil
	})
}

func (s *sidecar) SetEventsEnabled(_ context.Context, events []state.Event, run bool) error {
	return s.sqlStep("alters events", func() error {
		if len(events) > 0 && s.runsEvent != run {
			if !s.writable && s.w.failoverAfter == 0 {
				return errors.New("it is read-only")
			}
			s.runsEvent = run
		}
		return nil
	})
}

func (s *sidecar) EnableSemiSyncReplica(context.Context) (anew bool, err error) {
	err = s.sqlStep("acknowledges", func() error {
		if s.writable {
			return errors.New("it is open")
		}
		anew, s.semiSyncSource, s.semiSyncReplica = !s.semiSyncReplica, false, true
		return nil
	})
	return anew, err
}

func (s *sidecar) StopReplica(context.Context) error {
	return s.simpleSQLStep("stops replication", func() { s.replicationStopped, s.stopAt = true, nil })
}

func (s *sidecar) ResetSource(context.Context) error {
	return s.simpleSQLStep("removes its source", func() { s.source, s.received, s.receiverStopped = nil, nil, false })
}

func (s *sidecar) StopReceiver(context.Context) error {
	return s.sqlStep("stops its receiver", func() error {
		if s.relayDiskFull {
			return context.DeadlineExceeded
		}
		s.receiverStopped = true
		return nil
	})
}

func (s *sidecar) Reconnect(context.Context) error {
	return s.simpleSQLStep("connects anew", func() { s.receiverStopped = true; s.beforeThreadStart(); s.startReceiver() })
}

// beforeThreadStart comes before any start of a replication thread.
func (n *node) beforeThreadStart() {
	if n.replicationStopped {
		n.replicationStopped, n.applierStopped, n.receiverStopped = false, true, true
	}
	if n.mariadb && n.applierStopped && n.receiverStopped {
		n.checkMayDiscard()
		n.received = nil
	}
}

func (s *sidecar) StartApplier(context.Context) error {
	return s.simpleSQLStep("starts its applier", func() { s.beforeThreadStart(); s.applierStopped = false })
}

func (s *sidecar) Process(context.Context, state.Observation) (p proc.Identity, err error) {
	err = s.simpleSQLStep("finds its process", func() { p = s.serverIdentity() })
	return p, err
}

func (s *sidecar) CanStartReadOnly(context.Context, state.Observation) (bool, error) {
	return true, nil
}

func (s *sidecar) MayHaveLostRows(time.Time) (may bool) {
	s.w.withLock(func() { may = s.mayHaveLostRows })
	return may
}

func (s *sidecar) HoldForRole() error { return s.setReadOnlyStart("is to start closed", true) }

func (s *sidecar) ReleaseForRole() error {
	return s.setReadOnlyStart("is to start as configured", false)
}

func (s *sidecar) setReadOnlyStart(what string, held bool) error {
	unchanged := false
	s.w.withLock(func() { unchanged = s.startsReadOnly == held })
	if unchanged {
		return nil
	}
	return s.step(what, func() error { s.startsReadOnly = held; return nil })
}

func (s *sidecar) PrepareRepoint(context.Context, string) error {
	return s.sqlStep("prepares", func() error { return s.prepareRepointErr })
}

func (s *sidecar) changeSource(primary string, how model.RepointOptions) error {
	return s.sqlStep("follows "+primary, func() error {
		p := s.w.nodeNamed(primary)
		if !p.isResponsive() || !p.sidecarReachable() || !s.sidecarReachable() {
			return model.ErrCausePersists
		}
		if s.repointDiskFull.active() {
			s.replicationStopped = true
			return errors.New("it has stopped its threads, and got no further")
		}
		var kept rows
		if how.KeepErrant && s.source != nil {
			kept = parseRows(state.WrittenOn(s.rows.String(), modeltest.UUID(s.name)))
		}
		if how.UnacknowledgedFrom != "" {
			kept = kept.with(parseRows(state.WrittenOn(s.received.without(s.rows).String(), how.UnacknowledgedFrom)))
		}
		if s.writable || s.demotionLocked || !p.rows.contains(s.rows.with(s.received).without(kept)) {
			return errors.New("it cannot")
		}
		if s.isRepairing() {
			s.w.fail("%s is repointed during a row repair", s.name)
		}
		s.applierStopped = how.LeaveApplierStopped && (s.applierStopped || s.replicationStopped)
		s.source, s.replicationStopped, s.receiverStopped, s.received = p, false, false, nil
		s.negotiated = s.semiSyncReplica
		return nil
	})
}

// fakeConsensus is the group as a sidecar has it.
type fakeConsensus struct{ *sidecar }

func (g fakeConsensus) Primary() (r *state.PrimaryRecord) {
	g.w.withLock(func() { r = g.knownRecord })
	return r
}

func (g fakeConsensus) State() (s model.ConsensusState) {
	g.w.withLock(func() {
		s = model.ConsensusState{Primary: g.knownRecord, Lease: g.w.rebuildLease, Pauses: g.w.pauses, Members: g.w.members(), Failovers: g.w.failoverHistory}
		s.Voters = slices.DeleteFunc(g.w.members(), func(name string) bool { return g.w.nodeNamed(name).nonVoter })
		if g.w.arbiter != nil {
			s.Arbiters = []string{g.w.arbiter.name}
		}
	})
	return s
}

func (g fakeConsensus) ReadBarrier(context.Context) error {
	return g.step("confirms", func() error {
		if !g.hasQuorum() {
			return model.ErrNoQuorum
		}
		g.knownRecord = g.w.record
		return nil
	})
}

func (g fakeConsensus) UpdatePrimary(_ context.Context, was uint64, next state.PrimaryRecord) error {
	g.w.withLock(func() {
		if g.w.beforeProposal != nil && g.w.record.Epoch == was {
			g.w.beforeProposal(g.w.record, &next)
		}
	})

	what := fmt.Sprint("proposes ", next.Node, " ", next.Stage())
	if m := next.SemiSync; m != nil {
		what += fmt.Sprintf(" %v of %d, waiting for %d, guaranteed %d", m.Active(), len(m.Acknowledgers), m.WaitFor, m.Guaranteed)
	}
	return g.step(what, func() error {
		if !g.hasQuorum() {
			return model.ErrNoQuorum
		}
		if g.knownRecord = g.w.record; g.knownRecord.Epoch != was {
			return model.ErrStateChanged
		}
		if next.Epoch = was + 1; g.knownRecord.Stage() == state.StageLeaseExpiring && next.Node != g.knownRecord.Node {
			g.w.failovers++
		}
		g.w.countRecordChange(&next)
		g.w.record, g.knownRecord = &next, &next
		return nil
	})
}

func (fakeConsensus) YieldLeadership(context.Context) error { return nil }

// fakePeers are the others as a sidecar asks them, and party is one of them.
type (
	fakePeers struct{ *sidecar }
	fakePeer  struct {
		from *sidecar
		to   *node
	}
)

func (p fakePeers) Peer(node string) model.Peer { return fakePeer{p.sidecar, p.w.nodeNamed(node)} }

func (p fakePeers) State(ctx context.Context, node string) (model.PeerState, error) {
	return callDataNode(fakePeer{p.sidecar, p.w.nodeNamed(node)}, "its state", func(k *Reconciler) (model.PeerState, error) { return k.opts.Self(ctx), nil })
}

// callDataNode is a message there, and one back.
func callDataNode[A any](p fakePeer, what string, ask func(*Reconciler) (A, error)) (answer A, err error) {
	if p.to == p.to.w.arbiter {
		p.to.w.withLock(func() { p.to.w.fail("%s asks the arbiter for %s", p.from.name, what) })
		return answer, errLost
	}
	return callSidecar(p, what, func(to *sidecar) (A, error) { return ask(to.reconciler) })
}

// callSidecar is call for requests that an arbiter answers too.
func callSidecar[A any](p fakePeer, what string, ask func(*sidecar) (A, error)) (answer A, err error) {
	var to *sidecar
	passes := func() error {
		if !p.from.sidecarReachable() || !p.to.sidecarReachable() || !p.from.isLinkedTo(p.to) || to != nil && to != p.to.sidecar {
			return errLost
		}
		to = p.to.sidecar
		return nil
	}
	if err := p.from.step("asks "+p.to.name+" for "+what, passes); err != nil {
		return answer, err
	}
	got, failed := ask(to)
	if err := p.from.step("hears "+p.to.name, passes); err != nil {
		return answer, err
	}
	return got, failed
}

func (p fakePeer) Switchover(ctx context.Context, req model.SwitchoverRequest) (model.SwitchoverResult, error) {
	return callDataNode(p, "a failover", func(k *Reconciler) (model.SwitchoverResult, error) { return k.Switchover(ctx, req) })
}

func (p fakePeer) SwitchoverStatus(ctx context.Context, next string) (model.SwitchoverStatus, error) {
	return callDataNode(p, "its standing", func(k *Reconciler) (model.SwitchoverStatus, error) { return k.SwitchoverStatus(ctx, next) })
}

func (p fakePeer) WaitForPosition(ctx context.Context, position string, within time.Duration) error {
	_, err := callDataNode(p, "a position", func(k *Reconciler) (bool, error) { return true, k.WaitForPosition(ctx, position, within) })
	return err
}

func (p fakePeer) Reconcile(ctx context.Context) (time.Duration, error) {
	return callSidecar(p, "its part", func(to *sidecar) (time.Duration, error) { return to.voter.Reconcile(ctx) })
}

func (p fakePeer) FailoverStatus(ctx context.Context) (model.FailoverStatus, error) {
	return callSidecar(p, "its testimony", func(to *sidecar) (model.FailoverStatus, error) { return to.voter.FailoverStatus(ctx) })
}

func (p fakePeer) CatchUpFrom(ctx context.Context, epoch uint64, from string) error {
	_, err := callDataNode(p, "a fetch", func(k *Reconciler) (bool, error) { return true, k.CatchUpFrom(ctx, epoch, from) })
	return err
}

// reconcilerOf is that of a node; nil where its sidecar does not run.
func (w *world) reconcilerOf(name string) (k *Reconciler) {
	w.withLock(func() {
		if s := w.nodeNamed(name).sidecar; s != nil {
			k = s.reconciler
		}
	})
	return k
}

// switchover is an operator's order.
func (w *world) switchover(o model.SwitchoverRequest) (model.SwitchoverResult, error) {
	var r *state.PrimaryRecord
	w.withLock(func() { r = w.record })
	k := w.reconcilerOf(r.Node)
	if o.Epoch, o.By = r.Epoch, "ann"; k == nil {
		return model.SwitchoverResult{}, errLost
	}
	return k.Switchover(w.ctx, o)
}

// findProblem says how the cluster is not whole; empty: it is.
func (w *world) findProblem() string {
	maxLag := 2
	if w.mode != "" { // replicas receive at random times
		maxLag = 30
	}

	p := w.nodeNamed(w.record.Node)
	others := w.namesWhere(func(n *node) bool {
		return n != p && (n.source != p || !n.isReceiving() || n.semiSyncSource || n.semiSyncReplica != (w.semiSync || w.mode != "") || !p.rows.contains(n.rows) || p.rows.without(n.rows).count() > maxLag)
	})
	switch {
	case w.record.ChangeInProgress():
		return "the switch is at " + string(w.record.Stage())
	case !p.writable || p.source != nil || !p.runsEvent || p.demotionLocked:
		return fmt.Sprintf("%s: open %t, has a source %t, runs the event %t, saved %+v", p.name, p.writable, p.source != nil, p.runsEvent, p.savedState)
	case w.failoverAfter > 0 && w.record.Lease == nil:
		return "the primary has no lease"
	case !p.rows.with(w.archived).contains(w.acknowledged):
		return "acknowledged rows are nowhere: " + w.acknowledged.without(p.rows.with(w.archived)).String()
	case len(others) > 0:
		first := w.nodeNamed(others[0])
		return fmt.Sprintf("%v do not replicate as they should; the first has %+v and %+v", others, first.observation().Sources, first.savedState)
	case w.mode != "":
		return w.findManagedProblem()
	}
	return ""
}

// awaitHealthy wants a whole cluster once nothing goes wrong any more, and names its primary.
func (w *world) awaitHealthy() (primary string) {
	w.withLock(func() { w.faultAtStep = nil })
	for began := time.Now(); ; time.Sleep(5 * time.Second) {
		var amiss string
		violated := false
		w.withLock(func() {
			primary, amiss = w.record.Node, w.findProblem()
			if amiss != "" && time.Since(began) > 3*time.Minute {
				w.fail("%s", amiss)
			}
			violated = w.violation != nil && *w.violation != ""
		})
		if w.t.Failed() || violated || amiss == "" && time.Since(began) > 30*time.Second {
			return primary
		}
	}
}
