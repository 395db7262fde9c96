// Package method implements the ways to clone a donor: MySQL's CLONE, mariabackup and xtrabackup. Each method
// reports whether it is usable, stages a copy in a directory next to the live data, and prepares it. Start with
// method.go.
//
// It touches neither the live server nor its datadir, and holds no lease. The copy is validated later, by a test
// start. It may import only healing/{clone,node}, watchdog and config packages.
package method

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"resilver/healing/clone/tool"
	"resilver/healing/node/keystore"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/model"
)

// ErrCopyFailed means that a method could not write the data that the donor had sent, and cannot tell why.
var ErrCopyFailed = errors.New("the copy failed")

// Method is one way to clone a donor.
type Method interface {
	// Name returns the method's name in the configuration, the journal and the history.
	Name() string
	// Eligible reports whether the method can be used on this node. If not, it also returns the reason.
	Eligible(ctx context.Context, facts Facts) (bool, string)
	// Stage copies the donor's data into job.CloneDir. It calls report with its progress; the total may grow. If it
	// fails or ctx is cancelled, it leaves no process running, but the caller must remove the partial copy.
	Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error)
	// Prepare turns the staged copy into a datadir on which a server can start. If ctx is cancelled, it aborts and
	// leaves no process running.
	Prepare(ctx context.Context, job Job) error
}

// Facts holds what decides whether a method is eligible.
type Facts struct {
	Flavor        string // this node's: mysql | mariadb
	VersionNumber int    // 9.7.4 is 90704
	// HasExternalTablespaces is set if some tablespaces have their own paths, as with DATA DIRECTORY.
	HasExternalTablespaces bool
	// Encrypted is set if the primary or the donor encrypts data at rest.
	Encrypted bool
}

// Job describes one clone.
type Job struct {
	ID          string // the rebuild's id
	StagingArea string // next to the live datadir, on the same file system
	CloneDir    string // the clone's directory, directly in StagingArea; it must not exist yet
	CommandLine sandbox.CommandLine
	// BindMounts redirect the external tablespaces, for a method that writes them to their original paths.
	BindMounts []sandbox.BindMount
	Paths      map[string]string // the live server's path variables; see mysql.Server.Paths
	Keys       keystore.Keys     // this node's encryption keys; zero unless the clone is encrypted
	// SpareMemory, if set, returns the memory that Prepare may use; see [sandbox.RecoveryMemory].
	SpareMemory func() int64
	// Tunnel opens a connection to the donor's mysqld, which works while the lease token is valid.
	Tunnel func(ctx context.Context) (net.Conn, error)
	// Backup has the donor start a backup, and returns its stream, which flows while the lease token is valid.
	Backup func(ctx context.Context, req BackupRequest) (net.Conn, error)
	// Partitioned reports whether a network partition explains why no data arrives. That time does not count
	// towards the stall timeout. It may be nil.
	Partitioned func() bool
}

// BackupRequest holds the parameters of a backup that the recipient may choose.
type BackupRequest struct {
	Tool     tool.Name
	Parallel int // the number of threads; 0 leaves it to the donor
}

// Copy describes a staged clone.
type Copy struct {
	ReportedGTIDs string // the clone's GTID set, or "" if the method reports none
	// Replicated is set if ReportedGTIDs is the position that the donor had replicated from its source. It then excludes
	// any transactions that the donor wrote itself.
	Replicated bool
	Bytes      int64 // the number of bytes copied
	// SelfContained is set if the clone has a record of the tables that the donor had at the clone's GTID, against
	// which it is checked. On MySQL that is the data dictionary, and on MariaDB the donor's inventory.
	SelfContained bool
	// Changed lists the InnoDB tables of a MariaDB clone that DDL touched while they were copied.
	Changed []model.TableName
}

// checkCloneDir checks that j.CloneDir, the directory for the clone, is directly in j.StagingArea and does not exist
// yet.
func (j *Job) checkCloneDir() error {
	if !filepath.IsAbs(j.StagingArea) || filepath.Dir(j.CloneDir) != filepath.Clean(j.StagingArea) {
		return fmt.Errorf("staging directory %q is not in the staging area %q", j.CloneDir, j.StagingArea)
	}
	if _, err := os.Lstat(j.CloneDir); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the staging directory %s must not exist", j.CloneDir)
	}
	return nil
}
