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
	leaderTaskInterval   = time.Second
	memberUpkeepInterval = 5 * time.Second
	leaderInitTimeout    = 10 * time.Second
)

// runLeaderLoop does the leader's work while this node leads, after a barrier in each
// term: only then its copy holds everything that was committed before.
func (n *Node) runLeaderLoop(ctx context.Context, inst *raftInstance) {
	members := &memberLiveness{aliveSince: map[raft.ServerID]time.Time{}}
	var nextRoll, nextSurvey time.Time
	for {
		var tick <-chan time.Time // none for a follower: raft says when it is to lead
		if inst.raft.State() == raft.Leader {
			tick = time.After(retry.UntilNextTick(leaderTaskInterval))
		}
		select {
		case <-ctx.Done():
			return
		case leads := <-inst.raft.LeaderCh():
			// A true after a true is a term lost and another one won.
			inst.leaderTerm.Store(0)
			if !leads {
				continue
			}
			nextRoll, nextSurvey = time.Time{}, time.Time{}
		case <-tick:
		}
		if inst.raft.State() != raft.Leader {
			inst.leaderTerm.Store(0)
			continue
		}
		if _, why := inst.machine.invalidSince(); why != nil {
			inst.fail(why) // it cannot judge: another is to lead
			return
		}
		if term := inst.raft.CurrentTerm(); inst.leaderTerm.Load() != term && !n.initLeaderTerm(ctx, inst, term) {
			continue
		}
		if now := time.Now(); now.After(nextSurvey) {
			nextSurvey = now.Add(n.surveyAsLeader(ctx, inst))
		}
		for _, g := range inst.machine.currentLeases() {
			n.expireLeaseIfDue(ctx, inst, g)
		}
		n.liftRecoveryBlockIfDue(ctx, inst)
		n.proposeTickIfDue(ctx, inst)
		if now := time.Now(); now.After(nextRoll) {
			n.maintainMembership(ctx, inst, members)
			nextRoll = now.Add(memberUpkeepInterval)
		}
	}
}

// initLeaderTerm passes the term's barrier, and gives a new cluster its id.
func (n *Node) initLeaderTerm(ctx context.Context, inst *raftInstance, term uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, leaderInitTimeout)
	defer cancel()
	if err := inst.await(ctx, inst.raft.Barrier(enqueueTimeout)); err != nil {
		n.log.Debug("raft barrier", "err", err)
		return false
	}
	if inst.machine.clusterID() == "" {
		if !n.propose(ctx, inst, command{Op: opInit, ID: randomHex(8)}) {
			return false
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

// expireLeaseIfDue proposes the end of a lease whose last renewal this node itself
// applied a full time to live ago, and opens the breaker over one that is
// critical for too long. The ledger compares: a later renewal wins.
func (n *Node) expireLeaseIfDue(ctx context.Context, inst *raftInstance, g agedGrant) {
	c := command{Token: g.Token, Renewed: g.Renewed}
	switch {
	case g.Phase == model.PhaseCopying && g.age > expiryDelay(g.TTL):
		c.Op = opExpire
	case g.Phase == model.PhaseCritical && !g.Overdue && g.age > n.opts.CriticalMax:
		c.Op = opOverdue
	default:
		return
	}
	if n.propose(ctx, inst, c) {
		n.log.Warn("rebuild lease not renewed in time", "op", c.Op, "holder", g.Holder, "token", g.Token, "rebuild", g.ID)
	}
}

// transferTimeout is how long after a transfer of leadership, of which there is
// one a term, this node still counts on the other to take over.
const transferTimeout = 10 * time.Second

// leadershipTransfer is the last transfer that was tried.
type leadershipTransfer struct {
	term uint64
	at   time.Time
}

// YieldLeadership implements model.Leases. A second transfer in a term can
// wedge raft, so there is only one; where its target has not taken over ten
// seconds later, this node goes on leading, and the answer is nil.
func (n *Node) YieldLeadership(ctx context.Context) error {
	inst, done := n.instance()
	defer done()
	if inst == nil || inst.raft.State() != raft.Leader {
		return nil
	}
	term := inst.raft.CurrentTerm()
	n.mu.Lock()
	last := n.lastTransfer
	n.mu.Unlock()
	if last.term == term {
		if time.Since(last.at) >= transferTimeout {
			return nil
		}
		return errors.New("transfer Raft leadership: the chosen node has not taken over yet")
	}
	to, ok := n.chooseNextLeader(ctx, inst)
	if !ok {
		return nil
	}
	if !n.claimTransfer(term) { // another caller was quicker
		return n.awaitOtherLeader(ctx, inst)
	}
	n.log.Info("transferred Raft leadership", "to", to.ID)
	if err := inst.await(ctx, inst.raft.LeadershipTransferToServer(to.ID, to.Address)); err != nil {
		return fmt.Errorf("transfer Raft leadership to %s: %w", nameOf(to.ID), err)
	}
	return n.awaitOtherLeader(ctx, inst)
}

// claimTransfer takes the one transfer of a term, and says whether that was still to be had.
func (n *Node) claimTransfer(term uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lastTransfer.term == term {
		return false
	}
	n.lastTransfer = leadershipTransfer{term, time.Now()}
	return true
}

// chooseNextLeader is a healthy voter that has caught up by its own word. An arbiter yields only to a data node.
func (n *Node) chooseNextLeader(ctx context.Context, inst *raftInstance) (raft.Server, bool) {
	for _, s := range transferCandidates(inst.servers(), n.State()) {
		if s.Suffrage != raft.Voter || s.ID == n.id || n.opts.Arbiter && isArbiter(s.ID) {
			continue
		}
		for _, m := range n.opts.Members() {
			if m.RaftID == string(s.ID) && m.Alive && m.Healthy && n.isCaughtUp(ctx, inst, s.ID) {
				return s, true
			}
		}
	}
	return raft.Server{}, false
}

// transferCandidates leaves out a primary with a lease, which would hand leadership straight back, and
// puts a node that is being rebuilt last.
func transferCandidates(servers []raft.Server, group model.ConsensusState) []raft.Server {
	var first, last []raft.Server
	for _, s := range servers {
		switch name := nameOf(s.ID); {
		case group.Primary.CurrentLease() != nil && name == group.Primary.Node:
		case group.Lease != nil && name == group.Lease.Holder:
			last = append(last, s)
		default:
			first = append(first, s)
		}
	}
	return append(first, last...)
}

// awaitOtherLeader waits until another node leads.
func (n *Node) awaitOtherLeader(ctx context.Context, inst *raftInstance) error {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	for {
		if _, id := inst.raft.LeaderWithID(); id != "" && id != n.id && inst.raft.State() != raft.Leader {
			return nil
		}
		select {
		case <-inst.closing:
			return nil // raft is down here: it does not lead
		default:
		}
		if !sleep(ctx, retryMin) {
			return fmt.Errorf("transfer Raft leadership: no new leader yet: %w", context.Cause(ctx))
		}
	}
}
