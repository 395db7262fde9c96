package mysqlsim

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// newTable returns a table whose column names are separated by spaces.
func newTable(columns string, rows ...[]sqleval.Value) sqleval.Result {
	return sqleval.Result{Columns: strings.Fields(columns), Rows: rows}
}

func (ss *session) show(p *parser) (reply, error) {
	s := ss.server
	var table sqleval.Result
	var err error
	switch {
	case p.accept("GLOBAL", "VARIABLES"), p.accept("VARIABLES"):
		table = s.variableTable("Variable_name Value", false, nil)
	case p.accept("GLOBAL", "STATUS"), p.accept("STATUS"):
		table = newTable("Variable_name Value", ss.status()...)
	case p.accept("PROCESSLIST"), p.accept("FULL", "PROCESSLIST"):
		table = ss.processList("Id User Host db Command Time State Info")
	case p.accept("BINARY", "LOGS"):
		table, err = s.showBinaryLogs()
	case p.accept("BINLOG", "EVENTS", "IN"):
		table, err = s.showBinlogEvents(p)
	case p.accept("REPLICA", "STATUS"), s.engine == MariaDB && (p.accept("SLAVE", "STATUS") || p.accept("ALL", "SLAVES", "STATUS")):
		// MariaDB's I/O thread keeps the mutex that this needs while it waits for disk space.
		err = ss.await(ss.state, forever, func() bool { return s.engine == MySQL || !s.relayFile.waitsForSpace })
		table = s.replicaStatus()
	case s.engine == MySQL && p.accept("REPLICAS"), s.engine == MariaDB && p.accept("SLAVE", "HOSTS"):
		table = s.showReplicas()
	case s.engine == MySQL && p.accept("BINARY", "LOG", "STATUS"), s.engine == MariaDB && p.accept("MASTER", "STATUS"):
		table = s.showBinlogStatus()
	default:
		return ss.catalogShow(p)
	}

	if err == nil {
		table, err = sqleval.Filter(table, p.rest(), ss)
	}
	return reply{Result: table}, err
}

// status returns the names and values of the status variables.
func (ss *session) status() (rows [][]sqleval.Value) {
	s := ss.server
	add := func(name string, value sqleval.Value) { rows = append(rows, []sqleval.Value{name, textOf(value)}) }
	add("Uptime", strconv.FormatUint(uint64(time.Now().Unix()-s.startedAt.Unix()), 10)) // by the wall clock, and unsigned
	add("Threads_connected", s.connections())
	add("Innodb_buffer_pool_load_status", "Buffer pool(s) load completed")
	add("Com_install_plugin", s.counters["Com_install_plugin"])
	add("Com_uninstall_plugin", "0")
	for _, name := range pick(s.engine,
		[]string{"Com_replica_stop", "Com_change_replication_source"},
		[]string{"Com_stop_slave", "Com_stop_all_slaves", "Com_change_master", "Com_reset"}) {
		add(name, s.counters[name])
	}

	if s.engine == MariaDB || s.plugins["rpl_semi_sync_source"] != "" {
		prefix := pick(s.engine, "Rpl_semi_sync_source_", "Rpl_semi_sync_master_")
		add(prefix+"clients", int64(len(s.semiSyncClients())))
		add(prefix+"no_tx", s.semiSync.noTx)
		add(prefix+"status", onOff(s.semiSync.active))
		add(prefix+"wait_sessions", int64(s.semiSync.waiting))
		add(prefix+"yes_tx", s.semiSync.yesTx)
	}
	if s.engine == MariaDB || s.plugins["rpl_semi_sync_replica"] != "" {
		add(pick(s.engine, "Rpl_semi_sync_replica_status", "Rpl_semi_sync_slave_status"), onOff(s.channel != nil && s.channel.semiSync))
	}

	if s.engine == MariaDB {
		at := s.data.committed
		if ss.tx != nil && ss.tx.snapshot != nil {
			at = ss.tx.snapshot.position
		}
		add("Binlog_snapshot_file", yesNo(s.isOn("log_bin"), s.logName(at.Log), ""))
		add("Binlog_snapshot_position", at.Offset)
		add("Innodb_buffer_pool_load_incomplete", off)
		add("Innodb_lsn_current", int64(len(s.data.history)))
		add("Rpl_status", yesNo(strings.EqualFold(s.text("init_rpl_role"), "SLAVE"), "IDLE_SLAVE", "AUTH_MASTER"))
	}
	return rows
}

