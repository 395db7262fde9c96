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
	"time"

	"resilver/healing/backup"
	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// nodeSpecificFiles are the files at the top of a datadir that identify this node.
var nodeSpecificFiles = []string{"auto.cnf", "mysqld-auto.cnf*", "*.pem"}

// backupExclusions lists the files that a backup omits, so that a server restored from it gets a new identity. They
// include the files, such as keys, that were copied from this node's live datadir into the clone.
func (r *Rebuild) backupExclusions() []string {
	names := slices.Concat(nodeSpecificFiles, r.opts.Preserve, r.journal.PreservedFiles)
	names = slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "/") })
	slices.Sort(names)
	return slices.Compact(names)
}

// prepareStagingForBackup checks that the backup could be saved, and then creates the staging directories for the
// clone. It runs before the transfer, so that an impossible backup fails before anything is cloned.
func (r *Rebuild) prepareStagingForBackup(ctx context.Context) error {
	if err := r.checkBackupPossible(); err != nil {
		return err
	}
	return r.prepareStaging(ctx)
}

// checkBackupPossible returns an error that cancels the backup if its directory is unusable. It also does so if there
// are tablespaces outside the datadir, which the backup would lack. It is called twice. Before cloning, the journal
// lists the donor's tablespaces. Before saving, it lists the clone's.
func (r *Rebuild) checkBackupPossible() error {
	if external := r.journal.ExternalTablespaces; len(external) > 0 {
		return outcomef(errCancelled, "the backup would lack %s, stored outside the donor's datadir: use the server's own backup tool instead",
			model.AbbreviateList(external))
	}
	dir := r.journal.BackupDir
	if r.journal.Record.Store != nil {
		dir.Path = r.opts.BackupConfig.Store
	}
	if err := r.staging.CheckBackupDir(dir); err != nil {
		return outcomef(errCancelled, "backup directory: %w", err)
	}
	return nil
}

// saveBackup puts the validated clone into the backup directory. The backup gets its final name only when it is
// complete and synced to disk.
func (r *Rebuild) saveBackup(ctx context.Context) error {
	if err := r.checkBackupPossible(); err != nil {
		return err
	}
	manifest := r.newManifest(ctx)
	path, err := r.staging.SaveBackup(ctx, datadir.BackupOptions{
		Dir:       r.journal.BackupDir,
		ID:        r.journal.Record.ID,
		Clone:     r.journal.Staged,
		Exclude:   r.backupExclusions(),
		MinFree:   r.opts.MinFree,
		Manifest:  func(files []datadir.BackupFile) ([]byte, error) { return directoryManifest(manifest, files) },
		Failpoint: r.opts.Failpoint,
	})
	if err != nil {
		return err
	}
	r.log.Info("backup saved", "path", path)
	return r.updateJournal(func(j *journal.Journal) { j.Record.Backup = path })
}

// removePartialBackup removes the files of an unfinished backup. A failure is only logged, because the files merely
// take up space. The backup directory may also stay unavailable forever, for example if its file server is gone.
func (r *Rebuild) removePartialBackup() {
	if r.journal.BackupDir.Path == "" {
		return
	}
	err := datadir.RemovePartialBackup(r.journal.BackupDir, r.journal.Record.ID)
	if err == nil {
		return
	}
	message := "cannot remove the unfinished backup"
	if errors.Is(err, datadir.ErrDirReplaced) || errors.Is(err, os.ErrNotExist) {
		message = "the backup directory was replaced or removed"
	}
	r.log.Warn(message, "path", datadir.PartialBackupPath(r.journal.BackupDir, r.journal.Record.ID), "error", err)
}

// newManifest describes the backup, apart from its files, and explains how to restore it.
func (r *Rebuild) newManifest(ctx context.Context) backup.Manifest {
	m := backup.Manifest{
		ID:            r.journal.Record.ID,
		Cluster:       r.opts.ClusterName,
		ClusterID:     r.journal.ClusterID,
		Scheduled:     r.journal.Record.IsScheduledBackup(),
		Node:          r.opts.Node,
		Donor:         r.journal.Record.Donor,
		DonorUUID:     r.donor.ServerUUID,
		Method:        r.journal.Record.Method,
		Flavor:        r.donor.Flavor,
		ServerVersion: r.donor.Version,
		Executed:      r.journal.Executed,
		Taken:         state.StampOf(time.Now()),
		Encryption:    r.backupEncryption(),
		Incomplete:    r.omitted.incomplete,
		MemoryTables:  r.omitted.memory,
		Restore:       []string{"To verify and unpack this backup, run `resilver restore . --to DIR` in its directory; add --serve to read from it. See `resilver restore --help` for S3 and for restoring the cluster."},
	}

	// A backup without these details is better than none, for example if the primary has just failed.
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	if err := r.opts.DescribeServers(ctx, &m); err != nil {
		r.log.Warn("the backup's manifest may lack startup options, plugins or the primary's enabled events", "error", err)
	}
	return m
}

// directoryManifest returns the manifest.json of a backup with --to, which consists of the given files.
func directoryManifest(m backup.Manifest, files []datadir.BackupFile) ([]byte, error) {
	const verify = `Verify the backup: jq -r '.files[] | .sha256 + "  " + .path' manifest.json | (cd data && sha256sum -c --quiet)`
	m.Version, m.Files, m.FileCount = backup.VersionDirectory, files, len(files)
	m.Restore = append([]string{verify}, m.Restore...)

	sum := sha256.New()
	for _, file := range files {
		m.Bytes += file.Bytes
		fmt.Fprintf(sum, "%s  %s\n", file.SHA256, file.Path)
	}

	m.FilesSHA256 = hex.EncodeToString(sum.Sum(nil))
	encoded, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("write the manifest: %w", err)
	}
	return append(encoded, '\n'), nil
}
