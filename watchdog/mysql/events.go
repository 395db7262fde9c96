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

// DisableEvents gives every enabled scheduled event of a temporary mysqld the status DISABLE ON REPLICA, which
// replicated events have. It returns how many events it has changed. The events keep their definers.
//
// A clone of the primary has its events enabled. On a replica they would run even under read_only, and create errant
// transactions.
func (s *Server) DisableEvents(ctx context.Context) (int, error) {
	return inSandboxSession(ctx, s, "disable events", func(ss *session) (int, error) {
		return ss.version.disableEvents(ctx, ss)
	})
}

// disableEvents gives each enabled scheduled event of a temporary mysqld the status DISABLE ON REPLICA, checks that
// none is left enabled, and returns how many it has changed.
func (d mySQL) disableEvents(ctx context.Context, ss *session) (int, error) {
	// Without the EVENT privilege, the server would return an empty list and no error.
	if err := ss.requirePrivilege(ctx, "EVENT"); err != nil {
		return 0, fmt.Errorf("disable events: %w", err)
	}
	enabled, err := ss.listEnabledEvents(ctx)
	if err != nil {
		return 0, err
	}
	if len(enabled) > 0 {
		defer ss.disconnect() // alterEvent changes the session's settings
	}

	// alterEvent also changes server_id, so that is saved and restored.
	saved, err := ss.queryRow(ctx, "read server_id", "SELECT @@GLOBAL.server_id AS id")
	if err != nil {
		return 0, err
	}
	for _, event := range enabled {
		if err := errors.Join(ss.alterEvent(ctx, event, d.disableOnReplicaClause(), true), event.err()); err != nil {
			return 0, err
		}
	}
	if err := ss.exec(ctx, changeTimeout, "restore server_id", "SET GLOBAL server_id = ?", saved.unsigned("id")); err != nil {
		return 0, err
	}

	stillEnabled, err := ss.listEnabledEvents(ctx)
	if err != nil {
		return 0, err
	}
	if len(stillEnabled) > 0 {
		return 0, fmt.Errorf("disable events: %d are still enabled", len(stillEnabled))
	}
	return len(enabled), nil
}

// disableOnReplicaClause returns the clause of ALTER EVENT that gives a scheduled event the disabled status of a
// replicated event.
func (d mySQL) disableOnReplicaClause() string {
	return d.firstSupported("DISABLE ON REPLICA", "DISABLE ON SLAVE")
}

// disableOnReplicaClause returns the clause of ALTER EVENT that gives a scheduled event the disabled status of a
// replicated event.
func (mariaDB) disableOnReplicaClause() string { return "DISABLE ON SLAVE" }

const alterEventPrefix = "ALTER DEFINER = "

// alterEvent changes the status of an event, given as a row of listEvents, and keeps its other attributes. The session
// must not be reused afterwards.
//
// ALTER EVENT overwrites an event's character set, collations and originator (a server_id) with those of the session
// (seen on 9.7 and 10.11). The unchanged body could then mean something else, so the session first adopts the event's
// settings. With keepOriginator it also sets the global server_id to the event's originator, and does not restore it.
// Callers may set keepOriginator only on a temporary mysqld.
func (ss *session) alterEvent(ctx context.Context, event *row, status string, keepOriginator bool) error {
	definer := event.text("definer")
	schema := quote.Identifier(event.text("db"))
	name := quote.Identifier(event.text("name"))
	what := "alter event " + schema + "." + name
	account, ok := quoteDefiner(definer, ss.version.flavor)
	if !ok {
		return fmt.Errorf("%s: definer %q cannot be read", what, definer)
	}

	// The server will parse the statement in the event's character set. That can represent the event's name, but perhaps
	// not the schema's, so the schema is selected beforehand.
	for _, text := range []string{"SET NAMES utf8mb4", "USE " + schema} {
		if err := ss.exec(ctx, changeTimeout, what, text); err != nil {
			return err
		}
	}
	alter := alterEventPrefix + account + " EVENT " + name + " " + status
	charset := event.text("charset")
	converted, err := ss.queryRow(ctx, what, "SELECT CAST(CONVERT(? USING "+charset+") AS BINARY) AS text", alter)
	if err != nil {
		return err
	}

	if keepOriginator {
		if err := ss.exec(ctx, changeTimeout, what, "SET GLOBAL server_id = ?", event.unsigned("originator")); err != nil {
			return err
		}
	}
	adoptSettings := "SET SESSION character_set_client = " + charset +
		", collation_connection = " + event.text("collation") +
		", collation_database = " + event.text("db_collation")
	if err := ss.exec(ctx, changeTimeout, what, adoptSettings); err != nil {
		return err
	}
	return errors.Join(ss.exec(ctx, changeTimeout, what, converted.text("text")), converted.err())
}

// quoteDefiner quotes a definer of the form user@host for a statement. It returns false if there is no @.
func quoteDefiner(definer, flavor string) (string, bool) {
	user, host, found := strings.CutLast(definer, "@") // the user name may also contain an @
	if !found {
		return "", false
	}
	if host == "" && flavor == flavorMariaDB { // a MariaDB role has no host
		return quote.Identifier(user), true
	}
	return quote.Identifier(user) + "@" + quote.Identifier(host), true
}

func (ss *session) listEnabledEvents(ctx context.Context) (resultSet, error) {
	return ss.listEvents(ctx, true)
}

// listEvents returns the enabled scheduled events if its argument enabled is true, and otherwise the disabled ones.
func (ss *session) listEvents(ctx context.Context, enabled bool) (resultSet, error) {
	return ss.query(ctx, "list events", ss.version.syntax().listEvents, enabled)
}

// eventOf returns the schema and name of the scheduled event in a row of listEvents.
func eventOf(r *row) state.Event { return state.Event{Schema: r.text("db"), Name: r.text("name")} }

