package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
)

// maxFormerPrimaries bounds how many servers are remembered that once were the primary.
const maxFormerPrimaries = 32

// primaryRecord is the group's record of its primary.
type primaryRecord struct {
	state.PrimaryRecord
	Former []string `json:"former,omitempty"` // ids of the servers that were it before, the last one last
}

// epochOrZero is 0 where there is no record.
func (p *primaryRecord) epochOrZero() uint64 {
	if p == nil {
		return 0
	}
	return p.Epoch
}

// setPrimary records another primary. It counts only after the record that its asker saw.
func (s *clusterState) setPrimary(serial uint64, c command) commandResult {
	if c.Primary == nil || c.Primary.Node == "" || c.Primary.Server == "" {
		return invalid("no primary specified")
	}
	if c.PrevVersion != s.Primary.epochOrZero() {
		return commandResult{Code: codeStale}
	}
	next := c.Primary.PrimaryRecord
	next.Node, next.Server, next.By, next.Since = cut(next.Node), cut(next.Server), cut(next.By), s.stamp()
	next.Epoch = max(serial, c.PrevVersion+1) // which may be of a log that was longer, before a majority was lost
	var former []string
	if was := s.Primary; was != nil {
		if was.Node == next.Node && was.Server == next.Server {
			if next.Since = was.Since; next.RoleChange == nil && !was.ChangeInProgress() {
				next.RoleChange = was.RoleChange
			}
			if c.Op == opPrimary {
				next.Lease = was.Lease
			}
		}
		former = append(slices.Clone(was.Former), was.Server)
		s.keepUnfinishedLoss(&was.PrimaryRecord, &next)
	}
	former = slices.DeleteFunc(former, func(id string) bool { return slices.Contains(c.Primary.Former, id) })
	former = append(former, c.Primary.Former...)
	former = slices.DeleteFunc(former, func(id string) bool { return id == next.Server })
	former = former[max(0, len(former)-maxFormerPrimaries):]
	s.Primary = &primaryRecord{PrimaryRecord: next, Former: former}
	return commandResult{Code: codeOK}
}

// updatePrimary records the next stage of a switch, or other terms of the primary's lease. A switch begins
// only while no node is rebuilt; a failover cannot wait for that, and passes that node over.
func (s *clusterState) updatePrimary(serial uint64, c command) commandResult {
	if c.Primary == nil {
		return invalid("no record")
	}
	was, next := s.Primary, &c.Primary.PrimaryRecord
	switch {
	case was == nil || c.PrevVersion != was.Epoch || was.Node != c.Node && !was.isFailoverStep(next):
		return commandResult{Code: codeStale}
	case next.Stage() == state.StageDemoting && (s.Lease != nil || s.RecoveredAt != 0):
		return refused("lease", "a rebuild may be in progress")
	case next.Node != was.Node && s.Lease != nil && s.Lease.Holder == next.Node && !state.IsDrill(s.Lease.Trigger):
		return refused("lease", next.Node+" is being rebuilt")
	}
	if next.RoleChange != nil {
		next.RoleChange.By, next.RoleChange.AbortReason = cut(next.RoleChange.By), cut(next.RoleChange.AbortReason)
	}
	a := s.setPrimary(serial, c)
	if a.Code == codeOK && was.ChangeInProgress() && !next.ChangeInProgress() && next.LastFailover() != nil && next.RoleChange.AbortReason == "" {
		s.addFailover(*next.RoleChange)
	}
	return a
}

// isFailoverStep says that any node may write the next record: it ends the lease, or follows on that.
func (p *primaryRecord) isFailoverStep(next *state.PrimaryRecord) bool {
	ends := next.Stage() == state.StageLeaseExpiring && next.Node == p.Node
	return p.Lease != nil && (ends || p.Stage() == state.StageLeaseExpiring && next.Stage() == state.StagePromoting)
}

const (
	// primaryCheckInterval is how often the leader looks for a new primary: load balancers wait for it.
	primaryCheckInterval = 250 * time.Millisecond
	// recordSyncInterval is how often it compares the others' records with its own.
	recordSyncInterval = time.Minute
	// leaderlessPollInterval is how often a node that hears no leader asks the others for theirs.
	leaderlessPollInterval = time.Second
)

