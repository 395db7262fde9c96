package mysqlsim

import (
	"maps"
	"slices"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// Table implements [sqleval.Env].
func (ss *session) Table(schema, name string) (sqleval.Result, error) {
	s := ss.server
	qualified := schema + "." + name
	switch qualified {
	case "information_schema.processlist":
		return ss.processList("ID USER HOST DB COMMAND TIME STATE INFO" + pick(s.engine, "", " QUERY_ID TID")), nil
	case "information_schema.innodb_trx":
		return s.innodbTransactions(), nil
	}

	if table := pick(s.engine, ss.mysqlTable, ss.mariadbTable)(qualified); table.Columns != nil {
		return table, nil
	}
	return ss.catalogTable(schema, name)
}

func (ss *session) mariadbTable(name string) (table sqleval.Result) {
	s := ss.server
	switch name {
	case "information_schema.global_variables":
		return s.variableTable("VARIABLE_NAME VARIABLE_VALUE", true, nil)
	case "information_schema.system_variables":
		return s.variableTable("VARIABLE_NAME GLOBAL_VALUE GLOBAL_VALUE_ORIGIN GLOBAL_VALUE_PATH", true, s.describeOrigin)
	case "information_schema.global_status":
		table = newTable("VARIABLE_NAME VARIABLE_VALUE", ss.status()...)
		for _, row := range table.Rows {
			row[0] = strings.ToUpper(textOf(row[0]))
		}
	}
	return table
}

func (ss *session) mysqlTable(name string) (table sqleval.Result) {
	s := ss.server
	switch name {
	case "performance_schema.global_variables":
		return s.variableTable("VARIABLE_NAME VARIABLE_VALUE", false, nil)
	case "performance_schema.variables_info":
		return s.variableTable("VARIABLE_NAME CURRENT_VALUE VARIABLE_SOURCE VARIABLE_PATH", false, s.describeOrigin)
	case "performance_schema.global_status":
		return newTable("VARIABLE_NAME VARIABLE_VALUE", ss.status()...)
	case "performance_schema.persisted_variables":
		table = newTable("VARIABLE_NAME VARIABLE_VALUE")
		for _, name := range slices.Sorted(maps.Keys(s.persisted)) {
			table.Rows = append(table.Rows, []sqleval.Value{name, s.persisted[name]})
		}
		return table
	case "performance_schema.processlist":
		return ss.processList("ID USER HOST DB COMMAND TIME STATE INFO")
	case "performance_schema.threads":
		return s.threads()
	case "performance_schema.metadata_locks":
		return s.metadataLocks()
	case "performance_schema.events_statements_current":
		return s.currentStatements()
	case "performance_schema.clone_status", "performance_schema.clone_progress":
		return s.cloneTable()
	}
	return s.replicationTable(name)
}

func (s *Server) innodbTransactions() sqleval.Result {
	table := newTable("trx_id trx_mysql_thread_id trx_state trx_started trx_rows_modified")
	for _, ss := range s.sessions {
		if tx := ss.tx; tx != nil && (tx.snapshot != nil || len(tx.locked) > 0 || ss.writing) {
			table.Rows = append(table.Rows, []sqleval.Value{
				tx.began.UnixNano() + ss.idValue(), ss.idValue(), yesNo(ss.state == stateRowLock, "LOCK WAIT", "RUNNING"),
				tx.began.UTC().Format(time.DateTime), int64(len(tx.changes)),
			})
		}
	}
	return table
}

// threads returns performance_schema.threads. A thread has the id of its session.
func (s *Server) threads() sqleval.Result {
	table := newTable("THREAD_ID NAME PROCESSLIST_ID PROCESSLIST_USER PROCESSLIST_HOST PROCESSLIST_COMMAND PROCESSLIST_TIME PROCESSLIST_STATE PROCESSLIST_INFO")
	names := [...]string{roleClient: "one_connection", roleReceiver: "replica_io", roleApplier: "replica_sql"}
	for _, ss := range s.sessions {
		table.Rows = append(table.Rows, []sqleval.Value{
			ss.idValue(), "thread/sql/" + names[ss.role], ss.idValue(), ss.user, ss.host(), ss.shownCommand(), ss.age(),
			nullIfEmpty(ss.state), nullIfEmpty(ss.query),
		})
	}
	return table
}

func (s *Server) metadataLocks() sqleval.Result {
	table := newTable("OWNER_THREAD_ID OBJECT_TYPE LOCK_TYPE LOCK_DURATION LOCK_STATUS")
	for _, ss := range s.sessions {
		add := func(held bool, object, kind, duration, status string) {
			if held {
				table.Rows = append(table.Rows, []sqleval.Value{ss.idValue(), object, kind, duration, status})
			}
		}
		add(ss.readLock != lockFree, "GLOBAL", "SHARED", "EXPLICIT", yesNo(ss.readLock == lockHeld, "GRANTED", "PENDING"))
		add(ss.backupStage != stageNone, "BACKUP LOCK", "SHARED", "EXPLICIT", "GRANTED")
		add(ss.writing, "GLOBAL", "INTENTION_EXCLUSIVE", "STATEMENT", "GRANTED")
		add(ss.tx != nil && (ss.writing || len(ss.tx.locked) > 0), "TABLE", "SHARED_WRITE", "TRANSACTION", "GRANTED")
	}
	return table
}

func (s *Server) currentStatements() sqleval.Result {
	table := newTable("THREAD_ID EVENT_NAME NESTING_EVENT_ID")
	for _, ss := range s.sessions {
		if ss.query != "" {
			table.Rows = append(table.Rows, []sqleval.Value{ss.idValue(), "statement/sql/" + strings.ToLower(firstWord(ss.query)), nil})
		}
	}
	return table
}

// Call implements [sqleval.Env].
func (ss *session) Call(name string, args []sqleval.Value) (sqleval.Value, error) {
	s := ss.server
	switch {
	case name == "connection_id":
		return ss.idValue(), nil
	case name == "version":
		return s.engine.Version(), nil
	case name == "user":
		return ss.user + "@" + ss.host(), nil
	case name == "current_user":
		return ss.account.user + "@" + ss.account.host, nil
	case name == "database":
		return nullIfEmpty(ss.schema), nil
	case name == "sleep" && len(args) == 1:
		duration, err := time.ParseDuration(textOf(args[0]) + "s")
		_ = ss.await("User sleep", duration, func() bool { return false })
		return boolValue(ss.interrupted), err
	case s.engine == MySQL && (name == "gtid_subset" || name == "gtid_subtract") && len(args) == 2:
		return gtidFunction(name, textOf(args[0]), textOf(args[1]))
	case s.engine == MariaDB && name == "binlog_gtid_pos" && len(args) == 2:
		i := s.findLog(textOf(args[0]))
		if i < 0 || numberIn(args[1]) > s.binlog.logs[i].size {
			return nil, nil
		}
		return s.binlog.logs[i].gtidsAt(numberIn(args[1])).state.position().String(), nil
	}
	return nil, unknown("the function %s", name)
}

func gtidFunction(name, firstText, secondText string) (sqleval.Value, error) {
	first, err := parseMySQLSet(firstText)
	if err != nil {
		return nil, err
	}
	second, err := parseMySQLSet(secondText)
	if name == "gtid_subset" {
		return boolValue(first.Subset(second)), err
	}
	return printMySQLSet(first.Subtract(second)), err
}
