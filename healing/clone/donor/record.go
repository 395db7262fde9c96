package donor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"

	"resilver/healing/clone/tool"
	"resilver/healing/node/replication"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// cleanUpPause is the pause between attempts to clean up after an interrupted backup.
const cleanUpPause = 5 * time.Second

// backupRecord identifies a running backup on disk, so that the next sidecar process can clean up after a crash.
type backupRecord struct {
	Tool    tool.Name   `json:"tool"`
	Process proc.Record `json:"process"`
	// StopsApplier was set by earlier releases in place of a hold on the SQL thread.
	StopsApplier bool `json:"restore,omitempty"`
}

// RecordPath returns the path of the file that identifies the process of a running backup tool.
func RecordPath(stateDir string) string { return filepath.Join(stateDir, "backup.json") }

// writeRecord saves r, which identifies the running backup tool, in the state directory. If the sidecar crashes, the
// next sidecar process uses that file to kill the tool.
func (d *Donor) writeRecord(r backupRecord) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = renameio.WriteFile(RecordPath(d.opts.StateDir), text, 0o600, renameio.WithTempDir(d.opts.StateDir))
	}
	if err != nil {
		return fmt.Errorf("record the backup: %w", err)
	}
	return nil
}

// beginRecord saves r, the record of a new backup, to disk. If the sidecar crashes, the next sidecar process uses that
// record to clean up. beginRecord first cleans up after an earlier backup that was interrupted, if there was one.
func (d *Donor) beginRecord(r backupRecord) error {
	if err := d.cleanUpInterrupted(); err != nil {
		return err
	}
	return d.writeRecord(r)
}

// removeRecord deletes the file that identifies the running backup tool, if that file exists.
func (d *Donor) removeRecord() error {
	if err := os.Remove(RecordPath(d.opts.StateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of the backup: %w", err)
	}
	return nil
}

// CleanUp kills the backup tool's process, if a crash of the sidecar has left one running. It retries until that
// succeeds or ctx is cancelled.
func (d *Donor) CleanUp(ctx context.Context) error {
	for {
		err := d.cleanUpIfIdle()
		if err == nil {
			return nil
		}
		d.opts.Logger.Warn("cannot clean up after an interrupted backup; will retry", "error", err)
		if retry.Wait(ctx, cleanUpPause) != nil {
			return nil
		}
	}
}

// cleanUpIfIdle cleans up after an interrupted backup, unless a new backup is running.
func (d *Donor) cleanUpIfIdle() error {
	select {
	case d.backupSlot <- struct{}{}:
	default:
		return nil // a backup is running, and has already cleaned up
	}
	defer func() { <-d.backupSlot }()
	return d.cleanUpInterrupted()
}

// cleanUpInterrupted cleans up after a backup that was interrupted by a crash of the sidecar. Such a backup leaves a
// record on disk that identifies the backup tool's process. cleanUpInterrupted kills that process and removes the
// record. If the record says that the tool may have stopped the SQL thread, or cannot be parsed, it arranges for that
// thread to be started again. It does nothing if there is no record.
func (d *Donor) cleanUpInterrupted() error {
	text, err := os.ReadFile(RecordPath(d.opts.StateDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check for an earlier backup: %w", err)
	}

	var record backupRecord
	if err := json.Unmarshal(text, &record); err != nil {
		d.opts.Logger.Warn("cannot read the record of an earlier backup", "error", err)
		record = backupRecord{StopsApplier: true}
	}

	killed, err := record.Process.Identity().KillAndWait()
	if err != nil {
		return fmt.Errorf("kill an earlier backup: %w", err)
	}
	d.opts.Logger.Warn("an earlier backup was interrupted", "tool", record.Tool, "killed", killed)

	if record.StopsApplier {
		d.opts.Replication.RecordStopped(replication.Donor, replication.Set{Applier: true})
	}
	return d.removeRecord()
}
