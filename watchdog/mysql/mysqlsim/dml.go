package mysqlsim

import "resilver/watchdog/mysql/mysqlsim/binlogfile"

// dataStatement runs INSERT INTO shop.table VALUES (id, v).
func (ss *session) dataStatement(p *parser) (reply, error) {
	if !p.accept("INSERT", "INTO", "shop", ".") {
		return reply{}, p.unexpected()
	}
	table := p.name()
	p.textUntil("VALUES")
	p.accept("(")
	row := binlogfile.Row{ID: numberIn(p.textUntil(",")), V: numberIn(p.textUntil(")"))}
	return reply{affected: 1}, ss.write(func() error {
		existing, err := ss.lockRow(table, row.ID)
		if existing != nil {
			return sqlError(1062, "Duplicate entry '%d' for key 'PRIMARY'", row.ID)
		}
		ss.change(binlogfile.RowChange{Schema: "shop", Table: table, After: &row})
		return err
	})
}