// Primary is the server that the group holds for the primary, as far as this node knows.
func (n *Node) Primary() *state.PrimaryRecord {
	p := n.primary.Load()
	if p == nil {
		return nil
	}
	return new(p.PrimaryRecord)
}

// maintainRecords writes down what must outlive raft, and moves the record of the primary
// while this node leads.
func (n *Node) maintainRecords(ctx context.Context, inst *raftInstance) {
	n.save(inst.store)
	for {
		var tick <-chan time.Time
		if n.opts.NextPrimary != nil && inst.leads.Load() != 0 {
			tick = time.After(retry.UntilNextTick(primaryCheckInterval))
		}
		select {
		case <-ctx.Done():
			return
		case <-n.news:
			n.save(inst.store)
		case <-tick:
			n.proposeObservedPrimary(ctx, inst)
		}
	}
}

// pollPrimaryWithoutQuorum learns the record from the others while raft tells this node nothing: a full
// disk, which ends raft here, is why many a primary is replaced.
func (n *Node) pollPrimaryWithoutQuorum(ctx context.Context) {
	for sleep(ctx, retry.UntilNextTick(leaderlessPollInterval)) {
		if n.State().Quorum {
			continue
		}
		for _, m := range n.opts.Members() {
			if m.Alive && m.Name != n.opts.Name {
				n.statusOf(ctx, raft.ServerID(m.RaftID))
			}
		}
	}
}

// proposeObservedPrimary proposes another primary where the leader sees that it has changed.
func (n *Node) proposeObservedPrimary(ctx context.Context, inst *raftInstance) {
	term := inst.leads.Load()
	if term == 0 || inst.outcast.Load() != nil || inst.raft.State() != raft.Leader || inst.machine.waitsFor(opPrimary) {
		return
	}
	was := n.primary.Load()
	if was == nil && inst.asked.Load() != term { // another member may know of one
		return
	}
	next := n.opts.NextPrimary(inst.names())
	if next == nil {
		return
	}
	c := command{Op: opPrimary, PrevVersion: was.epochOrZero(), Primary: &primaryRecord{PrimaryRecord: *next}}
	c.Primary.By = ""
	if n.propose(ctx, inst, c) {
		n.log.Info("recorded a new primary", "primary", next.Node, "server", next.Server)
	}
}

// SetPrimary implements watchdog.Leases.
func (n *Node) SetPrimary(ctx context.Context, was *state.PrimaryRecord, p state.PrimaryRecord, beside []string) error {
	if p.By == "" {
		return errors.New("record the primary: no operator specified")
	}
	c := command{Op: opPrimary, Primary: &primaryRecord{PrimaryRecord: p, Former: beside}}
	if was != nil {
		c.PrevVersion = was.Epoch
	}
	return n.operate(ctx, "record the new primary "+p.Node, c)
}

// UpdatePrimary has the group record the next stage of a switch, or another lease, if the record is of that epoch still;
// else watchdog.ErrStateChanged. After either Primary is as a majority has it. After any other error it
// may yet be recorded.
func (n *Node) UpdatePrimary(ctx context.Context, was uint64, next state.PrimaryRecord) error {
	return n.operate(ctx, "record the change of primary", command{Op: opSwitch, PrevVersion: was, Primary: &primaryRecord{PrimaryRecord: next}})
}

// ReadBarrier implements watchdog.Leases, by a command that changes nothing, which leaders of
// every release know. The answer brings the record: to a member that was away for long raft
// sends the log up to ten seconds late.
func (n *Node) ReadBarrier(ctx context.Context) error {
	for {
		a, _, err := n.submit(ctx, command{Op: opRenew})
		if err != nil {
			return fmt.Errorf("confirm: %w", err)
		}
		if a.Primary != nil {
			n.learn(records{Primary: a.Primary})
			return nil
		}
		if n.catchUp(ctx, a.Index) { // not where a snapshot came in the place of the log
			return nil
		}
	}
}

// isReadBarrier says that the command is that of Confirm.
func isReadBarrier(c command) bool { return c.Op == opRenew && c.Token == 0 }
