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

// maxFormerPrimaries limits the length of primaryRecord.Former.
const maxFormerPrimaries = 32

// primaryRecord is the cluster's replicated record of its primary.
type primaryRecord struct {
	state.PrimaryRecord
	Former []string `json:"former,omitempty"` // server ids of former primaries, oldest first
}

// epochOrZero returns the record's epoch, or 0 if there is no record.
func (p *primaryRecord) epochOrZero() uint64 {
	if p == nil {
		return 0
	}
	return p.Epoch
}

// setPrimary replaces the primary record. It is a compare-and-swap: cmd.Epoch must be the current epoch.
func (s *clusterState) setPrimary(serial uint64, cmd command) commandResult {
	if cmd.Primary == nil || cmd.Primary.Node == "" || cmd.Primary.ServerUUID == "" {
		return invalid("no primary specified")
	}
	if cmd.Epoch != s.Primary.epochOrZero() {
		return commandResult{Code: codeStale}
	}

	next := cmd.Primary.PrimaryRecord
	next.Node = truncateText(next.Node)
	next.ServerUUID = truncateText(next.ServerUUID)
	next.By = truncateText(next.By)
	next.Since = s.now()
	// The epoch must increase even if the previous one comes from a longer log, before a quorum recovery.
	next.Epoch = max(serial, cmd.Epoch+1)

	var former []string
	if current := s.Primary; current != nil {
		s.carryOverPrimaryFields(&next, cmd.Op)
		former = append(slices.Clone(current.Former), current.ServerUUID)
		s.keepUnfinishedLoss(&current.PrimaryRecord, &next)
	}

	former = mergeFormerPrimaries(former, cmd.Primary.Former, next.ServerUUID)
	s.Primary = &primaryRecord{PrimaryRecord: next, Former: former}
	return commandResult{Code: codeOK}
}

// carryOverPrimaryFields fills in the fields of the proposed primary record next that follow from the current record,
// which must exist. operation is opUpdatePrimary for a switchover, a failover or a change of the primary lease. It is
// opSetPrimary for a primary that an operator has chosen or the leader has observed.
func (s *clusterState) carryOverPrimaryFields(next *state.PrimaryRecord, operation op) {
	current := s.Primary
	samePrimary := current.Node == next.Node && current.ServerUUID == next.ServerUUID

	switch {
	case samePrimary:
		next.Since = current.Since
		next.PromotedGTIDs = current.PromotedGTIDs
		if next.RoleChange == nil && !current.ChangeInProgress() {
			next.RoleChange = current.RoleChange
		}
		if operation == opSetPrimary {
			next.Lease = current.Lease
			next.SemiSync = current.SemiSync
		}
	case operation == opSetPrimary:
		next.SemiSync = current.SemiSync.AfterExternalPromotion(s.now())
	case next.RoleChange != nil:
		next.PromotedGTIDs = next.RoleChange.Position
	}
}

// mergeFormerPrimaries puts the ids in added at the end of former, removes the primary's id, and drops the oldest
// entries beyond the limit. It modifies former.
func mergeFormerPrimaries(former, added []string, primary string) []string {
	former = slices.DeleteFunc(former, func(id string) bool { return slices.Contains(added, id) })
	former = append(former, added...)
	former = slices.DeleteFunc(former, func(id string) bool { return id == primary })
	return former[max(0, len(former)-maxFormerPrimaries):]
}

