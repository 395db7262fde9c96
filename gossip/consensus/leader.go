package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/retry"
)

const (
	// leaderTaskInterval is how often the leader checks for expired leases and its other tasks.
	leaderTaskInterval = time.Second
	// memberUpkeepInterval is how often the leader considers a membership change, or repeats an incomplete survey.
	memberUpkeepInterval = 5 * time.Second
	// leaderInitTimeout limits one attempt to initialise a term as the leader.
	leaderInitTimeout = 10 * time.Second
	// transferTimeout is how long this node waits for the target of a leadership transfer to take over.
	transferTimeout = 10 * time.Second
)

// leaderSchedule holds the times at which the leader's less frequent tasks are due. A zero time means immediately.
type leaderSchedule struct {
	nextSurvey          time.Time
	nextMembershipCheck time.Time
}

// runLeaderLoop performs the leader's tasks whenever this node is the leader, until ctx is cancelled.
func (n *Node) runLeaderLoop(ctx context.Context, inst *raftInstance) {
	liveness := &memberLiveness{aliveSince: map[raft.ServerID]time.Time{}}
	var schedule leaderSchedule
	for {
		var tick <-chan time.Time // a follower needs none, because LeaderCh reports when it is elected
		if inst.raft.State() == raft.Leader {
			tick = time.After(retry.UntilNextTick(leaderTaskInterval))
		}
		select {
		case <-ctx.Done():
			return
		case elected := <-inst.raft.LeaderCh():
			// Reset leaderTerm even if elected is true. Two true values in a row mean that this node lost leadership
			// and won it again in a later term.
			inst.leaderTerm.Store(0)
			if !elected {
				continue
			}
			schedule = leaderSchedule{}
		case <-tick:
		}

		if inst.raft.State() != raft.Leader {
			inst.leaderTerm.Store(0)
			continue
		}
		if _, err := inst.machine.invalidSince(); err != nil {
			inst.fail(err) // this node cannot evaluate commands, so another one must become the leader
			return
		}

		term := inst.raft.CurrentTerm()
		initialized := inst.leaderTerm.Load() == term
		if !initialized {
			initialized = n.initLeaderTerm(ctx, inst, term)
		}
		if initialized {
			n.runLeaderTasks(ctx, inst, &schedule, liveness)
		}
	}
}

// runLeaderTasks performs one round of the leader's periodic tasks, and updates the schedule.
func (n *Node) runLeaderTasks(
	ctx context.Context, inst *raftInstance, schedule *leaderSchedule, liveness *memberLiveness,
) {
	if now := time.Now(); now.After(schedule.nextSurvey) {
		delay := n.surveyAsLeader(ctx, inst)
		schedule.nextSurvey = now.Add(delay)
	}

	for _, lease := range inst.machine.currentLeases() {
		n.expireLeaseIfDue(ctx, inst, lease)
	}
	n.liftRecoveryBlockIfDue(ctx, inst)
	n.proposeTickIfDue(ctx, inst)

	if now := time.Now(); now.After(schedule.nextMembershipCheck) {
		n.maintainMembership(ctx, inst, liveness)
		schedule.nextMembershipCheck = now.Add(memberUpkeepInterval)
	}
}

// initLeaderTerm prepares a newly elected leader, and reports whether it succeeded. It first waits for a Raft barrier,
// because only then does this node's state include everything committed in earlier terms. It then migrates a legacy
// log, or gives a new cluster its id.
// If the cluster was just re-formed after a loss of quorum, it also commits the removal of the lost nodes.
func (n *Node) initLeaderTerm(ctx context.Context, inst *raftInstance, term uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, leaderInitTimeout)
	defer cancel()

	if err := inst.await(ctx, inst.raft.Barrier(enqueueTimeout)); err != nil {
		n.log.Debug("raft barrier", "err", err)
		return false
	}
	hasID := inst.machine.clusterID() != ""
	if !hasID || !inst.machine.hasMigrated() {
		if !n.propose(ctx, inst, command{Op: opInit, ID: randomHex(8)}) { // an existing id is kept
			return false
		}
		if hasID {
			n.log.Info("upgraded the Raft log format")
		}
	}
	if err := n.finishRecovery(ctx, inst); err != nil {
		n.log.Warn("cannot record the lost nodes in the re-formed cluster yet", "err", err)
		return false
	}
	if inst.raft.State() != raft.Leader || inst.raft.CurrentTerm() != term {
		return false
	}

	inst.leaderTerm.Store(term)
	n.signalChange()
	n.log.Info("became the Raft leader", "term", term, "cluster_id", inst.machine.clusterID())
	return true
}

