package mysqlsim

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// rowBuilder builds a table that has one row.
type rowBuilder struct {
	columns []string
	values  []sqleval.Value
}

// add adds columns, whose names are separated by spaces, with their values.
func (b *rowBuilder) add(columns string, values ...sqleval.Value) {
	b.columns = append(b.columns, strings.Fields(columns)...)
	b.values = append(b.values, values...)
}

// table returns the table, with its row only if exists is true.
func (b *rowBuilder) table(exists bool) sqleval.Result {
	table := sqleval.Result{Columns: b.columns}
	if exists {
		table.Rows = [][]sqleval.Value{b.values}
	}
	return table
}

// shownChannel returns the channel, or a blank one from which a table without rows gets its columns.
func (s *Server) shownChannel() *channel {
	if s.channel == nil {
		return &channel{}
	}
	return s.channel
}

func (t *replicaThread) state() string {
	if !t.running() {
		return ""
	}
	return t.session.state
}

// lag returns Seconds_Behind_Source.
func (c *channel) lag() sqleval.Value {
	switch {
	case !c.applier.running(), len(c.relay) == 0 && !c.connected:
		return nil
	case len(c.relay) == 0:
		return int64(0)
	}
	return int64(max(0, time.Since(c.relay[0].Transaction.Time).Seconds()))
}

// replicaStatus returns SHOW REPLICA STATUS.
func (s *Server) replicaStatus() sqleval.Result {
	c := s.shownChannel()
	o := c.options
	var b rowBuilder
	b.add("Replica_IO_State Source_Host Source_User Source_Port Connect_Retry",
		yesNo(s.relayFile.waitsForSpace, "Waiting for disk space", c.receiver.state()), o["HOST"], o["USER"], o.number("PORT"), o.number("CONNECT_RETRY"))
	b.add("Source_Log_File Read_Source_Log_Pos Relay_Source_Log_File Exec_Source_Log_Pos Relay_Log_Space",
		c.read.LogName, max(4, c.read.End.Offset), c.applied.LogName, c.applied.End.Offset, int64(256*(1+len(c.relay))))
	b.add("Relay_Log_File Relay_Log_Pos", filepath.Base(s.relayLogPath()), s.relayFile.size)
	if len(c.relay) > 0 {
		b.values[len(b.values)-1] = c.relay[0].relayOffset
	}
	b.add("Replica_IO_Running Replica_SQL_Running Replica_SQL_Running_State",
		yesNo(c.connected, "Yes", yesNo(c.receiver.running(), "Connecting", "No")), yesNo(c.applier.running(), "Yes", "No"), c.applier.state())
	b.add("Replicate_Do_DB Replicate_Ignore_DB Replicate_Do_Table Replicate_Ignore_Table Replicate_Wild_Do_Table Replicate_Wild_Ignore_Table Replicate_Rewrite_DB")
	for _, name := range filterNames {
		b.add("", s.filters[name].rule)
	}
	b.add("Last_Errno Last_Error Last_IO_Errno Last_IO_Error Last_SQL_Errno Last_SQL_Error",
		c.applier.errno, c.applier.message, c.receiver.errno, c.receiver.message, c.applier.errno, c.applier.message)
	b.add("Source_SSL_Allowed Source_SSL_Verify_Server_Cert", yesNo(o["SSL"] == "1", "Yes", "No"), yesNo(o["SSL_VERIFY_SERVER_CERT"] == "1", "Yes", "No"))
	b.add("Source_SSL_CA_File Source_SSL_CA_Path Source_SSL_Cert Source_SSL_Cipher Source_SSL_Key Source_SSL_Crl Source_SSL_Crlpath",
		o["SSL_CA"], o["SSL_CAPATH"], o["SSL_CERT"], o["SSL_CIPHER"], o["SSL_KEY"], o["SSL_CRL"], o["SSL_CRLPATH"])
	b.add("Seconds_Behind_Source SQL_Delay Source_Server_Id Replicate_Ignore_Server_Ids", c.lag(), o.number("DELAY"), int64(c.source.ServerID), "")

	if s.engine == MySQL {
		b.add("Channel_Name Source_UUID Source_Retry_Count Auto_Position Retrieved_Gtid_Set Executed_Gtid_Set",
			"", c.source.UUID, o.number("RETRY_COUNT"), o.number("AUTO_POSITION"), printMySQLSet(c.retrieved), printMySQLSet(s.data.executed))
		return b.table(s.channel != nil)
	}

	b.add("Connection_name Using_Gtid Gtid_IO_Pos Gtid_Slave_Pos Slave_heartbeat_period Replicate_Do_Domain_Ids Replicate_Ignore_Domain_Ids",
		"", map[string]string{"slave_pos": "Slave_Pos", "current_pos": "Current_Pos", "no": "No"}[o["USE_GTID"]],
		c.ioPos.String(), s.data.slavePos.String(), fmt.Sprintf("%.3f", o.seconds("HEARTBEAT_PERIOD").Seconds()), "", "")
	for i, name := range b.columns {
		b.columns[i] = strings.Replace(strings.Replace(name, "Source", "Master", 1), "Replica_", "Slave_", 1)
	}
	return b.table(s.channel != nil)
}