// updatePrimary replaces the primary record with the next stage of a switchover or failover, or with new settings of
// the primary lease (the primary's time-limited right to accept writes). The command is stale unless it names the
// current epoch and comes from the recorded primary; other nodes may record only the steps that isFailoverStep allows.
// It is refused if it conflicts with a rebuild or row repair, or if another node's proposal drops managed semi-sync.
func (s *clusterState) updatePrimary(serial uint64, cmd command) commandResult {
	if cmd.Primary == nil {
		return invalid("no record")
	}
	current := s.Primary
	next := &cmd.Primary.PrimaryRecord
	if current == nil || cmd.Epoch != current.Epoch {
		return commandResult{Code: codeStale}
	}
	if current.Node != cmd.Node && !current.isFailoverStep(next) {
		return commandResult{Code: codeStale}
	}

	// An older release omits managed semi-sync from its proposals, and cannot tell whether a failover is lossless.
	if current.Node != cmd.Node && current.SemiSync != nil && next.SemiSync == nil {
		return refused("acknowledged", "the sidecar on "+cmd.Node+" does not support policy.semi_sync: upgrade it")
	}

	if next.Stage() == state.StageDemoting {
		if blocker := s.switchoverBlocker(next.RoleChange); blocker != "" {
			return refused("lease", blocker)
		}
	}

	// A failover does not wait for a rebuild to end, but must not promote the node that is being rebuilt.
	rebuildLease := s.Lease
	promotesLeaseHolder := next.Node != current.Node && rebuildLease != nil && rebuildLease.Holder == next.Node
	if promotesLeaseHolder && rebuildLease.ReplacesData() {
		return refused("lease", next.Node+" is being rebuilt")
	}
	if next.Node != current.Node && s.RepairLease != nil && s.RepairLease.Holder == next.Node {
		return refused("lease", next.Node+" is repairing rows")
	}

	if next.RoleChange != nil {
		next.RoleChange.By = truncateText(next.RoleChange.By)
		next.RoleChange.AbortReason = truncateText(next.RoleChange.AbortReason)
	}
	result := s.setPrimary(serial, cmd)
	if result.Code != codeOK {
		return result
	}

	changeEnded := current.ChangeInProgress() && !next.ChangeInProgress()
	if changeEnded && next.LastFailover() != nil && next.RoleChange.AbortReason == "" {
		s.addFailover(*next.RoleChange)
	}
	return result
}

// isFailoverStep reports whether next is one of the two failover steps that any node may record: letting the
// primary lease expire, and then starting the promotion. Both require that the primary has a lease.
func (p *primaryRecord) isFailoverStep(next *state.PrimaryRecord) bool {
	if p.Lease == nil {
		return false
	}
	expiresLease := next.Stage() == state.StageLeaseExpiring && next.Node == p.Node
	startsPromotion := p.Stage() == state.StageLeaseExpiring && next.Stage() == state.StagePromoting
	return expiresLease || startsPromotion
}

const (
	// primaryCheckInterval is how often the leader checks for a new primary. It is short because load
	// balancers wait for the record.
	primaryCheckInterval = 250 * time.Millisecond
	// recordSyncInterval is how often the leader compares the other members' records with its own.
	recordSyncInterval = time.Minute
	// leaderlessPollInterval is how often a node without a leader asks the other members for their records.
	leaderlessPollInterval = time.Second
)

// Primary returns this node's latest copy of the primary record, which may be stale, or nil if it has none.
func (n *Node) Primary() *state.PrimaryRecord {
	p := n.primary.Load()
	if p == nil {
		return nil
	}
	return new(p.PrimaryRecord)
}

// maintainRecords saves the cached primary record and settings to disk whenever they change, until ctx is cancelled.
// While this node is the leader, it also checks periodically whether another server has become the primary, and records
// that.
func (n *Node) maintainRecords(ctx context.Context, inst *raftInstance) {
	n.saveRecords(inst.store)
	for {
		var tick <-chan time.Time
		if n.opts.NextPrimary != nil && inst.leaderTerm.Load() != 0 {
			tick = time.After(retry.UntilNextTick(primaryCheckInterval))
		}
		select {
		case <-ctx.Done():
			return
		case <-n.changed:
			n.saveRecords(inst.store)
		case <-tick:
			n.proposeObservedPrimary(ctx, inst)
		}
	}
}

