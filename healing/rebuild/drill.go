package rebuild

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

const (
	drillPollInterval = time.Second
	drillBlockerGrace = 5 * time.Second // one look that went unanswered under the copy's load is not enough
)

// cancelOnDrillBlocker ends a drill as soon as a rebuild may need the lease.
func (r *Rebuild) cancelOnDrillBlocker(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.watchDrillBlockers(ctx, cancel) })
	return ctx, func() { cancel(nil); watch.Wait() }
}

// watchDrillBlockers ends a drill that is in the way of a rebuild.
func (r *Rebuild) watchDrillBlockers(ctx context.Context, giveUp context.CancelCauseFunc) {
	tick := time.NewTicker(drillPollInterval)
	defer tick.Stop()
	var since time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		why := policy.DrillBlocker(r.opts.Cluster.View(), r.opts.Policy().MaxReportAge)
		switch {
		case why == "":
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= drillBlockerGrace:
			r.log.Info("cancelling the drill for higher-priority work", "reason", why)
			giveUp(outcomef(errCancelled, "drill cancelled for higher-priority work: %s", why))
			return
		}
	}
}

// nodeSpecificFiles are the files at the top of a datadir that make it this node's: no
// backup holds them, so that a server restored from it is a new one, nor what
// the copy was given besides, such as keys.
var nodeSpecificFiles = []string{"auto.cnf", "mysqld-auto.cnf*", "*.pem"}

func (r *Rebuild) backupExclusions() []string {
	out := slices.Concat(nodeSpecificFiles, r.opts.Preserve, r.journal.PreservedFiles)
	out = slices.DeleteFunc(out, func(name string) bool { return strings.HasSuffix(name, "/") })
	slices.Sort(out)
	return slices.Compact(out)
}

// checkBackupPossible refuses a backup that would not be whole, because a tablespace of
// the copy is at a path of its own and not in the copy's directory, and one
// that has no place to be left. It is asked before anything is made, of what is
// known of the donor's, and before the copy is kept, of the copy's.
func (r *Rebuild) checkBackupPossible() error {
	if has := r.journal.ExternalTablespaces; len(has) > 0 {
		return outcomef(errCancelled, "the backup would lack %s, stored outside the donor's datadir: use the server's own backup tool instead", model.AbbreviateList(has))
	}
	if err := r.staging.CheckBackupDir(r.journal.BackupDir); err != nil {
		return outcomef(errCancelled, "backup directory: %w", err)
	}
	return nil
}

// saveBackup leaves the rehearsed copy where backups go, under a name that appears
// only when all of it is there and on disk.
func (r *Rebuild) saveBackup(ctx context.Context) error {
	if err := r.checkBackupPossible(); err != nil {
		return err
	}
	path, err := r.staging.SaveBackup(ctx, datadir.BackupOptions{
		Dir: r.journal.BackupDir, ID: r.journal.Record.ID, Copy: r.journal.Staged, Exclude: r.backupExclusions(), MinFree: r.opts.MinFree, Manifest: r.manifest,
		Failpoint: r.opts.Failpoint,
	})
	if err != nil {
		return err
	}
	r.log.Info("backup saved", "path", path)
	return r.updateJournal(func(j *journal.Journal) { j.Record.Backup = path })
}

// removePartialBackup removes what a backup that did not come to its end has left where
// backups go. Nothing but room there depends on it, and a directory that
// refuses now, as that of a file server that is gone, may do so for ever: it is
// not insisted on, and the log says what is left.
func (r *Rebuild) removePartialBackup() {
	if r.journal.BackupDir.Path == "" {
		return
	}
	err := datadir.RemovePartialBackup(r.journal.BackupDir, r.journal.Record.ID)
	if err == nil {
		return
	}
	what := "cannot remove the unfinished backup"
	if errors.Is(err, datadir.ErrDirReplaced) || errors.Is(err, os.ErrNotExist) {
		what = "the backup directory was replaced or removed"
	}
	r.log.Warn(what, "path", datadir.PartialBackupPath(r.journal.BackupDir, r.journal.Record.ID), "error", err)
}

// Manifest says what a backup is: manifest.json, beside data/.
type Manifest struct {
	Version       int            `json:"version"`
	ID            string         `json:"id"`
	Cluster       string         `json:"cluster"`
	Node          string         `json:"node"` // where it was made
	Donor         string         `json:"donor"`
	DonorUUID     string         `json:"donor_server_uuid"` // on MariaDB server-id:<server_id>
	Method        string         `json:"method"`
	Flavor        string         `json:"flavor"`
	ServerVersion string         `json:"server_version"`
	Executed      string         `json:"gtid_executed"`
	Taken         state.Stamp    `json:"taken"` // when the copy had been rehearsed
	Bytes         int64          `json:"bytes"`
	FileCount     int            `json:"file_count"`
	FilesSHA256   string         `json:"files_sha256"` // of the lines that sha256sum -c reads
	Files         []datadir.File `json:"files"`
	Restore       []string       `json:"restore"`
}

const manifestVersion = 1

func (r *Rebuild) manifest(files []datadir.File) ([]byte, error) {
	m := Manifest{
		Version: manifestVersion, ID: r.journal.Record.ID, Cluster: r.opts.ClusterName, Node: r.opts.Node,
		Donor: r.journal.Record.Donor, DonorUUID: r.donor.ServerUUID,
		Method: r.journal.Record.Method, Flavor: r.donor.Flavor, ServerVersion: r.donor.Version,
		Executed: r.journal.Executed, Taken: state.StampOf(time.Now()), FileCount: len(files), Files: files,
		Restore: []string{
			"Verify the backup: jq -r '.files[] | .sha256 + \"  \" + .path' manifest.json | (cd data && sha256sum -c --quiet)",
			"With mysqld stopped, copy the contents of data/ into an empty datadir that belongs to mysqld's user (cp -a data/. DATADIR; chown -R).",
			"The backup excludes these node-specific files of the datadir: " + strings.Join(r.backupExclusions(), ", ") + ". Add any that mysqld or its packages need, such as keys and certificates.",
			externalDirsAdvice(r.donor.Flavor),
			"Start a mysqld of the same release series. It gets a new server_uuid and has no replication source. Scheduled events that ran on the primary are disabled.",
			"gtid_executed above is the backup's GTID set. To make the server a replica, configure its source with auto-position (MariaDB: slave_pos) and start replication.",
		},
	}
	sum := sha256.New()
	for _, f := range files {
		m.Bytes += f.Bytes
		fmt.Fprintf(sum, "%s  %s\n", f.SHA256, f.Path)
	}
	m.FilesSHA256 = hex.EncodeToString(sum.Sum(nil))
	out, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("write the manifest: %w", err)
	}
	return append(out, '\n'), nil
}

// externalDirsAdvice says what a server finds only where its options say.
func externalDirsAdvice(flavor string) string {
	const what = "All files are stored in data/. If the option files set any of these options to another directory, move the matching files there before the first start, or remove the options: " +
		"innodb_data_home_dir (ibdata*), innodb_log_group_home_dir (#innodb_redo or ib_logfile*), innodb_undo_directory (undo*)"
	if flavor == "mariadb" {
		return what + ", aria_log_dir_path (aria_log*), log_bin (the binary log with its .index and .state; update the paths in .index). Otherwise mysqld fails to start, or creates new files and loses its gtid_binlog_state."
	}
	return what + ". Otherwise mysqld fails to start, or creates new files."
}
