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
	"resilver/healing/node/sandbox"
)

// Method is one way to take a copy.
type Method interface {
	Name() string
	// Eligible says whether the method could be used here, and else why not.
	Eligible(ctx context.Context, f Facts) (bool, string)
	// Stage makes job.Staging a complete copy of the donor. It tells report
	// how far it is: the total may grow. When ctx ends it gives up, and no
	// process of it is left; neither is one after an error. What was copied
	// until then stays, and is the caller's to remove.
	Stage(ctx context.Context, job Job, report func(done, total int64)) (Copy, error)
	// Prepare makes what Stage copied a datadir that a server can boot. It
	// gives up when ctx ends, and leaves no process behind.
	Prepare(ctx context.Context, job Job) error
}

// Facts is what a method's fitness depends on.
type Facts struct {
	Flavor        string // mysql | mariadb, of this node
	VersionNumber int    // 9.7.4 is 90704
	// HasExternalTablespaces says that there are tablespaces at paths of their own.
	HasExternalTablespaces bool
}

// Job is one copy to be taken.
type Job struct {
	ID          string // of the rebuild
	StagingArea string // the staging area beside the live datadir, on its file system
	Staging     string // where the copy goes: directly in Area; must not exist
	CommandLine sandbox.CommandLine
	// BindMounts are where the copy's tablespaces at paths of their own go, for a
	// method that puts them at their places itself.
	BindMounts []sandbox.BindMount
	Paths      map[string]string // of the live server, mysql.Paths
	// SpareMemory, if set, returns the memory that Prepare may use; see [sandbox.RecoveryMemory].
	SpareMemory func() int64
	// Tunnel opens one connection to the donor's mysqld, for as long as the
	// lease's token is good.
	Tunnel func(ctx context.Context) (net.Conn, error)
	// Backup opens the stream of a backup that the donor makes, for as long as
	// the token is good.
	Backup func(ctx context.Context, req BackupRequest) (net.Conn, error)
	// Partitioned reports whether a network partition explains why no data arrives. That time does not count
	// towards the stall timeout. It may be nil.
	Partitioned func() bool
}

// BackupRequest is what a recipient may say of a backup.
type BackupRequest struct {
	Tool     tool.Name
	Parallel int // threads wanted; 0: as the donor likes
}

// Copy is a staged copy.
type Copy struct {
	Reported string // GTID set reported with it, empty where the method reports none
	// Replicated says that the set is what a donor that is a replica had
	// applied of its source, and no transaction of its own.
	Replicated bool
	Bytes      int64 // copied
}

// checkStaging wants the staging directory in its place, and not there yet.
func (j *Job) checkStaging() error {
	switch {
	case !filepath.IsAbs(j.StagingArea) || filepath.Dir(j.Staging) != filepath.Clean(j.StagingArea):
		return fmt.Errorf("staging directory %q is not in the staging area %q", j.Staging, j.StagingArea)
	}
	if _, err := os.Lstat(j.Staging); !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("the staging directory %s must not exist", j.Staging)
	}
	return nil
}
