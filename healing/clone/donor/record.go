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
	"resilver/healing/node/threads"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// cleanUpPause is the pause between attempts to clean up after an interrupted backup.
const cleanUpPause = 5 * time.Second

// backupRecord is what must be known of a backup under way if this process dies.
type backupRecord struct {
	Tool    tool.Name   `json:"tool"`
	Process proc.Record `json:"process"`
	// StopsApplier was set by earlier releases in place of a hold on the SQL thread.
	StopsApplier bool `json:"restore,omitempty"`
}

// RecordPath is the file in state_dir that identifies a running backup tool.
func RecordPath(stateDir string) string { return filepath.Join(stateDir, "backup.json") }

func (d *Donor) writeRecord(r backupRecord) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = renameio.WriteFile(RecordPath(d.opts.StateDir), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record the backup: %w", err)
	}
	return nil
}

// beginRecord settles what an earlier backup may have left, and records the next.
func (d *Donor) beginRecord(r backupRecord) error {
	if err := d.cleanUp(); err != nil {
		return err
	}
	return d.writeRecord(r)
}

func (d *Donor) removeRecord() error {
	if err := os.Remove(RecordPath(d.opts.StateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of the backup: %w", err)
	}
	return nil
}

// CleanUp kills a backup tool that has outlived the previous sidecar process. It retries until that succeeds or ctx ends.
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

func (d *Donor) cleanUpIfIdle() error {
	select {
	case d.backupSlot <- struct{}{}:
	default:
		return nil // a backup is under way, and has looked
	}
	defer func() { <-d.backupSlot }()
	return d.cleanUp()
}

// cleanUp does nothing without a record; one that cannot be read counts as one
// of a tool that changed something.
func (d *Donor) cleanUp() error {
	text, err := os.ReadFile(RecordPath(d.opts.StateDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check for an earlier backup: %w", err)
	}
	r := backupRecord{}
	if err := json.Unmarshal(text, &r); err != nil {
		d.opts.Logger.Warn("cannot read the record of an earlier backup", "error", err)
		r = backupRecord{StopsApplier: true}
	}
	killed, err := r.Process.Identity().KillAndWait()
	if err != nil {
		return fmt.Errorf("kill an earlier backup: %w", err)
	}
	d.opts.Logger.Warn("an earlier backup was interrupted", "tool", r.Tool, "killed", killed)

	if r.StopsApplier {
		d.opts.Threads.Import(threads.Donor, threads.Set{Applier: true})
	}
	return d.removeRecord()
}
