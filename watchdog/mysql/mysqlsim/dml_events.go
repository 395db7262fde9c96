package mysqlsim

// There are no scheduled events. The sidecar still sends these statements, to find out which locks are held.

// updateEvents runs UPDATE mysql.event, which read_only and the global read lock stop.
func (ss *session) updateEvents() error {
	if err := ss.requireOnTable("UPDATE", "mysql", "event"); err != nil {
		return err
	}
	return ss.write(func() error { return nil })
}

// alterEvent runs ALTER EVENT, which waits for a backup lock before it looks for the event.
func (ss *session) alterEvent(p *parser) error {
	name := p.name()
	if p.accept(".") {
		name = p.name()
	}
	return ss.writeDDL(func() error { return sqlError(1539, "Unknown event '%s'", name) })
}
