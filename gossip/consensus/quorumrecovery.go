package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// If a majority of the voters is permanently lost, one survivor forms a new single-node cluster from its copy of the
// log, and the other survivors join it. The survivor keeps a quorumRecovery record in its stable store until it has
// finished, so that it can resume after a crash.

// recoveryKey is the key of the quorumRecovery record in the stable store.
var recoveryKey = []byte("resilver-founding")

// recoveryTokenGap is added to the last token in a quorum recovery, to skip all tokens that the lost majority may have
// issued.
const recoveryTokenGap = 1 << 32

// quorumRecovery is the persistent record of a quorum recovery in progress.
type quorumRecovery struct {
	// RequestID is the prefix of the request ids of the removals, which makes repeating them harmless.
	RequestID string    `json:"req"`
	Removed   []removal `json:"removed"`
	// Formed means that Raft has the single-node configuration, and only the removals remain to be committed.
	Formed bool `json:"formed"`
}

// loadRecovery returns the saved record of the quorum recovery in progress, or nil if there is none. A quorum recovery
// forms a new Raft cluster after most nodes were permanently lost.
func loadRecovery(store raft.StableStore) (*quorumRecovery, error) {
	data, err := store.Get(recoveryKey)
	if err != nil && !isKeyNotFound(err) {
		return nil, fmt.Errorf("read the quorum recovery record: %w", err)
	}
	if len(data) == 0 {
		return nil, nil
	}

	var recovery quorumRecovery
	if err := json.Unmarshal(data, &recovery); err != nil {
		return nil, fmt.Errorf("read the quorum recovery record: %w", err)
	}
	return &recovery, nil
}

// save writes r to Raft's stable store as JSON, so that the forming of a new cluster continues after Raft restarts.
func (r *quorumRecovery) save(store raft.StableStore) error {
	data, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("write the quorum recovery record: %w", err)
	}
	if err := store.Set(recoveryKey, data); err != nil {
		return fmt.Errorf("write the quorum recovery record: %w", err)
	}
	return nil
}

// ForceNewCluster forms a new Raft cluster of only this node, and removes the nodes that are permanently lost. It also
// makes the cluster switch to newGossipKey. It returns once this node is the leader.
func (n *Node) ForceNewCluster(ctx context.Context, lost []model.Removal, newGossipKey string) error {
	// The other surviving nodes see n.recovering in this node's status, and then refuse to start a recovery of their
	// own.
	if !n.recovering.CompareAndSwap(false, true) {
		return errors.New("the cluster is already being re-formed")
	}
	defer n.recovering.Store(false)
	if len(lost) == 0 {
		return errors.New("specify the nodes that are permanently lost")
	}

	recovery := quorumRecovery{RequestID: "found/" + randomHex(8)}
	for _, node := range lost {
		recovery.Removed = append(recovery.Removed, removal{Removal: node})
	}
	recovery.Removed[len(lost)-1].Key = newGossipKey
	if err := n.beginRecovery(ctx, &recovery); err != nil {
		return err
	}

	for sleep(ctx, retryMin) {
		if cluster := n.State(); cluster.IsLeader && cluster.Quorum {
			return nil
		}
	}
	return fmt.Errorf("the cluster is still being re-formed; this continues in the background: %w", context.Cause(ctx))
}

// beginRecovery starts to form a new Raft cluster after a permanent loss of quorum. It checks that this is safe, saves
// the parameter recovery in the Raft store, and calls inst.fail to make Raft restart. The new Raft instance finds the
// saved record and continues with applyPendingRecovery.
func (n *Node) beginRecovery(ctx context.Context, recovery *quorumRecovery) error {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		return errors.New("raft is not running on " + n.opts.Name + ": check its sidecar's log")
	}

	var lost []string
	for _, removed := range recovery.Removed {
		lost = append(lost, removed.Node)
	}
	if err := n.checkRecoveryAllowed(ctx, inst, lost); err != nil {
		return err
	}

	if err := recovery.save(inst.store.backend); err != nil {
		return err
	}
	inst.fail(errors.New("re-forming the cluster after a permanent loss of quorum"))
	return nil
}

// checkRecoveryAllowed returns an error if this node must not form a new Raft cluster after a loss of quorum. That is
// the case if the old cluster could still have a quorum, or if another surviving node should form the new one. The
// parameter lost names the nodes that the operator has declared permanently lost.
func (n *Node) checkRecoveryAllowed(ctx context.Context, inst *raftInstance, lost []string) error {
	if _, err := inst.machine.invalidSince(); err != nil {
		return err
	}

	self := n.status(inst)
	replies := n.surveyMembers(ctx, inst, false)
	var unreachableVoters []string
	for _, server := range inst.servers() {
		if server.ID == n.id {
			continue
		}
		name := nameOf(server.ID)
		reply := replies[server.ID]
		switch {
		case slices.Contains(lost, name):
			if reply.responded || isNameAliveInGossip(n.opts.Members(), name) {
				return fmt.Errorf("%s is alive, or was a few seconds ago: retry when it has been unreachable for longer", name)
			}
		case !reply.responded && server.Suffrage == raft.Voter:
			unreachableVoters = append(unreachableVoters, name)
		case reply.status != nil:
			if err := reply.status.checkAllowsRecovery(self); err != nil {
				return err
			}
		case reply.responded:
			return fmt.Errorf("raft is not running on %s: try again once it is", name)
		}
	}

	switch {
	case !inst.isConfiguredMember():
		return errors.New(n.opts.Name + " was never a cluster member: run the command on a node that was")
	case n.quorumResponded(inst, replies):
		return errors.New("the cluster still has quorum: run `resilver node remove NODE` without --majority-lost")
	case len(unreachableVoters) > 0:
		return fmt.Errorf("cannot reach %s either: start its sidecar, or add it to the command if it is permanently lost",
			strings.Join(unreachableVoters, ", "))
	}
	return nil
}