// replicationTable returns one of MySQL's tables about replication. It has no columns if the name is of no such table.
func (s *Server) replicationTable(name string) sqleval.Result {
	c := s.shownChannel()
	o := c.options
	var b rowBuilder
	switch name {
	case "mysql.slave_master_info":
		b.addConnectionOptions(o)
	case "mysql.slave_relay_log_info":
		b.add("Channel_name Sql_delay Require_row_format Require_table_primary_key_check Privilege_checks_username Privilege_checks_hostname",
			"", o.number("DELAY"), o.number("REQUIRE_ROW_FORMAT"), o["REQUIRE_TABLE_PRIMARY_KEY_CHECK"], nil, nil)
		b.add("Assign_gtids_to_anonymous_transactions_type Assign_gtids_to_anonymous_transactions_value", o["ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS"], "")
	case "performance_schema.replication_connection_status":
		b.addThread(&c.receiver, yesNo(c.connected, on, "CONNECTING"))
		b.add("RECEIVED_TRANSACTION_SET SOURCE_UUID", printMySQLSet(c.retrieved), c.source.UUID)
	case "performance_schema.replication_applier_status_by_coordinator":
		b.addThread(&c.applier, on)
		b.add("PROCESSING_TRANSACTION", "")
	case "performance_schema.replication_applier_status_by_worker":
		b.addThread(&c.applier, on)
		b.add("APPLYING_TRANSACTION", "")
		if c.applier.errno != 0 && len(c.relay) > 0 {
			b.values[len(b.values)-1] = gtidText(*c.relay[0].Transaction)
		}
	case "performance_schema.replication_applier_filters":
		return s.filterTable()
	case "performance_schema.replication_group_members":
		return newTable("MEMBER_ID MEMBER_HOST MEMBER_STATE")
	}
	return b.table(s.channel != nil)
}

func (b *rowBuilder) addConnectionOptions(o sourceOptions) {
	b.add("Channel_name Host Port User_name User_password Enabled_auto_position Connect_retry Retry_count Heartbeat Bind Network_namespace",
		"", o["HOST"], o.number("PORT"), o["USER"], o["PASSWORD"], o.number("AUTO_POSITION"), o.number("CONNECT_RETRY"), o.number("RETRY_COUNT"),
		o.seconds("HEARTBEAT_PERIOD").Seconds(), o["BIND"], o["NETWORK_NAMESPACE"])
	b.add("Enabled_ssl Ssl_verify_server_cert Ssl_ca Ssl_capath Ssl_cert Ssl_key Ssl_cipher Ssl_crl Ssl_crlpath Tls_version Tls_ciphersuites",
		o.number("SSL"), o.number("SSL_VERIFY_SERVER_CERT"), o["SSL_CA"], o["SSL_CAPATH"], o["SSL_CERT"], o["SSL_KEY"], o["SSL_CIPHER"],
		o["SSL_CRL"], o["SSL_CRLPATH"], o["TLS_VERSION"], nullIfEmpty(o["TLS_CIPHERSUITES"]))
	b.add("Get_public_key Public_key_path Master_compression_algorithm Master_zstd_compression_level Source_connection_auto_failover Gtid_only Ignored_server_ids",
		o.number("GET_SOURCE_PUBLIC_KEY"), o["PUBLIC_KEY_PATH"], o["COMPRESSION_ALGORITHMS"], o.number("ZSTD_COMPRESSION_LEVEL"),
		o.number("CONNECTION_AUTO_FAILOVER"), o.number("GTID_ONLY"), "0")
}

func (b *rowBuilder) addThread(t *replicaThread, runningState string) {
	var id sqleval.Value
	if t.running() {
		id = t.session.idValue()
	}
	b.add("CHANNEL_NAME THREAD_ID SERVICE_STATE LAST_ERROR_NUMBER LAST_ERROR_MESSAGE LAST_ERROR_TIMESTAMP",
		"", id, yesNo(t.running(), runningState, off), t.errno, t.message, timestamp(t.failedAt))
}

func timestamp(at time.Time) string {
	return yesNo(at.IsZero(), "0000-00-00 00:00:00.000000", at.UTC().Format("2006-01-02 15:04:05.000000"))
}

func (s *Server) filterTable() sqleval.Result {
	table := newTable("CHANNEL_NAME FILTER_NAME FILTER_RULE CONFIGURED_BY")
	for _, name := range filterNames {
		if f, found := s.filters[name]; found {
			table.Rows = append(table.Rows, []sqleval.Value{"", strings.ToUpper(name), f.rule, f.configuredBy})
		}
	}
	return table
}