// expireLeaseIfDue proposes to end a lease that has not been renewed for more than its TTL. A lease in its critical
// phase (from stopping mysqld onwards) never expires. If it stays in that phase for longer than Options.CriticalMax,
// expireLeaseIfDue proposes to mark it as overdue, which blocks further rebuilds. Neither proposal has an effect if a
// renewal is committed first.
func (n *Node) expireLeaseIfDue(ctx context.Context, inst *raftInstance, lease agedGrant) {
	cmd := command{Token: lease.Token, Renewed: lease.Renewed}
	switch {
	case lease.Phase == model.PhaseCopying && lease.age > expiryDelay(lease.TTL):
		cmd.Op = opExpire
	case lease.Phase == model.PhaseCritical && !lease.Overdue && lease.age > n.opts.CriticalMax:
		cmd.Op = opOverdue
	default:
		return
	}

	if n.propose(ctx, inst, cmd) {
		n.log.Warn("rebuild lease not renewed in time",
			"op", cmd.Op, "holder", lease.Holder, "token", lease.Token, "rebuild", lease.ID)
	}
}

// leadershipTransfer records an attempt to transfer leadership.
type leadershipTransfer struct {
	term uint64
	at   time.Time
}

// YieldLeadership transfers Raft leadership to another healthy voter, and waits until that has taken over. It also
// returns nil if this node is not the leader, or if no voter could take over.
//
// It attempts only one transfer per term, because a second one can make Raft hang. Further calls in that term fail
// until transferTimeout has passed, and then return nil although this node is still the leader.
func (n *Node) YieldLeadership(ctx context.Context) error {
	inst, done := n.instance()
	defer done()
	if inst == nil || inst.raft.State() != raft.Leader {
		return nil
	}

	term := inst.raft.CurrentTerm()
	n.mu.Lock()
	lastTransfer := n.lastTransfer
	n.mu.Unlock()
	if lastTransfer.term == term {
		if time.Since(lastTransfer.at) >= transferTimeout {
			return nil
		}
		return errors.New("transfer Raft leadership: the chosen node has not taken over yet")
	}

	target, found := n.chooseNextLeader(ctx, inst)
	if !found {
		return nil
	}
	if !n.claimTransfer(term) { // a concurrent call has started the transfer
		return n.awaitOtherLeader(ctx, inst)
	}

	n.log.Info("transferring Raft leadership", "to", target.ID)
	if err := inst.await(ctx, inst.raft.LeadershipTransferToServer(target.ID, target.Address)); err != nil {
		return fmt.Errorf("transfer Raft leadership to %s: %w", nameOf(target.ID), err)
	}
	return n.awaitOtherLeader(ctx, inst)
}

// claimTransfer reports whether the caller may start a leadership transfer in this Raft term. Only the first caller in
// each term may, because a second transfer can make Raft hang.
func (n *Node) claimTransfer(term uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.lastTransfer.term == term {
		return false
	}
	n.lastTransfer = leadershipTransfer{term: term, at: time.Now()}
	return true
}

// chooseNextLeader returns another healthy voter that reports an up-to-date log, if there is one. An arbiter transfers
// leadership only to a data node.
func (n *Node) chooseNextLeader(ctx context.Context, inst *raftInstance) (raft.Server, bool) {
	for _, server := range transferCandidates(inst.servers(), n.State()) {
		bothArbiters := n.opts.Arbiter && isArbiter(server.ID)
		if server.Suffrage != raft.Voter || server.ID == n.id || bothArbiters {
			continue
		}
		for _, member := range n.opts.Members() {
			if member.RaftID == string(server.ID) && member.Alive && member.Healthy && n.isCaughtUp(ctx, inst, server.ID) {
				return server, true
			}
		}
	}
	return raft.Server{}, false
}

// transferCandidates returns the servers in order of preference as the next Raft leader. A node that is being rebuilt
// comes last. The MySQL primary is left out if it holds a primary lease (its time-limited right to accept writes),
// because it would then transfer leadership straight back.
func transferCandidates(servers []raft.Server, cluster model.ConsensusState) []raft.Server {
	var preferred, rebuilding []raft.Server
	for _, server := range servers {
		name := nameOf(server.ID)
		if cluster.Primary.CurrentLease() != nil && name == cluster.Primary.Node {
			continue
		}
		if cluster.Lease != nil && name == cluster.Lease.Holder {
			rebuilding = append(rebuilding, server)
		} else {
			preferred = append(preferred, server)
		}
	}
	return append(preferred, rebuilding...)
}

// awaitOtherLeader waits until another node is the leader, for at most transferTimeout.
func (n *Node) awaitOtherLeader(ctx context.Context, inst *raftInstance) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()

	for {
		_, leaderID := inst.raft.LeaderWithID()
		if leaderID != "" && leaderID != n.id && inst.raft.State() != raft.Leader {
			return nil
		}

		select {
		case <-inst.closing:
			return nil // Raft is shutting down, so this node is no longer the leader
		default:
		}
		if !sleep(ctx, retryMin) {
			return fmt.Errorf("transfer Raft leadership: no new leader yet: %w", context.Cause(ctx))
		}
	}
}
