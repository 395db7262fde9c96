package lease

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog"
)

// said is what a member answered.
type said struct {
	answers bool
	status  *status // nil where raft is not running there
	removed string  // why it lets this node in no more
}

// outcast says that this node was removed, as members of a newer group tell it.
type outcast struct {
	why   string
	by    raft.ServerID
	since time.Time
}

// survey asks other members at once how they are, all or the silent ones, and notes
// whether they let this node in.
func (n *Node) survey(ctx context.Context, inst *instance, silent bool) map[raft.ServerID]said {
	members := n.opts.Members()
	var mu sync.Mutex
	var asked sync.WaitGroup
	out := map[raft.ServerID]said{}
	for _, s := range inst.servers() {
		if s.ID == n.id || silent && slices.ContainsFunc(members, func(m Member) bool { return m.Alive && m.RaftID == string(s.ID) }) {
			continue
		}
		asked.Go(func() {
			got := n.hear(ctx, s)
			mu.Lock()
			defer mu.Unlock()
			out[s.ID] = got
		})
	}
	asked.Wait()
	if o := inst.outcast.Load(); o != nil && out[o.by].status != nil {
		inst.outcast.Store(nil)
	}
	for id, is := range out {
		if is.removed != "" && inst.outcast.CompareAndSwap(nil, &outcast{is.removed, id, time.Now()}) {
			n.log.Warn("this node was removed, and takes no part in the group", "by", id, "reason", is.removed)
		}
	}
	return out
}

// hear asks one, at its last address where gossip has none.
func (n *Node) hear(ctx context.Context, s raft.Server) said {
	_, last := splitAddress(s.Address)
	is, err := n.statusAt(ctx, cmp.Or(n.resolveMember(s.ID), last))
	var no interface{ Answer() string }
	switch {
	case errors.As(err, &no) && errors.Is(err, watchdog.ErrRemoved):
		return said{answers: true, removed: no.Answer()}
	case err != nil:
		return said{answers: errors.As(err, &no)}
	case is != nil && is.RaftID != string(s.ID):
		return said{answers: is.Name == nameOf(s.ID)}
	}
	return said{answers: true, status: is}
}

// askOthers is done by the leader, before it grants anything, and again after the time
// that it returns. A majority that was given up for lost must not go on when it comes back:
// the new group says so.
func (n *Node) askOthers(ctx context.Context, inst *instance) time.Duration {
	term := inst.leads.Load()
	all := n.survey(ctx, inst, false)
	if inst.outcast.Load() != nil {
		return memberTick
	}
	if !n.majority(inst, all) {
		return 0
	}
	counts := []*count{inst.machine.count(inst.wall())}
	for _, is := range all {
		if is.status != nil && is.status.Count != nil {
			counts = append(counts, is.status.Count)
		}
	}
	if inst.asked.Load() != term {
		inst.machine.catchUp(counts)
	}
	n.changeOver(ctx, inst, all)
	inst.asked.Store(term)
	for _, is := range all {
		if !is.answers || !inst.machine.keepsDocument() {
			return memberTick
		}
	}
	return recordTick
}

// majority says that most voters have answered, this one among them.
func (n *Node) majority(inst *instance, all map[raft.ServerID]said) bool {
	voters, heard := 0, 0
	for _, s := range inst.servers() {
		if s.Suffrage == raft.Voter {
			voters++
			if s.ID == n.id || all[s.ID].answers {
				heard++
			}
		}
	}
	return 2*heard > voters
}

// mayPropose says whether this leader may have the command committed yet.
func (i *instance) mayPropose(c command) error {
	if o := i.outcast.Load(); o != nil && c.Op != opRelease {
		return errors.New(o.why)
	}
	if (c.Op == opAcquire || confirms(c)) && i.asked.Load() != i.raft.CurrentTerm() {
		return raft.ErrNotLeader // in effect
	}
	return nil
}
