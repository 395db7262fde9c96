package mysqlsim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// scheduledEvent is an event of the schema shop. It never runs, and every schedule counts as daily.
type scheduledEvent struct {
	Name       string
	Definer    string // user@host
	Status     string
	Originator uint32
	Body       string
}

const eventEnabled = "ENABLED"

// replicatedEventStatus is the status of an event that replication has created or changed.
func replicatedEventStatus(engine Engine) string {
	return pick(engine, "REPLICA_SIDE_DISABLED", "SLAVESIDE_DISABLED")
}

// eventStatement is CREATE EVENT or ALTER EVENT. Its strings are empty if the statement leaves them out.
type eventStatement struct {
	creates      bool
	user, host   string // the definer
	schema, name string
	clauses      string // all that follows the name
	status, body string
}

// parseEventStatement returns false for any other statement, and for clauses that are not modelled.
func parseEventStatement(engine Engine, text string) (e eventStatement, ok bool) {
	if word := firstWord(text); word != "CREATE" && word != "ALTER" {
		return e, false
	}
	p, err := newParser(text)
	if err != nil {
		return e, false
	}
	e.creates = isKeyword(p.next(), "CREATE")
	if p.accept("DEFINER", "=") {
		e.user, e.host = p.accountName()
	}
	if !p.accept("EVENT") {
		return e, false
	}
	if e.name = p.name(); p.accept(".") {
		e.schema, e.name = e.name, p.name()
	}

	e.clauses = p.rest()
	p.accept("ON", "SCHEDULE", "EVERY")
	if p.isAt(sqleval.Number) {
		p.next()
		p.accept("DAY")
	}
	switch {
	case p.accept("ENABLE"):
		e.status = eventEnabled
	case p.accept("DISABLE", "ON", pick(engine, "REPLICA", "SLAVE")):
		e.status = replicatedEventStatus(engine)
	case p.accept("DISABLE"):
		e.status = "DISABLED"
	}
	if p.accept("DO") {
		e.body = p.rest()
		return e, true
	}
	return e, p.end() == nil
}

// String returns the statement for the binary log, which depends on no session.
func (e eventStatement) String() string {
	return fmt.Sprintf("%s DEFINER=`%s`@`%s` EVENT `%s`.`%s` %s", yesNo(e.creates, "CREATE", "ALTER"), e.user, e.host, e.schema, e.name, e.clauses)
}

func (d *database) indexOfEvent(name string) int {
	return slices.IndexFunc(d.events, func(event scheduledEvent) bool { return event.Name == name })
}

// checkEventStatement returns the error with which a statement fails.
func (d *database) checkEventStatement(e eventStatement) error {
	exists := e.schema == userSchema && d.indexOfEvent(e.name) >= 0
	switch {
	case e.creates && e.schema != userSchema:
		return unknown("an event in the schema %q", e.schema)
	case e.creates && exists:
		return sqlError(1537, "Event '%s' already exists", e.name)
	case !e.creates && !exists:
		return sqlError(1539, "Unknown event '%s'", e.name)
	}
	return nil
}

func (d *database) applyEventStatement(e eventStatement, originator uint32, replicated bool) {
	if d.checkEventStatement(e) != nil {
		return
	}
	d.events = slices.Clone(d.events) // a copy of the database may share it
	if e.creates {
		d.events = append(d.events, scheduledEvent{Name: e.name, Status: eventEnabled})
	}

	event := &d.events[d.indexOfEvent(e.name)]
	event.Definer = e.user + "@" + e.host
	event.Originator = originator
	event.Body = cmp.Or(e.body, event.Body)
	event.Status = cmp.Or(e.status, event.Status)
	if replicated {
		event.Status = replicatedEventStatus(d.engine)
	}
}

// runEventStatement waits for a backup lock before it looks for the event. The sidecar finds such locks that way.
func (ss *session) runEventStatement(e eventStatement) error {
	e.schema = cmp.Or(e.schema, ss.schema)
	if e.user == "" {
		e.user, e.host = ss.account.user, ss.account.host
	}
	return ss.writeDDL(func() error {
		if err := ss.server.data.checkEventStatement(e); err != nil {
			return err
		}
		return ss.commitUnderLock(binlogfile.Transaction{Statement: e.String()})
	})
}

// updateEvents runs MariaDB's UPDATE mysql.event, which read_only and the global read lock stop.
func (ss *session) updateEvents(p *parser) error {
	if err := ss.requireOnTable("UPDATE", "mysql", "event"); err != nil {
		return err
	}
	if !p.accept("SET", "status", "=") {
		return p.unexpected()
	}
	status := p.textUntil("WHERE")

	return ss.write(func() error {
		changed, err := sqleval.Select("SELECT name, "+status+" FROM mysql.event WHERE "+p.rest(), ss)
		if err != nil || len(changed.Rows) == 0 {
			return err
		}
		if ss.writesBinlog() {
			return unknown("row events for mysql.event")
		}

		data := ss.server.data
		events := slices.Clone(data.events)
		for _, row := range changed.Rows {
			events[data.indexOfEvent(textOf(row[0]))].Status = strings.ToUpper(textOf(row[1]))
		}
		ss.server.store(record{Events: &events})
		return nil
	})
}

// eventRows returns the rows of information_schema.EVENTS. mysql.event has the same under other names.
func eventRows(ss *session) (rows [][]sqleval.Value) {
	const collation = "utf8mb4_general_ci"
	for _, e := range ss.server.data.events {
		rows = append(rows, []sqleval.Value{
			userSchema, e.Name, e.Definer, e.Status, int64(e.Originator), e.Body, "utf8mb4", collation, collation,
			"2000-01-01 00:00:00", nil, nil, "+00:00", "1", "DAY", "NOT PRESERVE",
		})
	}
	return rows
}

func (d *database) enabledEvents() (names []string) {
	for _, event := range d.events {
		if event.Status == eventEnabled {
			names = append(names, event.Name)
		}
	}
	return names
}
