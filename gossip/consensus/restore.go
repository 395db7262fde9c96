package consensus

import (
	"context"
	"slices"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// A restore takes the whole cluster back to a backup. The replica that receives the backup holds the rebuild lease
// throughout. It records state.StageRestoring, waits until the primary has fenced itself, swaps the backup in, and then
// records itself as the primary. If its lease ends before that, for any reason, the same command aborts the restore.
// So can an operator. That is always safe: a restored server stays read-only unless it is recorded as the primary.

// BeginRestore records that this node, which holds the rebuild lease with this token, is about to restore a backup. The
// primary then fences itself. It can be repeated.
func (n *Node) BeginRestore(ctx context.Context, token uint64, restore state.Restore) error {
	return n.submitAndWait(ctx, "record the restore", command{Op: opBeginRestore, Token: token, Restore: &restore})
}

// CompleteRestore records this node's restored server as the primary. It can be repeated. A [*model.Refusal] means that
// the restore has been aborted.
func (n *Node) CompleteRestore(ctx context.Context, token uint64, restore state.Restore, server model.RestoredServer) error {
	cmd := command{Op: opCompleteRestore, Token: token, Restore: &restore, Restored: &server}
	return n.submitAndWait(ctx, "record the restored primary", cmd)
}

// CancelRestore aborts the restore with this id on behalf of an operator, unless it has recorded its primary.
func (n *Node) CancelRestore(ctx context.Context, id, operator string) error {
	return n.submitAndWait(ctx, "cancel the restore", command{Op: opCancelRestore, ID: id, Operator: operator})
}

// holdsRestoreLease reports whether the command's sender holds the rebuild lease for the restore that it names.
func (s *clusterState) holdsRestoreLease(cmd command) bool {
	return s.senderHoldsLease(cmd) && s.Lease != nil && s.Lease.Kind() == state.KindRestore && s.Lease.ID == cmd.Restore.ID
}

// restoring returns the restore that is at state.StageRestoring, or nil.
func (s *clusterState) restoring() *state.RestoreStep {
	if s.Primary == nil {
		return nil
	}
	return s.Primary.Restoring()
}

func (s *clusterState) beginRestore(serial uint64, cmd command) commandResult {
	current := s.Primary
	switch {
	case cmd.Restore == nil:
		return invalid("no restore specified")
	case !s.holdsRestoreLease(cmd):
		return refused("lease", "the rebuild lease of the restore has ended")
	case s.restoring() != nil:
		return commandResult{Code: codeOK} // it is the lease holder's
	case current == nil || current.Node == cmd.Node:
		return refused("not-primary", "a restore needs another node to be the recorded primary")
	case current.RestoreAborted(cmd.Restore.ID):
		return refused("lease", "the restore was aborted: "+current.RoleChange.AbortReason)
	case current.ChangeInProgress():
		return commandResult{Code: codeStale}
	}

	next := current.PrimaryRecord
	next.RoleChange = &state.RoleChange{
		StartEpoch:      current.Epoch,
		Stage:           state.StageRestoring,
		From:            current.Node,
		FromServer:      current.ServerUUID,
		To:              cmd.Node,
		By:              truncateText(cmd.Restore.By),
		FromWasPromoted: current.PromotedByResilver(),
		Restore:         &state.RestoreStep{ID: cmd.Restore.ID, Backup: truncateText(cmd.Restore.Backup)},
	}
	if previous := current.RoleChange; previous != nil {
		next.RoleChange.SemiSync = previous.SemiSync
		next.RoleChange.SemiSyncReplicas = previous.SemiSyncReplicas
	}
	return s.replacePrimary(serial, next)
}

// completeRestore makes the sender the primary, and records that all other data is to be replaced. Rate limits and the
// circuit breaker start afresh, because they describe faults of that data.
func (s *clusterState) completeRestore(serial uint64, cmd command) commandResult {
	switch {
	case cmd.Restore == nil || cmd.Restored == nil || cmd.Restore.Marker == "" || cmd.Restored.ServerUUID == "":
		return invalid("incomplete restore")
	case s.Restore != nil && s.Restore.ID == cmd.Restore.ID:
		return commandResult{Code: codeOK}
	case !s.holdsRestoreLease(cmd) || s.restoring() == nil || !s.restoring().Fenced:
		return refused("lease", "the restore was aborted by an operator, or because its rebuild lease had ended")
	}

	restore := *cmd.Restore
	restore.Node = cmd.Node
	restore.By = s.Primary.RoleChange.By
	restore.At = s.now()
	restore.Token = cmd.Token
	restore.KeptBackups = s.backupsToKeep()
	restore.OldGTIDs = s.Primary.RoleChange.Position
	for _, node := range restore.Pending { // an earlier restore's promise still holds
		if s.Restore.Keeps(node) && !slices.Contains(restore.Keepers, node) {
			restore.Keepers = append(restore.Keepers, node)
		}
	}

	s.Restore = &restore
	s.Accepted = nil
	s.Attempts = newClusterState().Attempts
	s.closeBreaker()
	return s.replacePrimary(serial, s.restoredPrimary(cmd.Node, cmd.Restored))
}

// maxKeptBackups limits the length of state.Restore.KeptBackups. Those that drop out have usually been marked in the store.
const maxKeptBackups = 16

// backupsToKeep returns the newest backup, which may have data that a restore discards, after those of earlier restores.
func (s *clusterState) backupsToKeep() (ids []string) {
	if s.Restore != nil {
		ids = slices.Clone(s.Restore.KeptBackups)
	}
	if newest := s.Backups.Newest; newest != nil && !slices.Contains(ids, newest.ID) {
		ids = append(ids, newest.ID)
	}
	return ids[max(0, len(ids)-maxKeptBackups):]
}

// restoredPrimary returns the primary record that promotes a restored server. It has no replica yet, so none can
// acknowledge its commits.
func (s *clusterState) restoredPrimary(node string, server *model.RestoredServer) state.PrimaryRecord {
	change := *s.Primary.RoleChange
	change.Stage = state.StagePromoting
	change.Position = server.Executed
	change.Events = server.Events

	next := state.PrimaryRecord{Node: node, ServerUUID: server.ServerUUID, RoleChange: &change}
	if next.SemiSync = s.Primary.SemiSync.AfterExternalPromotion(s.now()); next.SemiSync != nil {
		next.SemiSync.Acknowledgers = nil
		next.SemiSync.ForeignClient = false
	}
	if s.Primary.Lease != nil {
		next.Lease = new(*s.Primary.Lease)
		next.Lease.Events = server.Events
		if next.SemiSync != nil {
			next.Lease.SemiSync = state.ManagedSourceSettings(next.SemiSync.WaitFor)
		}
	}
	return next
}

func (s *clusterState) cancelRestore(_ uint64, cmd command) commandResult {
	if step := s.restoring(); step == nil || step.ID != cmd.ID {
		return refused("step", "restore "+truncateText(cmd.ID)+" has just finished or been aborted: see `resilver status`")
	}
	s.abortRestore("cancelled by " + cmd.Operator)
	return commandResult{Code: codeOK}
}

// abortRestore returns the role to the primary that a restore was to replace, if there is such a restore.
func (s *clusterState) abortRestore(reason string) {
	step := s.restoring()
	if step == nil {
		return
	}

	next := s.Primary.PrimaryRecord
	next.RoleChange = new(*next.RoleChange)
	next.RoleChange.AbortReason = truncateText(state.OneLine(reason))
	next.RoleChange.Stage = state.StageDone // a primary that was read-only or down before stays so
	if step.Demoted {
		next.RoleChange.Stage = state.StagePromoting
	}
	s.replacePrimary(s.Serial, next)
}

// replacePrimary stores a primary record that the leader itself has derived from the current one.
func (s *clusterState) replacePrimary(serial uint64, next state.PrimaryRecord) commandResult {
	return s.setPrimary(serial, command{Op: opUpdatePrimary, Epoch: s.Primary.Epoch, Primary: &primaryRecord{PrimaryRecord: next}})
}

// noteRebuiltAfterRestore takes a node off the list of those with data from before the last restore, if rec is a
// successful clone. It reports whether the node was on that list.
func (s *clusterState) noteRebuiltAfterRestore(rec model.Record) bool {
	cloned := rec.Outcome == model.Healed && rec.Kind().Reseeds() && !rec.ClonesNothing()
	if !cloned || !s.Restore.Replaces(rec.Node) || rec.Token < s.Restore.Token {
		return false
	}
	s.Restore = new(*s.Restore)
	s.Restore.Pending = slices.DeleteFunc(slices.Clone(s.Restore.Pending), func(node string) bool { return node == rec.Node })
	return true
}
