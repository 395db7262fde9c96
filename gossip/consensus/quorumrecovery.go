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
)

// Where a majority of the voters is lost for good, one survivor forms a new group of
// itself, with all that its copy of the log holds, and the other survivors join it. What
// it has to do is kept beside the log until it is done, so that a crash loses none of it.

// recoveryKey is where that is kept.
var recoveryKey = []byte("resilver-founding")

// recoveryTokenGap is how far tokens go on beyond what the lost majority may have given out.
const recoveryTokenGap = 1 << 32

type quorumRecovery struct {
	RequestID string    `json:"req"`
	Removed   []removal `json:"removed"`
	Formed    bool      `json:"formed"` // raft has the new configuration; the log lacks the removals
}

// loadRecovery is nil where there is nothing to do.
func loadRecovery(s raft.StableStore) (*quorumRecovery, error) {
	b, err := s.Get(recoveryKey)
	if err != nil && !isKeyNotFound(err) {
		return nil, fmt.Errorf("read the quorum recovery record: %w", err)
	}
	if len(b) == 0 {
		return nil, nil
	}
	var f quorumRecovery
	if err := json.Unmarshal(b, &f); err != nil {
		return nil, fmt.Errorf("read the quorum recovery record: %w", err)
	}
	return &f, nil
}

func (f *quorumRecovery) save(s raft.StableStore) error {
	b, err := json.Marshal(f)
	if err == nil {
		err = s.Set(recoveryKey, b)
	}
	if err != nil {
		return fmt.Errorf("write the quorum recovery record: %w", err)
	}
	return nil
}

// applyPendingRecovery gives raft a configuration of this node alone, before it starts. Done twice it
// does the same.
func applyPendingRecovery(c *raft.Config, i *raftInstance, snaps raft.SnapshotStore) error {
	f, err := loadRecovery(i.store)
	if f == nil || f.Formed || err != nil {
		return err
	}
	alone := raft.Configuration{Servers: []raft.Server{{ID: c.LocalID, Address: raft.ServerAddress(i.layer.address)}}}
	if err := raft.RecoverCluster(c, newStateMachine(newRecordCache(&removalList{})), i.store, i.store, snaps, i.transport, alone); err != nil {
		return fmt.Errorf("re-form the cluster: %w", err)
	}
	f.Formed = true
	return f.save(i.store)
}

// finishRecovery commits what a new group must know before it grants anything.
func (n *Node) finishRecovery(ctx context.Context, inst *raftInstance) error {
	f, err := loadRecovery(inst.store)
	if f == nil || err != nil {
		return err
	}
	for i, r := range f.Removed {
		c := n.fillHeader(command{Op: opRemoveLost, RequestID: fmt.Sprintf("%s/%d", f.RequestID, i), Removed: []removal{r}})
		if _, err := inst.commit(ctx, c); err != nil {
			return err
		}
	}
	return inst.store.Set(recoveryKey, nil)
}

// removeLost is remove for a node that was lost with a majority. That may have granted leases
// which this copy never saw: none is granted until they have expired.
func (s *clusterState) removeLost(serial uint64, c command) commandResult {
	if len(c.Removed) != 1 {
		return invalid("no node to remove")
	}
	for _, l := range s.grants() {
		if l.Holder == c.Removed[0].Node || l.Donor == c.Removed[0].Node && l.Phase == model.PhaseCopying {
			s.endLease(l, model.Record{Outcome: model.Cancelled, Error: c.Removed[0].Node + " was lost, with a majority of the sidecars"})
		}
	}
	s.recordRemoval(serial, c)
	s.LastToken = max(s.LastToken, serial) + recoveryTokenGap
	s.RecoverySerial = serial
	return commandResult{Code: codeOK}
}

