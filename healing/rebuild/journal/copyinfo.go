package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/healing/rows/archive"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// CopyInfo says what the data are that are to go live, and in the place of which. It is written while
// they are made, and holds all that is asked before the old server is stopped: whoever puts them
// in place goes by nothing else.
type CopyInfo struct {
	// Record is the rebuild as history will keep it: by whom, from whom, how, compared with what.
	// Its outcome is set once it is known; from then on only the release is left to do.
	Record model.Record `json:"record"`
	Request
	OldServer

	Staged   datadir.Ref `json:"staged"`   // the copy, known from the end of stage
	Executed string      `json:"executed"` // its transactions, known from the end of rehearse
	// DonorPosition is what it may have beside them; nil: that is not known.
	DonorPosition *DonorPosition `json:"donated,omitempty"`
	// ExternalTablespaces are its tablespaces at paths of their own; before rehearse, the donor's.
	ExternalTablespaces []string `json:"scattered,omitempty"`
	NewUUID             string   `json:"new_server_uuid,omitempty"` // of the rebuilt server; empty: the same
	// PreservedFiles is what it was given of the live datadir, and PreservedChecksum the checksum of these files.
	PreservedFiles    []string `json:"brought,omitempty"`
	PreservedChecksum string   `json:"brought_sum,omitempty"`
	// Persisted is what its mysqld-auto.cnf said before it was made to start closed; nil where the
	// option files say so already.
	Persisted mysql.Persisted    `json:"persisted"`
	Source    mysql.SourceConfig `json:"source"` // to attach it with; the password lies elsewhere
	// TestStartedAt is when it was finished; absent: it is not, or never goes live.
	TestStartedAt state.Stamp `json:"rehearsed,omitzero"`
	OfflineCount  int         `json:"closings,omitempty"` // how often the live server was closed for it
	SwapAttempts  int         `json:"tries,omitempty"`    // how often it was taken up after a wait
	CancelledBy   string      `json:"given_up,omitempty"` // by which operator

	// RollbackID is the id of the quarantined datadir that a rollback goes back to:
	// Staged is that one then, and RollbackState what its server was.
	RollbackID    string               `json:"old,omitempty"`
	RollbackState *datadir.ServerState `json:"then,omitempty"`
	// Flashback is set where nothing is copied: the live server takes its own transactions back.
	Flashback *Flashback `json:"rewind,omitempty"`
}

// Request is what was asked for.
type Request struct {
	Manual     bool        `json:"manual,omitempty"` // an operator has
	Override   []string    `json:"override"`
	BackupDir  datadir.Ref `json:"into"`    // of a backup: the directory for it
	StagingDir string      `json:"staging"` // rebuild.staging_dir as it was
	// WipeFirst says that the live data are removed before the copy is made: Staged is their
	// placeholder until then.
	WipeFirst bool `json:"wipe_first,omitempty"`
	// Provision says that the live server is empty and no replica.
	Provision bool `json:"provision,omitempty"`
	// Rejoin says that the live server is to follow the primary and did not, and ArchiveErrant that an
	// operator has what only it has archived.
	Rejoin        bool `json:"rejoin,omitempty"`
	ArchiveErrant bool `json:"archives,omitempty"`
}

// OldServer is the live server, as it was found.
type OldServer struct {
	Primary     string      `json:"primary"` // of the cluster
	Live        datadir.Ref `json:"live"`    // the datadir in service, by inode
	DatadirInfo datadir.Dir `json:"was"`     // its owner and mode
	// Wiped says that there are no data, and Live is their placeholder.
	Wiped bool `json:"bare,omitempty"`
	// ExternalDirs are the directories whose entries are moved one by one.
	ExternalDirs []swap.ManagedDir   `json:"outside,omitempty"`
	Paths        map[string]string   `json:"paths,omitempty"` // its variables that name places on disk
	CommandLine  service.CommandLine `json:"program"`         // how it is run
	PIDFile      string              `json:"pid_file"`
	Flavor       string              `json:"flavor,omitempty"`
	UUID         string              `json:"server_uuid"`
	// OldSource is how it replicates, unless it is NoSource. SamePassword says that it has shown the
	// password which is kept for Source.
	OldSource    mysql.SourceConfig `json:"follows,omitzero"`
	NoSource     bool               `json:"alone,omitempty"`
	SamePassword bool               `json:"same_password,omitempty"`
	// Of the transactions that only it has, Archived are kept, and Dataless hold no data.
	Archived       archive.Manifest `json:"archived,omitzero"`
	ArchivedBinlog string           `json:"archived_at,omitempty"` // the newest binary log then
	Dataless       DatalessGTIDs    `json:"spared,omitzero"`
}

// DonorPosition is what a donor had executed after the copy. A copy of MariaDB from a replica is at the
// replica's place in its source's history, and says nothing of what the replica has written
// itself, which is in it all the same. Of all others it is empty.
type DonorPosition struct {
	Executed string `json:"executed"`
	ServerID uint32 `json:"server_id"`
}

// DatalessGTIDs are transactions that change neither rows nor definitions: the copy does without them.
// They are these for as long as the binary logs are not reset.
type DatalessGTIDs struct {
	GTIDs string `json:"gtids"`
	Log   string `json:"log"` // the newest binary log when they were looked into
}

// Finished says that there is a copy which may be put in place.
func (l *CopyInfo) Finished() bool { return !l.TestStartedAt.IsZero() }

// MissingFields names what the label of a copy does not say, empty where it says all.
func (l *CopyInfo) MissingFields() string {
	switch {
	case !l.Finished():
		return "when it was test-started"
	case l.Staged.Ino == 0, l.Live.Ino == 0, len(l.Paths) == 0:
		return "the paths of the clone and the live datadir"
	case l.Executed == "":
		return "its GTID set"
	case l.DonorPosition == nil:
		return "the transactions that originated on its donor"
	case l.Primary == "", l.UUID == "", l.Flavor == "":
		return "which server and primary it was made for"
	}
	return ""
}

// PendingPath is where the label of a copy that waits lies. It is not beside the copy, where mysqld's
// user could write: it says what root runs, and when a server may be ended.
func PendingPath(stateDir string) string { return filepath.Join(stateDir, "copy.json") }

// LoadPending returns the journal in which a job has left its copy; nil where none waits.
func LoadPending(stateDir string) (*Journal, error) { return load(PendingPath(stateDir)) }

// Suspend ends a job whose copy stays: its journal is the label from now on. That is one rename, so
// that there never are both, and a full disk keeps nobody from it.
func Suspend(stateDir string) error { return rename(Path(stateDir), PendingPath(stateDir)) }

// Resume begins a job with the copy that waits. The journal says what it did at Rest: whoever finds
// it unchanged lays it to rest again.
func Resume(stateDir string) (*Journal, error) {
	if j, err := Load(stateDir); err != nil || j != nil {
		return nil, errors.Join(err, errors.New("an earlier operation has not finished: see its journal in state_dir"))
	}
	j, err := LoadPending(stateDir)
	if err != nil {
		return nil, err
	}
	return j, rename(PendingPath(stateDir), Path(stateDir))
}

func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("rename the clone's metadata file: %w", err)
	}
	return statedir.Sync(filepath.Dir(to))
}
