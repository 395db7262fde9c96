package role

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"resilver/healing/topology/semisync"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// This file extends the simulated servers for managed semi-sync, with the behaviour that was measured on real ones:
//   - The replica side changes only when the receiver restarts, and a restart of mysqld turns both sides off.
//   - A replica acknowledges when it receives a commit, which covers all earlier ones, but not when it reconnects.
//   - Lowering the count answers waiting clients with OK.

// modelClients is how many commits can wait at once.
const modelClients = 3

// maxDeliveryDelay bounds the random delay of a healthy network, so that a second without a commit means a fault.
const maxDeliveryDelay = 500 * time.Millisecond

// semiSyncWorld is the part of a world that only managed semi-sync uses.
type semiSyncWorld struct {
	mode    state.SemiSyncMode // policy.semi_sync; empty in other worlds
	network *rand.Rand         // decides which replicas receive in a step
	// protected is set once the record has promised protection. Commits from then on must survive.
	protected bool
	// beforeProposal lets a test break the protocol. It runs just before a proposal is sent.
	beforeProposal func(current, next *state.PrimaryRecord)
	// violation, if set, receives a failed invariant instead of the test.
	violation *string
	// onlyClientView turns off the invariants that a client could not observe.
	onlyClientView bool
	// degraded and removals count changes of the record, to show that a simulation has exercised them.
	degraded, removals int
}

// semiSyncServer is the part of a node that only managed semi-sync uses.
type semiSyncServer struct {
	negotiated     bool // the current connection uses semi-sync
	waitCount      int
	acks           map[string]int // as a source: the last row that each replica has acknowledged
	completed      int            // commits that have been acknowledged by replicas
	lastCommit     int            // the last row for which a client received an OK since the promotion
	lastCommitAt   time.Time
	lastReceived   map[string]int // by source, even if the relay log was lost since
	acknowledgedAt time.Time      // as a replica: when it last acknowledged a row
	receivedAt     time.Time
	foreignClients int
	ownMode        *state.SemiSyncMode // from the node's config file; if nil, the world's cluster-wide mode applies
	acksLost       bool                // its acknowledgements do not arrive
	zone           string
	obstacles      []model.SemiSyncObstacle
}

// advanceManaged is world.advance with managed semi-sync. Replicas receive at different times, so the latest commits are
// often on no more replicas than the primary waits for.
func (w *world) advanceManaged() {
	for _, n := range w.nodes {
		if n.isApplying() {
			n.apply()
		}
		if n.isReceiving() && (w.network.IntN(3) > 0 || time.Since(n.receivedAt) >= maxDeliveryDelay) {
			n.receivedAt = time.Now()
			n.receive()
		}
	}

	for _, n := range w.nodes {
		switch {
		case !n.writable:
			n.unanswered = nil
		case n.isResponsive():
			n.answerClients()
			if n.unanswered.count() < modelClients {
				n.write()
				n.answerClients()
			}
		}
	}
}

// receive fetches the source's new rows into the relay log, and acknowledges them if the connection uses semi-sync.
func (n *node) receive() {
	fresh := n.rowsFromSource().without(n.rows.with(n.received))
	n.received = n.received.with(n.rowsFromSource())
	n.lastReceived[n.source.name] = n.rowsFromSource().last()

	if len(fresh) > 0 && n.negotiated && !n.acksLost {
		n.source.acks[n.name] = fresh.last()
		n.acknowledgedAt = time.Now()
	}
}

// write commits one row, whose client then waits for an answer.
func (n *node) write() {
	n.w.lastRow++
	row := rows{{n.name, n.w.lastRow, n.w.lastRow}}
	n.rows = n.rows.with(row)
	n.unanswered = n.unanswered.with(row)
}

// answerClients completes the commits that have enough acknowledgements.
func (n *node) answerClients() {
	if !n.semiSyncSource {
		n.completeCommits(n.unanswered)
		return
	}

	acks := slices.Sorted(maps.Values(n.acks))
	if len(acks) >= n.waitCount {
		n.completeCommits(n.unanswered.without(rows{{from: acks[len(acks)-n.waitCount] + 1, to: n.w.lastRow + 1}}))
	}
}

