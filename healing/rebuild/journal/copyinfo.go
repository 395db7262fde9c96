package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rows/archive"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// CopyInfo describes a clone and the server that it will replace. It is filled in during cloning. It
// holds everything that is checked before the old server is stopped, and is the swap job's only input.
type CopyInfo struct {
	// Record is the rebuild's history entry: requester, donor, method and verification. Once its
	// outcome is set, only cleanup and the release of the lease remain.
	Record model.Record `json:"record"`
	Request
	OldServer
	// EarlierFailovers has the StartEpoch of each failover that had ended when the rebuild started. It is nil from
	// release 0.6.
	EarlierFailovers []uint64 `json:"earlier_failovers,omitzero"`

	// Staged is the clone's directory. It is set at the end of the stage step.
	Staged datadir.Ref `json:"staged"`
	// Executed is the clone's GTID set. It is set at the end of the test-start.
	Executed string `json:"executed"`
	// DonorPosition covers transactions that the clone may contain beyond Executed. It is nil if unknown.
	DonorPosition *DonorPosition `json:"donated,omitempty"`
	// ExternalTablespaces are the clone's tablespaces with explicit paths. Until the test-start, they
	// are the donor's.
	ExternalTablespaces []string `json:"scattered,omitempty"`
	// NewUUID is the server_uuid of the rebuilt server, or "" if it keeps the old one.
	NewUUID string `json:"new_server_uuid,omitempty"`
	// PreservedFiles are the files that the clone received from the live datadir.
	PreservedFiles []string `json:"brought,omitempty"`
	// PreservedChecksum is the checksum of PreservedFiles.
	PreservedChecksum string `json:"brought_sum,omitempty"`
	// KeyFiles are the files from which the test-start got this node's encryption keys, beginning with the key file.
	KeyFiles []string `json:"key_files,omitempty"`
	// KeyFilesChecksum is the checksum of KeyFiles.
	KeyFilesChecksum string `json:"key_files_checksum,omitempty"`
	// Persisted is what the clone's mysqld-auto.cnf contained before resilver configured it to start
	// read-only and offline. It is nil if the option files already do that.
	Persisted mysql.Persisted `json:"persisted"`
	// Source is the replication source for the attach step. The password is stored separately.
	Source mysql.SourceConfig `json:"source"`
	// FinishedAt is when the clone was finished. It is zero if the clone is unfinished or is not
	// meant to be swapped in.
	FinishedAt state.Stamp `json:"rehearsed,omitzero"`
	// OfflineCount is how often the live server has been taken offline for this clone.
	OfflineCount int `json:"closings,omitempty"`
	// SwapAttempts is how often a job has resumed the clone after it was pending.
	SwapAttempts int `json:"tries,omitempty"`
	// CancelledBy is the operator who cancelled the running job.
	CancelledBy string `json:"given_up,omitempty"`

	// RollbackID is the id of the quarantined datadir that a rollback restores. Staged is then that datadir.
	RollbackID string `json:"old,omitempty"`
	// RollbackState is the last state of the server on that datadir.
	RollbackState *datadir.ServerState `json:"then,omitempty"`
	// Flashback is set if nothing is cloned, and the live server rolls back its errant transactions instead.
	Flashback *Flashback `json:"rewind,omitempty"`
	// Restore is set if the clone comes from a backup. Unless that is a restore test, it makes this node the primary.
	Restore *Restore `json:"restore,omitempty"`
}

// Restore is the progress of taking the cluster back to a backup.
type Restore struct {
	Ref    string              `json:"ref"` // the ID or path that the operator gave
	Backup model.BackupSummary `json:"backup"`
	Events []state.Event       `json:"events,omitempty"` // the scheduled events to enable
	Marker string              `json:"marker,omitempty"` // see [state.Restore]
	Keeper string              `json:"keeper,omitempty"` // the node whose old datadir is kept
	// Proposed means that this node may have been recorded as the primary.
	Proposed bool `json:"proposed,omitempty"`
	// Reached is the time up to which archived transactions are applied. Replayed is set once they have been.
	Reached  state.Stamp `json:"reached,omitzero"`
	Replayed *Replayed   `json:"replayed,omitempty"`
}

// Replayed describes a backup's data after archived transactions have been applied to it.
type Replayed struct {
	Executed     string `json:"executed"`
	Transactions int    `json:"transactions"`
	PreparedXA   int    `json:"prepared_xa,omitempty"`
}

// Executed returns the GTID set of the staged data, without the marker.
func (r *Restore) Executed() string {
	if r.Replayed != nil {
		return r.Replayed.Executed
	}
	return r.Backup.Executed
}

// Request holds the parameters with which the rebuild was started.
type Request struct {
	Manual     bool        `json:"manual,omitempty"` // requested by an operator
	Override   []string    `json:"override"`         // the overridden safety checks
	BackupDir  datadir.Ref `json:"into"`             // the target directory of a backup
	StagingDir string      `json:"staging"`          // rebuild.staging_dir at the start
	// WipeFirst removes the live data before cloning. Until the wipe, Staged is the placeholder that
	// will replace the data.
	WipeFirst bool `json:"wipe_first,omitempty"`
	// Provision is true if the live server is empty and not a replica.
	Provision bool `json:"provision,omitempty"`
	// Rejoin is true if the live server does not replicate from the primary and is to become its replica.
	Rejoin bool `json:"rejoin,omitempty"`
	// ArchiveErrant is true if an operator asked to archive the errant transactions.
	ArchiveErrant bool `json:"archives,omitempty"`
}

