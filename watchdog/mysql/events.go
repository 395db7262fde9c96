package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// DisableEvents leaves every enabled event of a private server to the source,
// as on a replica that got it by replication, and returns how many there
// were. A copy of the primary brings its events enabled: on a replica they
// would run, also under read_only, and make transactions of their own. Their
// definers are kept.
func (s *Server) DisableEvents(ctx context.Context) (int, error) {
	return inSandboxSession(ctx, s, "disable events", func(ss *session) (int, error) { return ss.version.disableEvents(ctx, ss) })
}

func (d mySQL) disableEvents(ctx context.Context, ss *session) (int, error) {
	// Without EVENT the list would be empty instead of refused.
	if err := ss.requirePrivilege(ctx, "EVENT"); err != nil {
		return 0, fmt.Errorf("disable events: %w", err)
	}
	enabled, err := ss.listEnabledEvents(ctx)
	if err != nil {
		return 0, err
	}
	if len(enabled) > 0 {
		defer ss.disconnect() // its settings are those of an event
	}
	id, err := ss.one(ctx, "read server_id", "SELECT @@GLOBAL.server_id AS id")
	if err != nil {
		return 0, err
	}
	for _, r := range enabled {
		if err := errors.Join(ss.alterEvent(ctx, r, d.disableOnReplicaClause(), true), r.err()); err != nil {
			return 0, err
		}
	}
	if err := ss.exec(ctx, changeTimeout, "restore server_id", "SET GLOBAL server_id = ?", id.unsigned("id")); err != nil {
		return 0, err
	}
	left, err := ss.listEnabledEvents(ctx)
	if err != nil {
		return 0, err
	}
	if len(left) > 0 {
		return 0, fmt.Errorf("disable events: %d are still enabled", len(left))
	}
	return len(enabled), nil
}

func (d mySQL) disableOnReplicaClause() string {
	return d.firstSupported("DISABLE ON REPLICA", "DISABLE ON SLAVE")
}

func (mariaDB) disableOnReplicaClause() string { return "DISABLE ON SLAVE" }

// alterEvent gives an event a status as its author would. Servers store with it the character
// set, the collations and the server_id of who alters it last (seen on 9.7 and 10.11); the text of
// the event stays as it is, and would mean something else. Only a private server can take the
// author's server_id. The session is of no other use afterwards.
func (ss *session) alterEvent(ctx context.Context, r *row, status string, private bool) error {
	definer := r.text("definer")
	at := strings.LastIndex(definer, "@") // a user's name may contain one, too
	event := quote.Identifier(r.text("db")) + "." + quote.Identifier(r.text("name"))
	if at < 0 {
		return fmt.Errorf("alter event %s: definer %q cannot be read", event, definer)
	}
	what := "alter event " + event
	for _, text := range []string{"SET NAMES utf8mb4", "USE " + quote.Identifier(r.text("db"))} {
		if err := ss.exec(ctx, changeTimeout, what, text); err != nil {
			return err
		}
	}
	// The server reads the statement in the event's character set. That has the event's
	// name, and need not have the schema's.
	who := quote.Identifier(definer[:at])
	if host := definer[at+1:]; host != "" || ss.version.flavor != flavorMariaDB { // where a role has none
		who += "@" + quote.Identifier(host)
	}
	text := "ALTER DEFINER = " + who + " EVENT " + quote.Identifier(r.text("name")) + " " + status
	charset := r.text("charset")
	asked, err := ss.one(ctx, what, "SELECT CAST(CONVERT(? USING "+charset+") AS BINARY) AS text", text)
	if err != nil {
		return err
	}
	if private {
		if err := ss.exec(ctx, changeTimeout, what, "SET GLOBAL server_id = ?", r.unsigned("originator")); err != nil {
			return err
		}
	}
	if err := ss.exec(ctx, changeTimeout, what, "SET SESSION character_set_client = "+charset+", collation_connection = "+r.text("collation")+
		", collation_database = "+r.text("db_collation")); err != nil {
		return err
	}
	return errors.Join(ss.exec(ctx, changeTimeout, what, asked.text("text")), asked.err())
}

func (ss *session) listEnabledEvents(ctx context.Context) (resultSet, error) {
	return ss.listEvents(ctx, true)
}