// processList returns the first columns of the process list, under the given names.
func (ss *session) processList(columns string) sqleval.Result {
	list := newTable(columns)
	for _, other := range ss.server.sessions {
		if other.user != ss.user && !ss.account.has("PROCESS") {
			continue
		}
		row := []sqleval.Value{
			other.idValue(), other.user, other.address, nullIfEmpty(other.schema), other.shownCommand(), other.age(), other.state,
			nullIfEmpty(other.query), int64(other.queryID), other.idValue(), //nolint:gosec // ids are small
		}
		list.Rows = append(list.Rows, row[:len(list.Columns)])
	}
	return list
}

func (ss *session) idValue() int64 { return int64(ss.id) } //nolint:gosec // ids are small

func (ss *session) age() int64 { return int64(time.Since(ss.since).Seconds()) }

func (ss *session) shownCommand() string { return yesNo(ss.killed, "Killed", ss.command) }

func nullIfEmpty(text string) sqleval.Value {
	if text == "" {
		return nil
	}
	return text
}

// awaitBinlogMutex blocks MariaDB's statements that read the state of the binary log while a group commit holds it.
func (s *Server) awaitBinlogMutex() {
	if s.engine == MariaDB {
		s.waitUntil(forever, func() bool { return !s.binlog.busy })
	}
}

func (s *Server) showBinaryLogs() (sqleval.Result, error) {
	list := newTable("Log_name File_size" + pick(s.engine, " Encrypted", ""))
	if !s.isOn("log_bin") {
		return list, sqlError(1381, "You are not using binary logging")
	}
	s.awaitBinlogMutex()
	for _, log := range s.binlog.logs {
		list.Rows = append(list.Rows, []sqleval.Value{s.logName(log.number), log.size, "No"}[:len(list.Columns)])
	}
	return list, nil
}

func (s *Server) showBinlogStatus() sqleval.Result {
	status := newTable("File Position Binlog_Do_DB Binlog_Ignore_DB" + pick(s.engine, " Executed_Gtid_Set", ""))
	if s.isOn("log_bin") {
		s.awaitBinlogMutex()
		end := s.binlog.end()
		row := []sqleval.Value{s.logName(end.Log), end.Offset, "", "", printMySQLSet(s.data.executed)}
		status.Rows = append(status.Rows, row[:len(status.Columns)])
	}
	return status
}

// showBinlogEvents lists the two events with which a log of MySQL begins. Later ones are not modelled.
func (s *Server) showBinlogEvents(p *parser) (sqleval.Result, error) {
	name := p.name()
	if s.engine != MySQL || !p.accept("LIMIT") || p.name() != "2" {
		return sqleval.Result{}, p.unexpected()
	}
	i := s.findLog(name)
	if i < 0 {
		return sqleval.Result{}, sqlError(1220, "Error when executing command SHOW BINLOG EVENTS: Could not find target log")
	}
	return newTable("Log_name Event_type Info",
		[]sqleval.Value{name, "Format_desc", "Server ver: " + s.engine.Version() + ", Binlog ver: 4"},
		[]sqleval.Value{name, "Previous_gtids", printMySQLSet(s.binlog.logs[i].previous.set)}), nil
}

func (s *Server) showReplicas() sqleval.Result {
	list := newTable(pick(s.engine, "Server_Id Host Port Source_Id Replica_UUID", "Server_id Host Port Master_id"))
	for _, ss := range s.sessions {
		if ss.dump == nil || ss.killed {
			continue
		}
		r := ss.dump.request
		host := cmp.Or(r.Host, pick(s.engine, "", ss.host()))
		list.Rows = append(list.Rows, []sqleval.Value{int64(r.ServerID), host, r.Port, s.number("server_id"), r.UUID}[:len(list.Columns)])
	}
	slices.SortFunc(list.Rows, func(a, b []sqleval.Value) int { return cmp.Compare(numberIn(a[0]), numberIn(b[0])) })
	return list
}
