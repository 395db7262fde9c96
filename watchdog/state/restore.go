package state

import (
	"slices"
	"time"
)

// Restore is the Raft record of the last time that the whole cluster went back to a backup.
type Restore struct {
	ID     string `json:"id" api:"public"`     // of the operation in the history
	Backup string `json:"backup" api:"public"` // the backup's ID
	Node   string `json:"node" api:"public"`   // received the backup, and became the primary
	By     string `json:"by" api:"public"`
	At     Stamp  `json:"at"`
	// Token is that of the restore's rebuild lease. Only a rebuild with a higher one can have the restored data.
	Token uint64 `json:"token" api:"-"`
	// Marker holds GTIDs that were added to the restored data as purged. The data from before lacks them, so mysqld
	// refuses it as a replica even while its sidecar is down.
	Marker string `json:"marker" api:"-"`
	// OldGTIDs is the old primary's GTID set once it was fenced. It is empty if its mysqld was down.
	OldGTIDs string `json:"old_gtids,omitempty" api:"-"`
	// Pending lists the nodes that have not been rebuilt since.
	Pending []string `json:"pending" api:"always,public"`
	// Keepers lists the nodes whose data from before the restore stays on disk until an operator deletes it.
	Keepers []string `json:"keepers" api:"always,public"`
	// KeptBackups are the IDs of the last backups before this restore and earlier ones, which never expire.
	KeptBackups []string `json:"kept_backups,omitempty" api:"public"`
}

// Replaces reports whether the node still has data from before the restore. Such data is discarded, whatever it contains.
// GTIDs cannot tell that: without gtid_strict_mode, MariaDB may let such a node replicate once its old primary writes
// again. r may be nil.
func (r *Restore) Replaces(node string) bool { return r != nil && slices.Contains(r.Pending, node) }

// Keeps reports whether the node's data from before the restore must stay on disk once it is replaced. r may be nil.
func (r *Restore) Keeps(node string) bool {
	return r.Replaces(node) && slices.Contains(r.Keepers, node)
}

// RestoreStep is the part of a [RoleChange] that makes it a restore.
type RestoreStep struct {
	ID     string `json:"id"`
	Backup string `json:"backup"`
	// Demoted is set before the old primary is made read-only for the restore. An abort then makes it writable again.
	Demoted bool `json:"demoted,omitempty"`
	// Fenced is set once the old primary accepts no writes, and would restart read-only.
	Fenced bool `json:"fenced,omitempty"`
}

// Restoring returns the restore that is at [StageRestoring], or nil. p may be nil.
func (p *PrimaryRecord) Restoring() *RestoreStep {
	if p.Stage() != StageRestoring {
		return nil
	}
	return p.RoleChange.Restore
}

// RestoreAborted reports whether the last role change is the restore with this id, and was aborted. p may be nil.
func (p *PrimaryRecord) RestoreAborted(id string) bool {
	return p.Stage() != "" && p.RoleChange.Restore != nil && p.RoleChange.Restore.ID == id && p.RoleChange.AbortReason != ""
}

// maxSemiSyncWait is the longest semi-sync timeout that a restored primary waits out in place of a replica.
const maxSemiSyncWait = time.Minute

// AwaitsReplica reports whether the recorded primary has been restored, and stays read-only until a replica has been
// rebuilt from it. That is so if its commits would wait for a replica, because waiting commits also block a clone. p may
// be nil.
func (p *PrimaryRecord) AwaitsReplica() bool {
	return p.Stage() == StagePromoting && p.RoleChange.Restore != nil && p.RoleChange.AbortReason == "" && p.CommitsNeedReplica()
}

// CommitsNeedReplica reports whether the recorded semi-sync settings let no commit finish without a replica.
func (p *PrimaryRecord) CommitsNeedReplica() bool {
	switch {
	case p.SemiSync != nil:
		return p.SemiSync.Mode.MinWaitFor() > 0
	case p.ChangeInProgress():
		return semiSyncWaitsLongerThan(p.RoleChange.SemiSync, maxSemiSyncWait)
	}
	return p.Lease != nil && semiSyncWaitsLongerThan(p.Lease.SemiSync, maxSemiSyncWait)
}

// BlocksRebuilds reports whether a role change is in progress that rebuilds must wait for. p may be nil.
func (p *PrimaryRecord) BlocksRebuilds() bool { return p.ChangeInProgress() && !p.AwaitsReplica() }

// AcceptsReplicas reports whether a rebuilt node may replicate from the observed server, which is the primary. The
// server must normally be writable, as proof that it has that role. p may be nil.
func (p *PrimaryRecord) AcceptsReplicas(primary *Observation) bool {
	return primary.Writable() || p.AwaitsReplica() && primary.Reachable && primary.ServerUUID == p.ServerUUID
}

// RestoredPrimaryWaits reports whether the recorded primary is up, and is read-only only because it
// [PrimaryRecord.AwaitsReplica].
func (v View) RestoredPrimaryWaits(maxAge time.Duration) bool {
	if !v.Primary.AwaitsReplica() {
		return false
	}
	n := v.Nodes[v.Primary.Node]
	return n.Fresh(maxAge) && n.Reachable && n.ServerUUID == v.Primary.ServerUUID
}

// restoreConditions returns [PredatesRestore] if a restore has replaced this node's data.
func (in *Inputs) restoreConditions() []Condition {
	restore, primary := in.Cluster.Restore, in.Cluster.Primary
	if primary == nil || !in.Current.Reachable || !restore.Replaces(in.View.Self) {
		return nil
	}
	return []Condition{{ID: PredatesRestore, Node: primary.Node, Object: restore.Backup}}
}