// completeCommits sends an OK to the clients of these commits.
func (n *node) completeCommits(commits rows) {
	if n.semiSyncSource {
		n.completed += commits.count()
	}
	if len(commits) > 0 {
		n.lastCommitAt = time.Now()
	}
	n.lastCommit = max(n.lastCommit, commits.last())
	n.w.acknowledged = n.w.acknowledged.with(commits)
	n.unanswered = n.unanswered.without(commits)
}

func (n *node) observeSemiSync() state.SemiSync {
	clients := n.w.namesWhere(func(r *node) bool { return r.source == n && r.negotiated && r.hasDumpThread() })
	return state.SemiSync{
		On:              n.semiSyncSource,
		RequiredAcks:    n.waitCount,
		Clients:         len(clients) + n.foreignClients,
		Waiting:         n.unanswered.count(),
		Acknowledged:    n.completed,
		Replica:         n.negotiated && n.source != nil && !n.replicationStopped && !n.receiverStopped,
		ReplicaEnabled:  n.semiSyncReplica,
		SourceVariable:  "rpl_semi_sync_source_enabled",
		ReplicaVariable: "rpl_semi_sync_replica_enabled",
	}
}

// checkManagedInvariants checks the invariants of package semisync. world.checkInvariants verifies their purpose, which
// is that no writable server lacks an acknowledged row.
func (w *world) checkManagedInvariants() {
	record := w.record.ManagedSemiSync()
	w.protected = w.protected || record.Protected()
	if record == nil || w.onlyClientView {
		return
	}
	primary := w.nodeNamed(w.record.Node)

	copies := 0
	for _, n := range w.nodes {
		recorded := record.Find(n.name) != nil
		if !recorded && n.negotiated && n.source == primary && n.isReceiving() {
			w.fail("%s acknowledges, and is not in %+v", n.name, record)
		}
		if recorded && n.lastReceived[primary.name] >= primary.lastCommit {
			copies++
		}
	}

	if primary.lastCommit > 0 && copies < record.Guaranteed {
		w.fail("row %d was acknowledged, and has reached %d of %+v", primary.lastCommit, copies, record)
	}
	if primary.writable && primary.effectiveWaitCount() < record.Guaranteed {
		w.fail("%s waits for %d replicas, despite %+v", primary.name, primary.effectiveWaitCount(), record)
	}
	if w.protected && w.mode == state.SemiSyncStrict && primary.writable && !primary.semiSyncSource {
		w.fail("%s commits without a replica in strict mode", primary.name)
	}
}

// countRecordChange updates the simulation's counters just before next becomes the record.
func (w *world) countRecordChange(next *state.PrimaryRecord) {
	before := w.record.SemiSync
	switch {
	case next.Node != w.record.Node:
		w.nodeNamed(next.Node).lastCommit = 0
	case before == nil || next.SemiSync == nil || w.record.ChangeInProgress():
	case before.Protected() && !next.SemiSync.Protected():
		w.degraded++
	case len(next.SemiSync.Acknowledgers) < len(before.Acknowledgers):
		w.removals++
	}
}

// findManagedProblem describes why the cluster is not fully protected, or returns "" if it is.
func (w *world) findManagedProblem() string {
	record := w.record.SemiSync
	want := max(1, (len(w.nodes)-1)/2)
	if w.nodes[0].mariadb {
		want = 1
	}

	acknowledging := w.namesWhere(func(n *node) bool { return n.negotiated && n.isReceiving() })
	complete := len(acknowledging) == len(w.nodes)-1 && record != nil && slices.Equal(record.Active(), acknowledging)
	switch primary := w.nodeNamed(w.record.Node); {
	case !complete || len(record.Acknowledgers) != len(acknowledging) || record.Guaranteed != want:
		return fmt.Sprintf("%v acknowledge, and the record is %+v", acknowledging, record)
	case time.Since(primary.lastCommitAt) > 5*time.Second:
		return "commits are blocked"
	}
	return ""
}

