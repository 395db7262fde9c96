package lease

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog"
)

// Remove takes a node out of the group, and everything that was certified for it. Key
// is the gossip key from then on. A removal without a node changes the key alone.
func (n *Node) Remove(ctx context.Context, r watchdog.Removal, key string) error {
	return n.operate(ctx, "remove "+r.Node, command{Op: opRemove, Removed: []removal{{Removal: r, Key: key}}})
}

// letNewerLead has another voter lead where the leader is of a release that does not know
// these rules. A leader that does not answer may be of any: it is asked again.
func (n *Node) letNewerLead(ctx context.Context, rules int) error {
	for pause := time.Duration(0); sleep(ctx, pause); pause = time.Second {
		leads, err := n.leaderKnows(ctx, rules)
		if leads || err != nil {
			return err
		}
	}
	return watchdog.ErrNoQuorum
}

// leaderKnows says that the leader knows the rules; where it does not, an election begins.
func (n *Node) leaderKnows(ctx context.Context, rules int) (bool, error) {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		return false, nil
	}
	_, leader := inst.raft.LeaderWithID()
	if leader == "" || leader == n.id {
		return leader != "", nil
	}
	switch s := n.statusOf(ctx, leader); {
	case s == nil:
		return false, nil
	case s.Edition >= rules:
		return true, nil
	}
	return false, n.replaceLeader(ctx, inst, leader, rules)
}

// replaceLeader has a voter stand for election at once, as raft's own transfer does: a
// follower can ask for it, too.
func (n *Node) replaceLeader(ctx context.Context, inst *instance, leader raft.ServerID, rules int) error {
	for _, s := range inst.servers() {
		if s.Suffrage != raft.Voter || s.ID == leader || s.ID != n.id && n.knows(ctx, s.ID) < rules {
			continue
		}
		header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.id), Addr: []byte(inst.layer.address)}
		err := inst.trans.TimeoutNow(s.ID, s.Address, &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
		n.log.Info("the leader is of an earlier release: another one is elected", "leader", leader, "candidate", s.ID, "err", err)
		return nil
	}
	return fmt.Errorf("%s leads the sidecars and is of an earlier release, and so are all that could take its place: update one of them first", nameOf(leader))
}

// drop takes all incarnations of a node off the configuration; the leader does it.
func (i *instance) drop(ctx context.Context, node string) error {
	for _, s := range i.servers() {
		if nameOf(s.ID) != node {
			continue
		}
		err := i.change(ctx, func(prev uint64, d time.Duration) raft.IndexFuture { return i.raft.RemoveServer(s.ID, prev, d) })
		if err != nil {
			return fmt.Errorf("%w: %s is still in raft's configuration: %w", errUnknownOutcome, node, err)
		}
	}
	return nil
}
