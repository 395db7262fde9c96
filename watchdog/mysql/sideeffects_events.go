package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// minWriteWindow is how long super_read_only may have to be off for rows to be written. Somebody
// may hold a lock on one, and what does not get ready is rolled back.
const minWriteWindow = 10 * time.Second

// errEventDue passes: it is over soon, or it runs.
var errEventDue = errors.New("a scheduled event on the replica may write")

// upcomingEvent is the event of a server's own that could write first if super_read_only were off.
type upcomingEvent struct {
	name  string
	dueIn time.Duration // a day at most, also where there is none
	// blocksForever: waiting does not help. It is due too often, or once, and then when super_read_only ends.
	blocksForever bool
}

// nextWritingEvent asks MySQL, which runs no event while super_read_only is on (seen on 9.7). When that
// ends, its scheduler starts anew: a one-time event whose time has passed runs at once, a
// repeated one at its next time.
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
		e := upcomingEvent{name: r.text("event"), dueIn: time.Duration(r.int("due")) * time.Second}
		e.blocksForever = e.dueIn < minWriteWindow && (r.yes("once") || r.int("period") < int(1.5*minWriteWindow.Seconds()))
		if r.err() != nil || e.blocksForever {
			return e, r.err()
		}
		if e.dueIn < next.dueIn {
			next = e
		}
	}
	runs, err := ss.queryScalar(ctx, "look for running events", "SELECT @@GLOBAL.super_read_only AND COALESCE(MAX(NAME = 'thread/sql/event_worker'), TRUE) AS answer FROM performance_schema.threads")
	if err == nil && runs != "0" {
		next = upcomingEvent{name: "currently running"}
	}
	return next, err
}

// mysqlWritingEvents are those that could write if super_read_only were off, and in how many seconds.
//
// read_only lets an event write whose definer has the right, or may take a role that has it, or
// may call a routine that runs with the rights of somebody who has it. An event that is dropped
// when it is over writes that into the binary log, whoever has defined it.
//
// What was due within the last two seconds may be about to start. What repeats by hours, days
// or months is taken as hourly, so that no month's length matters, nor a change of the clock.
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

// refusal says in words why there is no moment for a repair; empty: there is, or will be.
func (e upcomingEvent) refusal() string {
	if !e.blocksForever {
		return ""
	}
	return fmt.Sprintf("scheduled event %s would run while super_read_only is off for a row repair; run SET GLOBAL event_scheduler = OFF on the replica until it is repaired", e.name)
}

// waitForWriteWindow waits for a moment in which no event may write, and says until when rows may be
// written: rolling them back may take as long again.
func (ss *session) waitForWriteWindow(ctx context.Context) (time.Time, error) {
	for began := time.Now(); ; {
		asked := time.Now()
		next, err := ss.nextWritingEvent(ctx)
		switch {
		case err != nil:
			return asked, err
		case next.blocksForever:
			return asked, errors.New(next.refusal())
		case next.dueIn >= minWriteWindow:
			return asked.Add(next.dueIn / 2), nil
		case time.Since(began) > 2*minWriteWindow:
			return asked, fmt.Errorf("%w: event %s", errEventDue, next.name)
		}
		select {
		case <-ctx.Done():
			return asked, context.Cause(ctx)
		case <-time.After(time.Second):
		}
	}
}