// readEventSettings adds the enabled events and the state of the event scheduler to settings. If the scheduler is off,
// it also records what an operator must do before resilver can start it. Missing privileges for events are an error on
// MySQL. On MariaDB, the GRANT statement for them is recorded in settings.
func (ss *session) readEventSettings(ctx context.Context, settings *model.PrimarySettings) error {
	if ss.version.flavor == flavorMySQL {
		// Without the EVENT privilege, MySQL would return an empty list and no error.
		if err := ss.requirePrivilege(ctx, "EVENT"); err != nil {
			return fmt.Errorf("list events: %w", err)
		}
	} else {
		missing, err := ss.missingGrantStatements(ctx, []grant{eventGrant})
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			settings.MissingGrant = missing[0]
		}
	}

	rows, err := ss.listEnabledEvents(ctx)
	for _, r := range rows {
		settings.Events = append(settings.Events, eventOf(r))
	}
	if err := errors.Join(err, rows.err()); err != nil {
		return err
	}

	scheduler, err := ss.queryScalar(ctx, "read event_scheduler", "SELECT @@GLOBAL.event_scheduler AS answer")
	settings.Scheduler = isYes(scheduler)
	if err != nil || settings.Scheduler {
		return err
	}
	settings.SchedulerFix, err = ss.describeSchedulerFix(ctx, scheduler)
	return err
}

// describeSchedulerFix returns instructions for an operator if resilver would be unable to start the event scheduler,
// and otherwise "". The setting argument is the value of event_scheduler.
func (ss *session) describeSchedulerFix(ctx context.Context, setting string) (string, error) {
	if strings.EqualFold(setting, "DISABLED") {
		return "remove event_scheduler=DISABLED from the option file and restart mysqld", nil
	}
	if ss.version.flavor != flavorMariaDB {
		return "", nil
	}
	missing, err := ss.missingGrantStatements(ctx, []grant{schedulerGrant})
	if err != nil || len(missing) == 0 {
		return "", err
	}
	return "set event_scheduler=ON at runtime and in the option file; or run as root on the primary: " + missing[0], nil
}

// StartScheduler turns the event scheduler on until the server's next start.
func (s *Server) StartScheduler(ctx context.Context) error {
	return s.withSession(ctx, func(ss *session) error {
		scheduler, err := ss.queryScalar(ctx, "read event_scheduler", "SELECT @@GLOBAL.event_scheduler AS answer")
		if err != nil || isYes(scheduler) {
			return err
		}
		return ss.exec(ctx, changeTimeout, "start the event scheduler", "SET GLOBAL event_scheduler = ON")
	})
}

// SetEventsEnabled enables the given scheduled events if the parameter enable is true. Otherwise it gives them the
// status DISABLE ON REPLICA. It writes nothing to the binary log. The server must be writable. Events that no longer
// exist are skipped.
func (s *Server) SetEventsEnabled(ctx context.Context, events []state.Event, enable bool) error {
	if len(events) == 0 {
		return nil
	}

	ss, err := s.session(ctx)
	if err != nil {
		return err
	}
	if ss, err = s.sessionForEvents(ctx, ss); err != nil {
		return err
	}
	defer ss.disconnect() // alterEvent changes the session's settings
	if err := ss.requireNoEventChange(ctx); err != nil {
		return err
	}

	status := "ENABLE"
	if !enable {
		status = ss.version.disableOnReplicaClause()
	}

	candidates, err := ss.listEvents(ctx, !enable)
	for _, event := range candidates {
		if slices.Contains(events, eventOf(event)) {
			err = errors.Join(err, ss.alterEvent(ctx, event, status, false), event.err())
		}
	}
	return err
}

// requireNoEventChange fails while one of resilver's own ALTER EVENT statements is still running, which may then undo a
// later one. It can outlast a KILL and the sidecar that sent it, for example on a full disk.
func (ss *session) requireNoEventChange(ctx context.Context) error {
	sessions, err := ss.processList(ctx)
	altersEvent := func(p processInfo) bool {
		return p.user == ss.server.opts.User && strings.HasPrefix(p.query, alterEventPrefix)
	}
	if slices.ContainsFunc(sessions, altersEvent) {
		return fmt.Errorf("alter events: %w: an earlier ALTER EVENT is still running", ErrStatementTimeout)
	}
	return err
}

// disableEvents gives each enabled scheduled event of a temporary mysqld the status SLAVESIDE_DISABLED, as on a
// replica. It returns how many events it has changed. It updates mysql.event directly, because ALTER EVENT would give
// each event the character set and collation of this session (seen on 10.11). That would change the meaning of the
// strings in the event's body. The direct update is safe because a temporary mysqld's scheduler has no events in
// memory.
func (mariaDB) disableEvents(ctx context.Context, ss *session) (int, error) {
	const countEnabled = "SELECT COUNT(*) AS n FROM mysql.event WHERE status = 'ENABLED'"
	before, err := ss.queryRow(ctx, "list events", countEnabled)
	if err != nil {
		return 0, err
	}
	count := before.int("n")
	if count == 0 || before.err() != nil {
		return 0, before.err()
	}

	err = ss.exec(ctx, changeTimeout, "disable events",
		"UPDATE mysql.event SET status = 'SLAVESIDE_DISABLED' WHERE status = 'ENABLED'")
	if err != nil {
		return 0, err
	}

	after, err := ss.queryRow(ctx, "list events", countEnabled)
	if err != nil {
		return 0, err
	}
	if stillEnabled := after.int("n"); stillEnabled > 0 || after.err() != nil {
		return 0, fmt.Errorf("disable events: %d are still enabled", stillEnabled)
	}
	return count, nil
}
