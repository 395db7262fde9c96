package mysqlsim

import "resilver/watchdog/mysql/mysqlsim/sqleval"

func (ss *session) catalogTable(schema, name string) (sqleval.Result, error) {
	return sqleval.Result{}, unknown("the table %s.%s", schema, name)
}

func (ss *session) catalogFunction(name string, _ []sqleval.Value) (sqleval.Value, error) {
	return nil, unknown("the function %s", name)
}

func (ss *session) catalogShow(p *parser) (reply, error) { return reply{}, p.unexpected() }