func (n *node) effectiveWaitCount() int {
	if !n.semiSyncSource {
		return 0
	}
	return n.waitCount
}

func (n *node) setWaitCount(count int) {
	n.semiSyncSource = count > 0
	n.waitCount = max(1, count)
	if n.writable {
		n.answerClients()
	}
}

func (s *sidecar) semiSyncPolicy() (policy semisync.Policy) {
	s.w.withLock(func() {
		policy = semisync.Policy{Mode: *cmp.Or(s.ownMode, &s.w.mode), ClusterWide: s.ownMode == nil, DegradeAfter: testFailoverAfter}
	})
	return policy
}

func (s *sidecar) semiSyncObstacles(context.Context, state.Observation) (found []model.SemiSyncObstacle) {
	s.w.withLock(func() { found = s.obstacles })
	return found
}

func (s *sidecar) LoggedPosition(ctx context.Context) (string, error) { return s.Position(ctx) }

func (s *sidecar) LoadSemiSyncPlugins(context.Context, bool) error { return nil }

func (s *sidecar) Exited(context.Context) (exited bool) {
	s.w.withLock(func() { exited = s.down })
	return exited
}

func (s *sidecar) SemiSyncWaitCount(context.Context) (count int, err error) {
	err = s.sqlStep("reads its wait count", func() error {
		if !s.writable {
			return errors.New("it is read-only")
		}
		count = s.effectiveWaitCount()
		return nil
	})
	return count, err
}

func (s *sidecar) SetSemiSyncSource(_ context.Context, count int) error {
	return s.simpleSQLStep(fmt.Sprint("sets its wait count to ", count), func() {
		s.semiSyncReplica = false
		s.setWaitCount(count)
	})
}

func (s *sidecar) SetSemiSyncReplica(_ context.Context, on bool) error {
	return s.simpleSQLStep(fmt.Sprint("sets its replica side to ", on), func() {
		s.semiSyncReplica = on
		s.semiSyncSource = s.semiSyncSource && s.writable
	})
}

func (s *sidecar) ReleaseCommits(ctx context.Context, confirm func(context.Context) error) error {
	var waiting rows
	if err := s.simpleSQLStep("lists waiting commits", func() { waiting = s.unanswered }); err != nil {
		return err
	}
	if err := confirm(ctx); err != nil {
		return err
	}

	return s.simpleSQLStep("releases commits", func() {
		if s.mariadb {
			s.completeCommits(s.unanswered.without(s.unanswered.without(waiting)))
		} else if s.writable {
			s.write()
		}
	})
}

func (p fakePeer) SemiSyncStatus(ctx context.Context, req model.SemiSyncRequest) (model.SemiSyncStatus, error) {
	return callDataNode(p, "its semi-sync status", func(r *Reconciler) (model.SemiSyncStatus, error) {
		return r.SemiSyncStatus(ctx, req)
	})
}

// heal simulates a repair that discards the relay log without restarting mysqld.
func (w *world) heal(n *node, duration time.Duration) error {
	reconciler := w.reconcilerOf(n.name)
	if reconciler == nil {
		return errLost
	}
	rejoin, err := reconciler.LeaveSemiSync(w.ctx)
	if err != nil {
		return err
	}
	defer rejoin()

	w.withLock(func() {
		sameSidecar := n.sidecar != nil && n.sidecar.reconciler == reconciler
		if sameSidecar && n.name != w.record.Node && !w.record.ChangeInProgress() {
			w.trace = append(w.trace, n.name+" DISCARDS ITS RELAY LOG")
			n.received = nil
			n.negotiated = n.semiSyncReplica
			n.receiverStalledUntil = time.Now().Add(duration)
		}
	})
	return retry.Wait(w.ctx, duration)
}
