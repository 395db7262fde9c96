package donor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"resilver/config/size"
	"resilver/healing/clone/tool"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

// mariadb-backup pauses while its stream is blocked. That is harmless while it copies the data files. It is harmful if
// the tool already blocks DDL, and later commits, or if the server overwrites redo log that the tool has yet to copy.
// The tool would report the overwrite only after it has copied everything else.

const (
	stallPollInterval = time.Second
	// maxBlockedWithLock is how long a backup that blocks DDL may wait for its stream.
	maxBlockedWithLock = 10 * time.Second
	// frozenAfter is how long a tool must neither compute nor read before it counts as stalled. A lack of output is
	// not enough, because it scans all tablespaces while it blocks DDL.
	frozenAfter = 30 * time.Second
	// maxBlockedOnPrimary is how long xtrabackup may wait for its stream on a primary, where it may hold the global
	// read lock.
	maxBlockedOnPrimary = 30 * time.Second
	// redoReadAhead exceeds the redo log that the tool still reads into its buffers after its output has blocked.
	redoReadAhead = 16 << 20
)

var (
	errStalledWithLock = errors.New("the donor ended the backup, because it stalled while blocking DDL or commits")
	errOverrunInStall  = errors.New("the donor ended the backup, because its redo log was overwritten while the stream was waiting")
)

// toolOutput is the pipe from a backup tool. It records whether the tool or the stream is waiting.
type toolOutput struct {
	*os.File

	mu       sync.Mutex
	lastData time.Time
	reading  bool // the stream waits for the tool; otherwise the tool waits for the stream
}

func newToolOutput(pipe *os.File) *toolOutput {
	return &toolOutput{File: pipe, lastData: time.Now()}
}

// Read reads from the backup tool's pipe. It notes whether a read is in progress, and when one last began or ended.
// That shows whether a stall is caused by the tool or by the stream to the recipient.
func (o *toolOutput) Read(b []byte) (int, error) {
	o.mu.Lock()
	o.reading, o.lastData = true, time.Now()
	o.mu.Unlock()

	n, err := o.File.Read(b)

	o.mu.Lock()
	o.reading, o.lastData = false, time.Now()
	o.mu.Unlock()
	return n, err
}

// stallState returns when a read of the backup tool's output last began or ended. blocked is true if no read is in
// progress, which means that the stream to the recipient is not accepting data.
func (o *toolOutput) stallState() (lastData time.Time, blocked bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lastData, !o.reading
}

// stallChecker decides whether one stall of mariadb-backup is harmful enough to abort the backup.
type stallChecker struct {
	firstLSN     int64
	lockedChecks int // consecutive checks that found DDL blocked; a single one may be another session's short lock
}

// check returns an error if a stalled backup must be aborted. One reason is that the backup has blocked DDL for too
// long. The other is that the server has overwritten redo log that the backup tool has not copied yet. Call it
// repeatedly during one stall, because it compares the server's state with that of earlier calls.
func (c *stallChecker) check(stalledFor time.Duration, server mysql.BackupState) error {
	c.firstLSN = cmp.Or(c.firstLSN, server.LSN)
	if server.BlocksDDL {
		c.lockedChecks++
	} else {
		c.lockedChecks = 0
	}

	written := server.LSN - c.firstLSN
	switch {
	case c.lockedChecks >= 2 && stalledFor >= maxBlockedWithLock:
		return fmt.Errorf("%w (no progress for %s)", errStalledWithLock, stalledFor.Round(time.Second))
	case written > server.RedoBytes+redoReadAhead:
		return fmt.Errorf("%w (%s written, innodb_log_file_size is %s; raise it if this recurs)",
			errOverrunInStall, size.Text(written), size.Text(server.RedoBytes))
	}
	return nil
}

// awaitHarmfulStall watches the output of the backup tool, whose process is pid. It returns an error once the output
// has stalled in a way that harms the donor or spoils the backup. It returns nil when ctx is cancelled.
func (b *backup) awaitHarmfulStall(ctx context.Context, output *toolOutput, pid int) error {
	for retry.Wait(ctx, stallPollInterval) == nil {
		if since, _ := output.stallState(); time.Since(since) >= stallPollInterval {
			if err := b.watchStall(ctx, output, since, pid); err != nil {
				return err
			}
		}
	}
	return nil
}

// watchStall monitors a backup whose output has not moved since stalledAt. pid is the backup tool's process. It returns
// an error once the stall harms the donor or spoils the backup, which must then be aborted. It returns nil if data
// moves again or ctx is cancelled.
func (b *backup) watchStall(ctx context.Context, output *toolOutput, stalledAt time.Time, pid int) error {
	// toolActive is cancelled once the tool has neither computed nor read for frozenAfter.
	toolActive, stop := stall.Watch(ctx, stall.Options{Activity: string(b.tool), PID: stall.Process(pid), Timeout: frozenAfter})
	defer stop()

	var checker stallChecker
	for retry.Wait(ctx, stallPollInterval) == nil {
		since, streamBlocked := output.stallState()
		switch {
		case !since.Equal(stalledAt):
			return nil
		case !streamBlocked && toolActive.Err() == nil:
			continue // the tool is working, although it writes nothing
		case b.tool == tool.Xtrabackup:
			if b.server.Writable && time.Since(stalledAt) >= maxBlockedOnPrimary {
				return fmt.Errorf("%w (no progress for %s)", errStalledWithLock, maxBlockedOnPrimary)
			}
			continue
		}

		backupState, queryErr := b.donor.opts.Server.BackupState(ctx)
		if queryErr != nil {
			// Assume the worst, because the donor's clients matter more than the clone.
			backupState = mysql.BackupState{BlocksDDL: true}
		}

		err := checker.check(time.Since(stalledAt), backupState)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && queryErr != nil:
			return fmt.Errorf("%w; that is assumed, because the check failed (run `resilver doctor` on the donor): %w", err, queryErr)
		case err != nil:
			return err
		}
	}
	return nil
}