// checkAllowsRecovery returns an error if the status s of another surviving node shows that the local node, whose
// status is self, must not form a new cluster. That is the case if the other node has a leader, is forming a cluster
// itself, runs too old a release, or has a newer log.
func (s *nodeStatus) checkAllowsRecovery(self *nodeStatus) error {
	hasNewerLog := s.LastTerm > self.LastTerm || s.LastTerm == self.LastTerm && s.LastIndex > self.LastIndex

	switch {
	case s.Leader != "":
		return fmt.Errorf("%s has a Raft leader: the remaining nodes join its cluster automatically", s.Name)
	case s.Recovering:
		return fmt.Errorf("%s is already re-forming the cluster: the remaining nodes join it automatically", s.Name)
	case s.ProtocolVersion < state.PreviousProtocol:
		return fmt.Errorf("the sidecar on %s runs an older release: upgrade it first", s.Name)
	case hasNewerLog:
		return fmt.Errorf("%[1]s has more recent cluster state: run the command on %[1]s", s.Name)
	}
	return nil
}

// applyPendingRecovery makes this node the only member in the Raft configuration, if the store holds a pending quorum
// recovery. A quorum recovery forms a new Raft cluster after most nodes were permanently lost. applyPendingRecovery
// must run before Raft starts, and is idempotent.
func applyPendingRecovery(config *raft.Config, inst *raftInstance, snapshots raft.SnapshotStore) error {
	recovery, err := loadRecovery(inst.store)
	if err != nil {
		return err
	}
	if recovery == nil || recovery.Formed {
		return nil
	}

	onlySelf := raft.Configuration{Servers: []raft.Server{{ID: config.LocalID, Address: inst.layer.address}}}
	scratchMachine := newStateMachine(newRecordCache(&removalList{}))
	err = raft.RecoverCluster(config, scratchMachine, inst.store, inst.store, snapshots, inst.transport, onlySelf)
	if err != nil {
		return fmt.Errorf("re-form the cluster: %w", err)
	}

	recovery.Formed = true
	return recovery.save(inst.store)
}

// finishRecovery completes a quorum recovery, if one is in progress. A quorum recovery forms a new Raft cluster after
// most nodes were permanently lost. finishRecovery commits the removal of the lost nodes, and deletes the saved
// quorumRecovery record. The leader of the new cluster must do this before it grants any lease.
func (n *Node) finishRecovery(ctx context.Context, inst *raftInstance) error {
	recovery, err := loadRecovery(inst.store)
	if err != nil || recovery == nil {
		return err
	}

	for i, removed := range recovery.Removed {
		cmd := n.fillHeader(command{
			Op:        opRemoveLost,
			RequestID: fmt.Sprintf("%s/%d", recovery.RequestID, i),
			Removed:   []removal{removed},
		})
		if _, err := inst.commit(ctx, cmd); err != nil {
			return err
		}
	}
	return inst.store.Set(recoveryKey, nil)
}

// removeLost records the removal of a permanently lost node, when a new Raft cluster is formed after a loss of quorum.
// It ends a lease if that node holds it, or is the donor of its unfinished clone. The lost majority may have granted
// leases that this node's log never received. So removeLost advances LastToken past any token that such a lease may
// have. It also sets RecoverySerial, which blocks new leases until such leases have expired.
func (s *clusterState) removeLost(serial uint64, cmd command) commandResult {
	if len(cmd.Removed) != 1 {
		return invalid("no node to remove")
	}

	node := cmd.Removed[0].Node
	for _, lease := range s.grants() {
		copiesFromNode := lease.Donor == node && lease.Phase == model.PhaseCopying
		if lease.Holder == node || copiesFromNode {
			s.endLease(lease, model.Record{Outcome: model.Cancelled, Error: node + " was lost, with a majority of the sidecars"})
		}
	}

	s.recordRemoval(serial, cmd)
	s.LastToken = max(s.LastToken, serial) + recoveryTokenGap
	s.RecoverySerial = serial
	return commandResult{Code: codeOK}
}

// liftRecoveryBlockIfDue allows new leases again after a quorum recovery. A quorum recovery forms a new Raft cluster
// after most nodes were permanently lost. The lost nodes may have granted leases, so new ones are blocked until those
// have had time to expire. The command that lifts the block is an opExpire without a token. Its Renewed field
// identifies the recovery.
func (n *Node) liftRecoveryBlockIfDue(ctx context.Context, inst *raftInstance) {
	serial, age := inst.machine.recoveryBlock()
	if serial != 0 && age > expiryDelay(n.opts.TTL) {
		n.propose(ctx, inst, command{Op: opExpire, Renewed: serial})
	}
}

// recoveryBlock tells whether a quorum recovery currently blocks new leases. A quorum recovery forms a new Raft cluster
// after most nodes were permanently lost. serial is the sequence number of the command that recorded the recovery, or 0
// if there is no block. age is the time since this node applied that command.
func (m *stateMachine) recoveryBlock() (serial uint64, age time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.RecoverySerial, time.Since(m.recoveredAt)
}
