package lease

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"resilver/healing/retry"
	"resilver/watchdog"
)

const (
	leadTick    = time.Second
	memberTick  = 5 * time.Second
	barrierTime = 10 * time.Second
)

// lead does the leader's work while this node leads, after a barrier in each
// term: only then its copy holds everything that was committed before.
func (n *Node) lead(ctx context.Context, inst *instance) {
	members := &roll{since: map[raft.ServerID]time.Time{}}
	var nextRoll, nextSurvey time.Time
	for {
		var tick <-chan time.Time // none for a follower: raft says when it is to lead
		if inst.raft.State() == raft.Leader {
			tick = time.After(retry.Beat(leadTick))
		}
		select {
		case <-ctx.Done():
			return
		case leads := <-inst.raft.LeaderCh():
			// A true after a true is a term lost and another one won.
			inst.leads.Store(0)
			if !leads {
				continue
			}
			nextRoll, nextSurvey = time.Time{}, time.Time{}
		case <-tick:
		}
		if inst.raft.State() != raft.Leader {
			inst.leads.Store(0)
			continue
		}
		if term := inst.raft.CurrentTerm(); inst.leads.Load() != term && !n.takeOffice(ctx, inst, term) {
			continue
		}
		if _, why := inst.machine.unfitSince(); why != nil {
			n.log.Debug("this node cannot judge", "reason", why, "err", n.YieldLeadership(ctx))
			continue
		}
		if now := time.Now(); now.After(nextSurvey) {
			nextSurvey = now.Add(n.askOthers(ctx, inst))
		}
		n.expireLease(ctx, inst)
		n.endFounding(ctx, inst)
		n.tellTime(ctx, inst)
		if now := time.Now(); now.After(nextRoll) {
			n.keepMembers(ctx, inst, members)
			nextRoll = now.Add(memberTick)
		}
	}
}

// takeOffice passes the term's barrier, and gives a new cluster its id.
func (n *Node) takeOffice(ctx context.Context, inst *instance, term uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, barrierTime)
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
	if err := n.finishFounding(ctx, inst); err != nil {
		n.log.Warn("the new group does not know of the lost nodes yet", "err", err)
		return false
	}
	if inst.raft.State() != raft.Leader || inst.raft.CurrentTerm() != term {
		return false
	}
	inst.leads.Store(term)
	n.wake()
	n.log.Info("this node leads the group", "term", term, "cluster_id", inst.machine.clusterID())
	return true
}

// expireLease proposes the end of a lease whose last renewal this node itself
// applied a full time to live ago, and opens the breaker over one that is
// critical for too long. The ledger compares: a later renewal wins.
func (n *Node) expireLease(ctx context.Context, inst *instance) {
	g, age := inst.machine.leaseNow()
	if g == nil {
		return
	}
	c := command{Token: g.Token, Renewed: g.Renewed}
	switch {
	case g.Phase == watchdog.PhaseCopying && age > expirySpan(g.TTL):
		c.Op = opExpire
	case g.Phase == watchdog.PhaseCritical && !g.Overdue && age > n.opts.CriticalMax:
		c.Op = opOverdue
	default:
		return
	}
	if n.propose(ctx, inst, c) {
		n.log.Warn("lease not renewed in time", "op", c.Op, "holder", g.Holder, "token", g.Token, "rebuild", g.ID)
	}
}