// listEvents are those that are enabled, or the others.
func (ss *session) listEvents(ctx context.Context, enabled bool) (resultSet, error) {
	return ss.query(ctx, "list events", ss.version.syntax().listEvents, enabled)
}

func eventOf(r *row) state.Event { return state.Event{Schema: r.text("db"), Name: r.text("name")} }

func (ss *session) readEventSettings(ctx context.Context, d *model.PrimarySettings) error {
	if ss.version.flavor == flavorMySQL { // whose list would be empty
		if err := ss.requirePrivilege(ctx, "EVENT"); err != nil {
			return fmt.Errorf("list events: %w", err)
		}
	} else if lacks, err := ss.missingGrantStatements(ctx, []grant{eventGrant}); err != nil {
		return err
	} else if len(lacks) > 0 {
		d.MissingGrant = lacks[0]
	}
	rows, err := ss.listEnabledEvents(ctx)
	for _, r := range rows {
		d.Events = append(d.Events, eventOf(r))
	}
	if err = errors.Join(err, rows.err()); err != nil {
		return err
	}
	on, err := ss.queryScalar(ctx, "read event_scheduler", "SELECT @@GLOBAL.event_scheduler AS answer")
	if d.Scheduler = isYes(on); err != nil || d.Scheduler {
		return err
	}
	d.SchedulerFix, err = ss.schedulerFix(ctx, on)
	return err
}

// schedulerFix says what an operator must do before StartScheduler can work; empty if nothing.
func (ss *session) schedulerFix(ctx context.Context, setting string) (string, error) {
	if strings.EqualFold(setting, "DISABLED") {
		return "remove event_scheduler=DISABLED from the option file and restart mysqld", nil
	}
	if ss.version.flavor != flavorMariaDB {
		return "", nil
	}
	lacks, err := ss.missingGrantStatements(ctx, []grant{schedulerGrant})
	if err != nil || len(lacks) == 0 {
		return "", err
	}
	return "set event_scheduler=ON at runtime and in the option file; or run as root on the primary: " + lacks[0], nil
}

// StartScheduler turns the event scheduler on until the server's next start.
func (s *Server) StartScheduler(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		on, err := ss.queryScalar(ctx, "read event_scheduler", "SELECT @@GLOBAL.event_scheduler AS answer")
		if err != nil || isYes(on) {
			return err
		}
		return ss.exec(ctx, changeTimeout, "start the event scheduler", "SET GLOBAL event_scheduler = ON")
	})
}

// SetEventsEnabled enables these events on this server alone, or leaves them to a source. It must accept
// writes. One that is gone is passed over.
func (s *Server) SetEventsEnabled(ctx context.Context, events []state.Event, run bool) error {
	if len(events) == 0 {
		return nil
	}
	return s.withSession(ctx, func(ss *session) error {
		defer ss.disconnect()
		rows, err := ss.listEvents(ctx, !run)
		status := "ENABLE"
		if !run {
			status = ss.version.disableOnReplicaClause()
		}
		for _, r := range rows {
			if slices.Contains(events, eventOf(r)) {
				err = errors.Join(err, ss.alterEvent(ctx, r, status, false), r.err())
			}
		}
		return err
	})
}

// disableEvents writes to the table of events itself. ALTER EVENT would give
// each the character set and collation of this session (seen on 10.11), and
// with it another meaning to what is quoted in its body; the server is private,
// so its scheduler has no events in memory.
func (mariaDB) disableEvents(ctx context.Context, ss *session) (int, error) {
	const what, enabled = "list events", "SELECT COUNT(*) AS n FROM mysql.event WHERE status = 'ENABLED'"
	r, err := ss.one(ctx, what, enabled)
	if err != nil {
		return 0, err
	}
	count := r.int("n")
	if count == 0 || r.err() != nil {
		return 0, r.err()
	}
	if err := ss.exec(ctx, changeTimeout, "disable events",
		"UPDATE mysql.event SET status = 'SLAVESIDE_DISABLED' WHERE status = 'ENABLED'"); err != nil {
		return 0, err
	}
	if r, err = ss.one(ctx, what, enabled); err != nil {
		return 0, err
	}
	if left := r.int("n"); left > 0 || r.err() != nil {
		return 0, fmt.Errorf("disable events: %d are still enabled", left)
	}
	return count, nil
}