// OldServer describes the live server as the rebuild found it.
type OldServer struct {
	Primary     string      `json:"primary"` // the cluster's primary
	Live        datadir.Ref `json:"live"`    // the live datadir, identified by inode
	DatadirInfo datadir.Dir `json:"was"`     // its owner and mode
	// PrimarySince is when the recorded primary at preflight got that role. It is zero if unknown.
	PrimarySince state.Stamp `json:"primary_since,omitzero"`
	// NewPrimaryAddress is the SQL address of Primary, if that node was promoted during the rebuild.
	NewPrimaryAddress string `json:"new_primary_address,omitempty"`
	// Wiped is true if the data has been removed and Live is only a placeholder.
	Wiped bool `json:"bare,omitempty"`
	// ManagedDirs are the directories that are swapped entry by entry.
	ManagedDirs []swap.ManagedDir   `json:"outside,omitempty"`
	Paths       map[string]string   `json:"paths,omitempty"` // the server variables that hold paths
	CommandLine service.CommandLine `json:"program"`
	PIDFile     string              `json:"pid_file"`
	Flavor      string              `json:"flavor,omitempty"`
	UUID        string              `json:"server_uuid"`

	// OldSource is the server's replication source, unless NoSource is true.
	OldSource mysql.SourceConfig `json:"follows,omitzero"`
	NoSource  bool               `json:"alone,omitempty"`
	// SamePassword is true if the server reported the password that is stored for [CopyInfo.Source].
	SamePassword bool `json:"same_password,omitempty"`

	// Archived lists the errant transactions that have been archived.
	Archived archive.Manifest `json:"archived,omitzero"`
	// ArchivedBinlog is the newest binary log at the time of archiving.
	ArchivedBinlog string `json:"archived_at,omitempty"`
	// Dataless are the errant transactions that contain no data.
	Dataless DatalessGTIDs `json:"spared,omitzero"`
	// OwnGTIDs are the transactions that had originated on this server by preflight. It is set only if an operator
	// chose to discard the server's errant transactions.
	OwnGTIDs *string `json:"own_gtids,omitempty"`
}

// DonorPosition is the donor's GTID set after cloning. A clone of a MariaDB replica reports only the
// replica's position in its source's history, although it also contains the transactions written on
// that replica. For all other clones Executed is empty.
type DonorPosition struct {
	Executed string `json:"executed"`
	ServerID uint32 `json:"server_id"`
}

// DatalessGTIDs are transactions that change neither rows nor schema, so the clone does not need them.
// The GTIDs identify them only until the binary logs are reset.
type DatalessGTIDs struct {
	GTIDs string `json:"gtids"`
	Log   string `json:"log"` // the newest binary log when they were inspected
}

// Finished reports whether the clone is complete and may be swapped in.
func (c *CopyInfo) Finished() bool { return !c.FinishedAt.IsZero() }

// MissingFields describes the first piece of information about the clone that the swap requires and c lacks. It returns
// "" if c is complete.
func (c *CopyInfo) MissingFields() string {
	switch {
	case !c.Finished():
		return "when it was test-started"
	case c.Staged.Ino == 0, c.Live.Ino == 0, len(c.Paths) == 0:
		return "the paths of the clone and the live datadir"
	case c.Executed == "":
		return "its GTID set"
	case c.DonorPosition == nil:
		return "the transactions that originated on its donor"
	case c.Primary == "", c.UUID == "", c.Flavor == "":
		return "which server and primary it was made for"
	}
	return ""
}

// PendingPath returns the path at which the journal is kept while a finished clone waits to be swapped in. The journal
// determines which commands the sidecar runs as root, and when mysqld may be stopped. It is therefore not stored beside
// the clone, where mysqld's user could edit it.
func PendingPath(stateDir string) string { return filepath.Join(stateDir, "copy.json") }

// LoadPending returns the saved journal of the finished clone that is waiting to be swapped in, or nil if there is no
// such clone.
func LoadPending(stateDir string) (*Journal, error) { return load(PendingPath(stateDir)) }

// Suspend sets the journal aside while a finished clone waits to be swapped in, by renaming it to [PendingPath]. The
// rebuild then no longer counts as running, and its clone is kept. A single rename ensures that the two files never
// coexist, and works on a full disk.
func Suspend(stateDir string) error { return rename(Path(stateDir), PendingPath(stateDir)) }

// Resume undoes [Suspend]. It makes the saved journal of a clone that is waiting to be swapped in the active journal
// again, and returns it. It fails if another journal is active. The file is only renamed, so after a crash before the
// next save, recovery suspends it again.
func Resume(stateDir string) (*Journal, error) {
	if unfinished, err := Load(stateDir); err != nil || unfinished != nil {
		return nil, errors.Join(err, errors.New("an earlier operation has not finished: see its journal in state_dir"))
	}

	j, err := LoadPending(stateDir)
	if err != nil {
		return nil, err
	}
	return j, rename(PendingPath(stateDir), Path(stateDir))
}

// rename renames a file and syncs its directory.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("rename the clone's metadata file: %w", err)
	}
	return statedir.Sync(filepath.Dir(to))
}

// StartedAfter reports whether a failover had ended when the rebuild started.
func (c *CopyInfo) StartedAfter(failover state.RoleChange) bool {
	if c.EarlierFailovers != nil {
		return slices.Contains(c.EarlierFailovers, failover.StartEpoch)
	}
	return failover.Failover.WritableAt.Before(c.Record.Started.Time)
}
