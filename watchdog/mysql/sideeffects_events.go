package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// minWriteWindow is how long super_read_only may have to stay off for writing rows, because another session may hold a
// lock on one of them. A transaction that does not finish in time is rolled back.
const minWriteWindow = 10 * time.Second

// errEventDue is a transient error: a scheduled event is due soon, or is running.
var errEventDue = errors.New("a scheduled event on the replica may write")

// upcomingEvent is the scheduled event that could write first if super_read_only were off.
type upcomingEvent struct {
	name  string
	dueIn time.Duration // at most a day, which is also the value if there is no such event
	// blocksForever means that waiting does not help. Either the event repeats too often, or it is a one-time event that
	// will run as soon as super_read_only is turned off.
	blocksForever bool
}

// nextWritingEvent returns the scheduled event that could write first if super_read_only were turned off now. If there
// is none, and always on MariaDB, the result has no name and is due in 24 hours. The result has blocksForever set if
// waiting would never give a pause of minWriteWindow: the event repeats too often, or is a one-time event that is about
// to run.
//
// MySQL runs no events while super_read_only is on (seen on 9.7). Turning it off restarts the scheduler: an overdue
// one-time event then runs at once, and a recurring event runs at its next scheduled time.
func (ss *session) nextWritingEvent(ctx context.Context) (upcomingEvent, error) {
	next := upcomingEvent{dueIn: 24 * time.Hour}
	if ss.version.flavor != flavorMySQL {
		return next, nil
	}
	if err := ss.requirePrivilege(ctx, "EVENT"); err != nil {
		return next, err
	}

	rows, err := ss.query(ctx, "look for events that may write", mysqlWritingEvents)
	if err != nil {
		return next, err
	}
	for _, r := range rows {
		event := upcomingEvent{name: r.text("event"), dueIn: time.Duration(r.int("due")) * time.Second}
		if event.dueIn < minWriteWindow {
			event.blocksForever = r.yes("once") || r.int("period") < int(1.5*minWriteWindow.Seconds())
		}
		if r.err() != nil || event.blocksForever {
			return event, r.err()
		}
		if event.dueIn < next.dueIn {
			next = event
		}
	}

	isRunning, err := ss.queryScalar(ctx, "look for running events",
		"SELECT @@GLOBAL.super_read_only AND COALESCE(MAX(NAME = 'thread/sql/event_worker'), TRUE) AS answer FROM performance_schema.threads")
	if err == nil && isRunning != "0" {
		next = upcomingEvent{name: "currently running"}
	}
	return next, err
}

// mysqlWritingEvents lists the scheduled events that could write if super_read_only were off, and the seconds until each
// is due.
//
// An event can write despite read_only if its definer has the privilege for that, can activate a role that has it, or can
// call a routine whose definer has it. An event that is dropped on completion writes that to the binary log, regardless
// of its definer.
//
// An event that was due within the last two seconds may be about to start. An event that repeats by hours, days or months
// is treated as hourly, so that neither the length of a month nor a change of the clock matters.
const mysqlWritingEvents = `WITH RECURSIVE strong (name) AS (
		SELECT User FROM mysql.user WHERE Super_priv = 'Y' UNION SELECT USER FROM mysql.global_grants WHERE PRIV = 'CONNECTION_ADMIN'
		UNION SELECT TO_USER FROM mysql.role_edges JOIN strong ON FROM_USER = name)
	SELECT event, once, period, LEAST(86400, COALESCE(TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(),
		CONVERT_TZ(begins + INTERVAL IF(once OR away > 0, 0, period + MOD(away, period) - away) SECOND, zone, '+00:00')), 0)) AS due
	FROM (SELECT CONCAT(EVENT_SCHEMA, '.', EVENT_NAME) AS event, EXECUTE_AT IS NOT NULL AS once, COALESCE(EXECUTE_AT, STARTS) AS begins, TIME_ZONE AS zone,
			TIMESTAMPDIFF(SECOND, CONVERT_TZ(UTC_TIMESTAMP() - INTERVAL 2 SECOND, '+00:00', TIME_ZONE), COALESCE(EXECUTE_AT, STARTS)) AS away,
			CASE WHEN INTERVAL_FIELD = 'SECOND' THEN CAST(INTERVAL_VALUE AS SIGNED) WHEN INTERVAL_FIELD = 'MINUTE' THEN 60 * CAST(INTERVAL_VALUE AS SIGNED)
				WHEN INTERVAL_FIELD LIKE '%SECOND' THEN 1 WHEN INTERVAL_FIELD LIKE '%MINUTE' THEN 60 ELSE 3600 END AS period
		FROM information_schema.EVENTS WHERE STATUS = 'ENABLED' AND @@GLOBAL.super_read_only AND @@GLOBAL.event_scheduler = 'ON' AND (
			ON_COMPLETION = 'NOT PRESERVE' AND (EXECUTE_AT IS NOT NULL OR ENDS IS NOT NULL)
			OR EXISTS (SELECT 1 FROM strong WHERE LOCATE(CONCAT(name, '@'), DEFINER) = 1 OR LOCATE(name, @@GLOBAL.mandatory_roles) > 0)
			OR EXISTS (SELECT 1 FROM information_schema.ROUTINES AS r JOIN strong ON LOCATE(CONCAT(name, '@'), r.DEFINER) = 1 WHERE SECURITY_TYPE = 'DEFINER'))) AS enabled`

// refusal returns a message for the operator if this scheduled event will never leave time for a row repair
// (e.blocksForever). The message says how to fix that. For any other event it returns "".
func (e upcomingEvent) refusal() string {
	if !e.blocksForever {
		return ""
	}
	return fmt.Sprintf("scheduled event %s would run while super_read_only is off for a row repair; run SET GLOBAL event_scheduler = OFF on the replica until it is repaired", e.name)
}

// waitForWriteWindow waits until no scheduled event is due for at least minWriteWindow, and returns a deadline for
// repairing rows. A repair turns super_read_only off, which would let an event write on the replica. The deadline is
// halfway to the next event, because a rollback may take as long as the writes.
func (ss *session) waitForWriteWindow(ctx context.Context) (deadline time.Time, err error) {
	start := time.Now()
	for {
		checkedAt := time.Now()
		next, err := ss.nextWritingEvent(ctx)
		switch {
		case err != nil:
			return checkedAt, err
		case next.blocksForever:
			return checkedAt, errors.New(next.refusal())
		case next.dueIn >= minWriteWindow:
			return checkedAt.Add(next.dueIn / 2), nil
		case time.Since(start) > 2*minWriteWindow:
			return checkedAt, fmt.Errorf("%w: event %s", errEventDue, next.name)
		}

		select {
		case <-ctx.Done():
			return checkedAt, context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}
