package archiver

import (
	"cmp"
	"context"
	"os"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// foundEnd is where a search has found the end of the archived transactions. It saves reading an idle server's log again
// in each round.
type foundEnd struct {
	cursor
	archived string
}

// checkIncident fails if mysqld has logged a LOST_EVENTS incident between the last of the archived transactions and the
// next one. end is where that transaction ends, or zero if that is unknown.
//
// On MariaDB an incident has no GTID. So a search by GTIDs passes over one at the end of a log, and the GTIDs of an idle
// server do not show it at all.
func (a *Archiver) checkIncident(ctx context.Context, logs binlog.Logs, archived gtidset.Set, end cursor) error {
	if end.next.File == "" && a.foundEnd.archived == archived.String() && a.foundEnd.isIn(logs) {
		end = a.foundEnd.cursor
	}

	// The scan for transactions reports damaged logs. Those that it does not need must not stop the archive.
	file, last, err := findIncident(ctx, logs, archived, end.next)
	if ctx.Err() != nil || isAccessError(err) {
		return cmp.Or(err, ctx.Err())
	}
	if fingerprint, err := last.Fingerprint(); err == nil {
		a.foundEnd = foundEnd{cursor{next: last.End(), last: fingerprint}, archived.String()}
	}

	if file == "" || a.precedesTimeline(file) {
		return nil
	}
	return &lackError{
		err:     binlog.ErrIncident,
		damaged: true,
		fix:     "see mysqld's error log for the cause, which is often a low max_binlog_stmt_cache_size or a full tmpdir",
	}
}

// findIncident reads the logs up to the first transaction that is not archived. It returns the last archived one that it has
// read, and the log with an incident after that, or "". If start is zero, it searches for the log to begin with.
func findIncident(ctx context.Context, logs binlog.Logs, archived gtidset.Set, start rowlog.Position) (file string, last binlog.Scanned, err error) {
	if start.File == "" {
		start, _, err = logs.NewestAfter(ctx, func(previous gtidset.Set) bool { return !previous.Reaches(archived) })
		if isAccessError(err) {
			return "", last, err
		}
	}

	err = logs.Scan(ctx, start, binlog.Visitor{
		File:     func(gtidset.Set) error { return nil },
		Incident: func(path string) { file = path },
		Transaction: func(t binlog.Scanned) error {
			if !archived.HasReached(t.GTID) {
				return binlog.ErrStopScan
			}
			last, file = t, ""
			return nil
		},
	})
	return file, last, err
}

// precedesTimeline reports whether a log was last written before the timeline began. That is so if its incident has ended
// the previous one. The event's own time cannot tell, because it is when the statement began.
func (a *Archiver) precedesTimeline(file string) bool {
	info, err := os.Stat(file)
	return err == nil && !info.ModTime().Truncate(time.Second).After(a.timeline.Started.Time)
}
