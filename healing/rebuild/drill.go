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
	wayTick     = time.Second
	wayPatience = 5 * time.Second // one look that went unanswered under the copy's load is not enough
)

// givingWay ends a drill as soon as a rebuild may need the lease.
func (r *Rebuild) givingWay(ctx context.Context) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	watch.Go(func() { r.giveWay(ctx, cancel) })
	return ctx, func() { cancel(nil); watch.Wait() }
}

// giveWay ends a drill that is in the way of a rebuild.
func (r *Rebuild) giveWay(ctx context.Context, giveUp context.CancelCauseFunc) {
	tick := time.NewTicker(wayTick)
	defer tick.Stop()
	var since time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		why := policy.DrillBlocker(r.o.Cluster.View(), r.o.Policy().MaxReportAge)
		switch {
		case why == "":
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) >= wayPatience:
			r.log.Info("cancelling the drill for higher-priority work", "reason", why)
			giveUp(endf(errCancelled, "drill cancelled for higher-priority work: %s", why))
			return
		}
	}
}

// personal are the files at the top of a datadir that make it this node's: no
// backup holds them, so that a server restored from it is a new one, nor what
// the copy was given besides, such as keys.
var personal = []string{"auto.cnf", "mysqld-auto.cnf*", "*.pem"}

func (r *Rebuild) leave() []string {
	out := slices.Concat(personal, r.o.Preserve, r.j.PreservedFiles)
	out = slices.DeleteFunc(out, func(name string) bool { return strings.HasSuffix(name, "/") })
	slices.Sort(out)
	return slices.Compact(out)
}

// keepable refuses a backup that would not be whole, because a tablespace of
// the copy is at a path of its own and not in the copy's directory, and one
// that has no place to be left. It is asked before anything is made, of what is
// known of the donor's, and before the copy is kept, of the copy's.
func (r *Rebuild) keepable() error {
	if has := r.j.ExternalTablespaces; len(has) > 0 {
		return endf(errCancelled, "the backup would lack %s, stored outside the donor's datadir: use the server's own backup tool instead", model.AbbreviateList(has))
	}
	if err := r.place.CheckBackupDir(r.j.BackupDir); err != nil {
		return endf(errCancelled, "backup directory: %w", err)
	}
	return nil
}

// keep leaves the rehearsed copy where backups go, under a name that appears
// only when all of it is there and on disk.
func (r *Rebuild) keep(ctx context.Context) error {
	if err := r.keepable(); err != nil {
		return err
	}
	path, err := r.place.SaveBackup(ctx, datadir.BackupOptions{
		Dir: r.j.BackupDir, ID: r.j.Record.ID, Copy: r.j.Staged, Exclude: r.leave(), MinFree: r.o.MinFree, Manifest: r.manifest,
		Failpoint: r.o.Failpoint,
	})
	if err != nil {
		return err
	}
	r.log.Info("backup saved", "path", path)
	return r.note(func(j *journal.Journal) { j.Record.Backup = path })
}

// dropUnkept removes what a backup that did not come to its end has left where
// backups go. Nothing but room there depends on it, and a directory that
// refuses now, as that of a file server that is gone, may do so for ever: it is
// not insisted on, and the log says what is left.
func (r *Rebuild) dropUnkept() {
	if r.j.BackupDir.Path == "" {
		return
	}
	err := datadir.RemovePartialBackup(r.j.BackupDir, r.j.Record.ID)
	if err == nil {
		return
	}
	what := "cannot remove the unfinished backup"
	if errors.Is(err, datadir.ErrDirReplaced) || errors.Is(err, os.ErrNotExist) {
		what = "the backup directory was replaced or removed"
	}
	r.log.Warn(what, "path", datadir.PartialBackupPath(r.j.BackupDir, r.j.Record.ID), "error", err)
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
		Version: manifestVersion, ID: r.j.Record.ID, Cluster: r.o.ClusterName, Node: r.o.Node,
		Donor: r.j.Record.Donor, DonorUUID: r.donor.ServerUUID,
		Method: r.j.Record.Method, Flavor: r.donor.Flavor, ServerVersion: r.donor.Version,
		Executed: r.j.Executed, Taken: state.StampOf(time.Now()), FileCount: len(files), Files: files,
		Restore: []string{
			"Verify the backup: jq -r '.files[] | .sha256 + \"  \" + .path' manifest.json | (cd data && sha256sum -c --quiet)",
			"With mysqld stopped, copy the contents of data/ into an empty datadir that belongs to mysqld's user (cp -a data/. DATADIR; chown -R).",
			"The backup excludes these node-specific files of the datadir: " + strings.Join(r.leave(), ", ") + ". Add any that mysqld or its packages need, such as keys and certificates.",
			elsewhere(r.donor.Flavor),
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

// elsewhere says what a server finds only where its options say.
func elsewhere(flavor string) string {
	const what = "All files are stored in data/. If the option files set any of these options to another directory, move the matching files there before the first start, or remove the options: " +
		"innodb_data_home_dir (ibdata*), innodb_log_group_home_dir (#innodb_redo or ib_logfile*), innodb_undo_directory (undo*)"
	if flavor == "mariadb" {
		return what + ", aria_log_dir_path (aria_log*), log_bin (the binary log with its .index and .state; update the paths in .index). Otherwise mysqld fails to start, or creates new files and loses its gtid_binlog_state."
	}
	return what + ". Otherwise mysqld fails to start, or creates new files."
}