// pollPrimaryWithoutQuorum periodically asks the other members for their status while this node has no quorum, until
// ctx is cancelled. Fetching a status updates this node's copy of the primary record. That matters on a full disk,
// which stops Raft on a node and is also a common cause of failover: the old primary must still learn that it was
// replaced. A member that knows a leader is remembered as a relay for commands.
func (n *Node) pollPrimaryWithoutQuorum(ctx context.Context) {
	for sleep(ctx, retry.UntilNextTick(leaderlessPollInterval)) {
		if n.State().Quorum {
			continue
		}
		for _, m := range n.opts.Members() {
			if m.Alive && m.Name != n.opts.Name {
				n.noteRelay(n.fetchMemberStatus(ctx, raft.ServerID(m.RaftID)))
			}
		}
	}
}

// proposeObservedPrimary proposes a new record if this node is the leader and observes that the primary has changed.
func (n *Node) proposeObservedPrimary(ctx context.Context, inst *raftInstance) {
	term := inst.leaderTerm.Load()
	isLeader := term != 0 && inst.removalNotice.Load() == nil && inst.raft.State() == raft.Leader
	if !isLeader {
		return
	}
	if inst.machine.lacksOperation(opSetPrimary) {
		return // the cluster still runs an older protocol without this command
	}
	current := n.primary.Load()
	if current == nil && inst.surveyedTerm.Load() != term {
		return // the other members may have a record, and have not been asked in this term
	}

	next := n.opts.NextPrimary(inst.dataNodes())
	if next == nil {
		return
	}

	cmd := command{Op: opSetPrimary, Epoch: current.epochOrZero(), Primary: &primaryRecord{PrimaryRecord: *next}}
	cmd.Primary.By = "" // no operator requested this change
	if n.propose(ctx, inst, cmd) {
		n.log.Info("recorded a new primary", "primary", next.Node, "server", next.ServerUUID)
	}
}

// SetPrimary records an operator's choice of primary, and lists the server ids in otherWritable as former primaries.
// It returns [model.ErrStateChanged] if the current record is not the expected one.
func (n *Node) SetPrimary(
	ctx context.Context, expected *state.PrimaryRecord, next state.PrimaryRecord, otherWritable []string,
) error {
	if next.By == "" {
		return errors.New("record the primary: no operator specified")
	}

	cmd := command{Op: opSetPrimary, Primary: &primaryRecord{PrimaryRecord: next, Former: otherWritable}}
	if expected != nil {
		cmd.Epoch = expected.Epoch
	}
	return n.submitAndWait(ctx, "record the new primary "+next.Node, cmd)
}

// UpdatePrimary records the next stage of a switchover or failover, or new settings of the primary lease. It returns
// [model.ErrStateChanged] if the record's epoch is no longer expectedEpoch.
//
// After success or that error, [Node.Primary] returns the record that a quorum has. After any other error the update
// may still be committed.
func (n *Node) UpdatePrimary(ctx context.Context, expectedEpoch uint64, next state.PrimaryRecord) error {
	cmd := command{Op: opUpdatePrimary, Epoch: expectedEpoch, Primary: &primaryRecord{PrimaryRecord: next}}
	return n.submitAndWait(ctx, "record the change of primary", cmd)
}

// ReadBarrier returns nil once this node's primary record includes everything committed before the call.
//
// It submits a renewal without a token, a no-op that leaders of every release understand. The response carries the
// record, because Raft can take up to ten seconds to send the log to a member that was down for a long time.
func (n *Node) ReadBarrier(ctx context.Context) error {
	for {
		result, _, err := n.submit(ctx, command{Op: opRenew})
		if err != nil {
			return fmt.Errorf("confirm: %w", err)
		}
		if result.Primary != nil {
			n.mergeRecords(coreRecords{Primary: result.Primary})
			return nil
		}

		// awaitApplied fails if a snapshot arrives instead of the log entry. The command is then submitted again.
		if n.awaitApplied(ctx, result.Index) {
			return nil
		}
	}
}

// isReadBarrier reports whether cmd is the no-op command of [Node.ReadBarrier].
func isReadBarrier(cmd command) bool { return cmd.Op == opRenew && cmd.Token == 0 }
