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
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

const (
	// restoreTimeout bounds one try to give the server back what was changed,
	// restorePause lies between two.
	restoreTimeout = time.Minute
	restorePause   = 5 * time.Second
)

// backupRecord is what must be known of a backup under way if this process dies.
type backupRecord struct {
	Tool    tool.Name   `json:"tool"`
	Process proc.Record `json:"process"`
	// StopsApplier says that the tool may stop the server's applier, which ran.
	StopsApplier bool `json:"restore"`
}

// RecordPath is where state_dir says that a backup is given, and what its tool may have changed.
func RecordPath(stateDir string) string { return filepath.Join(stateDir, "backup.json") }

func (d *Donor) note(r backupRecord) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = renameio.WriteFile(RecordPath(d.o.StateDir), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record the backup: %w", err)
	}
	return nil
}

// begin settles what an earlier backup may have left, and records the next.
func (d *Donor) begin(ctx context.Context, r backupRecord) error {
	if err := d.restore(ctx); err != nil {
		return err
	}
	return d.note(r)
}

// giveBack has the server be as it was before the tool, which is gone, changed it.
func (d *Donor) giveBack(ctx context.Context, r backupRecord) error {
	if r.StopsApplier {
		ctx, cancel := context.WithTimeoutCause(ctx, restoreTimeout, fmt.Errorf("timed out after %s", restoreTimeout))
		defer cancel()
		if err := d.o.Server.StartApplier(ctx); err != nil {
			return fmt.Errorf("restart the SQL thread after a backup: %w", err)
		}
		d.o.Logger.Info("started the SQL thread, which the backup may have stopped", "tool", r.Tool)
	}
	if err := os.Remove(RecordPath(d.o.StateDir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the record of the backup: %w", err)
	}
	return nil
}

// RestoreApplier ends a tool that outlived the process that ran it, and gives the
// server back what it may have changed. It tries until that succeeds or ctx ends.
func (d *Donor) RestoreApplier(ctx context.Context) error {
	for {
		err := d.restoreOnce(ctx)
		if err == nil {
			return nil
		}
		d.o.Logger.Warn("cannot restore the donor's state after a backup; will retry", "error", err)
		if retry.Wait(ctx, restorePause) != nil {
			return nil
		}
	}
}

func (d *Donor) restoreOnce(ctx context.Context) error {
	select {
	case d.slot <- struct{}{}:
	default:
		return nil // a backup is under way, and has looked
	}
	defer func() { <-d.slot }()
	return d.restore(ctx)
}

// restore does nothing without a record; one that cannot be read counts as one
// of a tool that changed something.
func (d *Donor) restore(ctx context.Context) error {
	text, err := os.ReadFile(RecordPath(d.o.StateDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check for an earlier backup: %w", err)
	}
	r := backupRecord{}
	if err := json.Unmarshal(text, &r); err != nil {
		d.o.Logger.Warn("cannot read the record of an earlier backup", "error", err)
		r = backupRecord{StopsApplier: true}
	}
	killed, err := r.Process.Identity().KillAndWait()
	if err != nil {
		return fmt.Errorf("kill an earlier backup: %w", err)
	}
	d.o.Logger.Warn("an earlier backup was interrupted", "tool", r.Tool, "killed", killed, "restore", r.StopsApplier)
	return d.giveBack(ctx, r)
}
