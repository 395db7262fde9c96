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

// While its stream waits, mariadb-backup stands still. That is harmless while it copies the data files. It is not
// if the tool already blocks DDL, and later commits, or if the server overwrites redo log that the tool has yet to
// copy. The tool would report that only after it has copied everything else.

const (
	stallPollInterval = time.Second
	// maxBlockedWithLock is how long a backup that blocks DDL may wait for its stream.
	maxBlockedWithLock = 10 * time.Second
	// frozenAfter is how long a tool must neither compute nor read before it counts as stalled. Silence alone is not
	// enough: it scans all tablespaces while it blocks DDL.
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

// toolOutput is the pipe from a backup tool. It records who is waiting for whom.
type toolOutput struct {
	*os.File

	mu       sync.Mutex
	lastData time.Time
	reading  bool // the stream waits for the tool; otherwise the tool waits for the stream
}

func newToolOutput(pipe *os.File) *toolOutput {
	return &toolOutput{File: pipe, lastData: time.Now()}
}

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

// stallState returns since when no data has moved, and whether that is because the stream is blocked.
func (o *toolOutput) stallState() (since time.Time, blocked bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lastData, !o.reading
}

// stallChecker decides whether one stall of mariadb-backup must end the backup.
type stallChecker struct {
	firstLSN     int64
	lockedChecks int // consecutive checks; a single one may have met another session's short lock
}

// check returns why the backup must end, or nil.
func (j *stallChecker) check(stalledFor time.Duration, server mysql.BackupState) error {
	j.firstLSN = cmp.Or(j.firstLSN, server.LSN)
	j.lockedChecks++
	if !server.BlocksDDL {
		j.lockedChecks = 0
	}

	switch written := server.LSN - j.firstLSN; {
	case j.lockedChecks >= 2 && stalledFor >= maxBlockedWithLock:
		return fmt.Errorf("%w (no progress for %s)", errStalledWithLock, stalledFor.Round(time.Second))
	case written > server.RedoBytes+redoReadAhead:
		return fmt.Errorf("%w (%s written, innodb_log_file_size is %s; raise it if this recurs)",
			errOverrunInStall, size.Text(written), size.Text(server.RedoBytes))
	}
	return nil
}

// awaitHarmfulStall returns why the backup must end, or nil when ctx ends.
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

// watchStall follows the stall that began at the given time. It returns nil if data moves again or ctx ends.
func (b *backup) watchStall(ctx context.Context, output *toolOutput, began time.Time, pid int) error {
	working, stop := stall.Watch(ctx, stall.Options{Activity: string(b.tool), PID: stall.Process(pid), Timeout: frozenAfter})
	defer stop()

	var judge stallChecker
	for retry.Wait(ctx, stallPollInterval) == nil {
		since, blocked := output.stallState()
		switch {
		case !since.Equal(began):
			return nil
		case !blocked && working.Err() == nil:
			continue
		case b.tool == tool.Xtrabackup:
			if b.server.Writable && time.Since(began) >= maxBlockedOnPrimary {
				return fmt.Errorf("%w (no progress for %s)", errStalledWithLock, maxBlockedOnPrimary)
			}
			continue
		}

		server, unknown := b.donor.opts.Server.BackupState(ctx)
		if unknown != nil {
			server = mysql.BackupState{BlocksDDL: true} // the donor's clients matter more than the clone
		}
		err := judge.check(time.Since(began), server)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && unknown != nil:
			return fmt.Errorf("%w; that is assumed, because the check failed (run `resilver doctor` on the donor): %w", err, unknown)
		case err != nil:
			return err
		}
	}
	return nil
}