// ForceNewCluster forms a new group of this node, without those that are lost for good. Key is the
// gossip key from then on.
func (n *Node) ForceNewCluster(ctx context.Context, lost []model.Removal, key string) error {
	if !n.recovering.CompareAndSwap(false, true) { // which the others are told
		return errors.New("the cluster is already being re-formed")
	}
	defer n.recovering.Store(false)
	f := quorumRecovery{RequestID: "found/" + randomHex(8)}
	for _, r := range lost {
		f.Removed = append(f.Removed, removal{Removal: r})
	}
	if len(lost) == 0 {
		return errors.New("specify the nodes that are permanently lost")
	}
	f.Removed[len(lost)-1].Key = key
	if err := n.beginRecovery(ctx, &f); err != nil {
		return err
	}
	for sleep(ctx, retryMin) {
		if s := n.State(); s.IsLeader && s.Quorum {
			return nil
		}
	}
	return fmt.Errorf("the cluster is still being re-formed; this continues in the background: %w", context.Cause(ctx))
}

func (n *Node) beginRecovery(ctx context.Context, f *quorumRecovery) error {
	inst, done := n.instance()
	defer done()
	if inst == nil {
		return errors.New("raft is not running on " + n.opts.Name + ": check its sidecar's log")
	}
	var names []string
	for _, r := range f.Removed {
		names = append(names, r.Node)
	}
	if err := n.checkRecoveryAllowed(ctx, inst, names); err != nil {
		return err
	}
	if err := f.save(inst.store.backend); err != nil {
		return err
	}
	inst.fail(errors.New("re-forming the cluster after a permanent loss of quorum"))
	return nil
}

// checkRecoveryAllowed refuses wherever the old group could go on, or another survivor should do it.
func (n *Node) checkRecoveryAllowed(ctx context.Context, inst *raftInstance, lost []string) error {
	if _, why := inst.machine.invalidSince(); why != nil {
		return why
	}
	own, all := n.status(inst), n.surveyMembers(ctx, inst, false)
	var silent []string
	for _, s := range inst.servers() {
		name, is := nameOf(s.ID), all[s.ID]
		switch {
		case s.ID == n.id:
		case slices.Contains(lost, name):
			if is.responded || slices.ContainsFunc(n.opts.Members(), func(m Member) bool { return m.Alive && m.Name == name }) {
				return fmt.Errorf("%s is alive, or was a few seconds ago: retry when it has been unreachable for longer", name)
			}
		case !is.responded && s.Suffrage == raft.Voter:
			silent = append(silent, name)
		case is.status != nil:
			if err := is.status.checkAllowsRecovery(own); err != nil {
				return err
			}
		case is.responded:
			return fmt.Errorf("raft is not running on %s: try again once it is", name)
		}
	}
	switch {
	case !inst.isConfiguredMember():
		return errors.New(n.opts.Name + " was never a cluster member: run the command on a node that was")
	case n.quorumResponded(inst, all):
		return errors.New("the cluster still has quorum: run `resilver node remove NODE` without --majority-lost")
	case len(silent) > 0:
		return fmt.Errorf("cannot reach %s either: start its sidecar, or add it to the command if it is permanently lost", strings.Join(silent, ", "))
	}
	return nil
}

// checkAllowsRecovery says why another survivor keeps this one from forming a new group.
func (s *nodeStatus) checkAllowsRecovery(own *nodeStatus) error {
	switch {
	case s.Leader != "":
		return fmt.Errorf("%s has a Raft leader: the remaining nodes join its cluster automatically", s.Name)
	case s.Recovering:
		return fmt.Errorf("%s is already re-forming the cluster: the remaining nodes join it automatically", s.Name)
	case s.ProtocolVersion < protocolLastLegacy:
		return fmt.Errorf("the sidecar on %s runs an older release: upgrade it first", s.Name)
	case s.LastTerm > own.LastTerm || s.LastTerm == own.LastTerm && s.LastIndex > own.LastIndex:
		return fmt.Errorf("%[1]s has more recent cluster state: run the command on %[1]s", s.Name)
	}
	return nil
}

// liftRecoveryBlockIfDue lets leases be granted again, once none of the old group can be in force.
func (n *Node) liftRecoveryBlockIfDue(ctx context.Context, inst *raftInstance) {
	if index, age := inst.machine.recoveryBlock(); index != 0 && age > expiryDelay(n.opts.TTL) {
		n.propose(ctx, inst, command{Op: opExpire, Renewed: index})
	}
}

// recoveryBlock is the index at which the group was formed anew, while that keeps leases
// from being granted, and how long ago this node has applied it.
func (m *stateMachine) recoveryBlock() (uint64, time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.RecoverySerial, time.Since(m.recoveredAt)
}
