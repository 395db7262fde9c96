package archiver

import (
	"context"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
)

// checkIncident fails if mysqld has logged a LOST_EVENTS incident between the last of the archived transactions and the
// next one. end is where that transaction ends, or zero if that is unknown.
//
// On MariaDB an incident has no GTID. So a search by GTIDs passes over one at the end of a log, and the GTIDs of an idle
// server do not show it at all.
func (a *Archiver) checkIncident(ctx context.Context, logs binlog.Logs, archived gtidset.Set, end cursor) error {
	if end.next.File != "" {
		a.incidentCursor = end
	}

	// The scan for transactions reports unreadable logs. Those that it does not need must not stop the archive.
	start := a.incidentCursor.next
	if !a.incidentCursor.isIn(logs) {
		start, _, _ = logs.NewestAfter(ctx, func(previous gtidset.Set) bool { return !previous.Reaches(archived) })
	}

	var incidentAt time.Time
	var last binlog.Scanned
	_ = logs.Scan(ctx, start, binlog.Visitor{
		File:     func(gtidset.Set) error { return nil },
		Incident: func(at time.Time) { incidentAt = at },
		Transaction: func(t binlog.Scanned) error {
			if !archived.HasReached(t.GTID) {
				return binlog.ErrStopScan
			}
			last, incidentAt = t, time.Time{}
			return nil
		},
	})
	if err := ctx.Err(); err != nil {
		return err
	}
	if fingerprint, err := last.Fingerprint(); err == nil {
		a.incidentCursor = cursor{next: last.End(), last: fingerprint}
	}

	// Until a timeline has a transaction, only the time tells whether an incident preceded it.
	precedesTimeline := a.timeline.Start.Reaches(archived) && !incidentAt.After(a.timeline.Started.Time)
	if incidentAt.IsZero() || precedesTimeline {
		return nil
	}
	return &lackError{
		error:   binlog.ErrIncident,
		damaged: true,
		fix:     "see mysqld's error log for the cause, which is often a low max_binlog_stmt_cache_size or a full tmpdir",
	}
}
