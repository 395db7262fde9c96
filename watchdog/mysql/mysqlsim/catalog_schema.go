package mysqlsim

import (
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

var schemaNames = []string{"information_schema", "mysql", "performance_schema", userSchema, "sys"}

// schemaViews describe schemas, tables and stored programs. Every account sees all of them.
var schemaViews = map[string]catalogView{
	"information_schema.schemata": {columns: "SCHEMA_NAME", rows: schemaRows},
	"information_schema.tables": {
		columns: "TABLE_SCHEMA TABLE_NAME TABLE_TYPE ENGINE AVG_ROW_LENGTH DATA_LENGTH INDEX_LENGTH CREATE_OPTIONS",
		rows:    tableRows,
	},
	"information_schema.columns": {
		columns: `TABLE_SCHEMA TABLE_NAME COLUMN_NAME ORDINAL_POSITION IS_NULLABLE COLUMN_KEY DATA_TYPE COLUMN_TYPE
			NUMERIC_PRECISION NUMERIC_SCALE EXTRA GENERATION_EXPRESSION COLUMN_DEFAULT CHARACTER_MAXIMUM_LENGTH
			CHARACTER_OCTET_LENGTH DATETIME_PRECISION CHARACTER_SET_NAME COLLATION_NAME`,
		rows: columnRows,
	},
	"information_schema.statistics": {
		columns: "TABLE_SCHEMA TABLE_NAME INDEX_NAME NON_UNIQUE SEQ_IN_INDEX COLUMN_NAME COLLATION INDEX_TYPE SUB_PART EXPRESSION",
		rows:    rowPerUserTable("PRIMARY", int64(0), int64(1), "id", "A", "BTREE", nil, nil),
	},
	"information_schema.table_constraints": {
		columns: "TABLE_SCHEMA TABLE_NAME CONSTRAINT_NAME CONSTRAINT_TYPE",
		rows:    rowPerUserTable("PRIMARY", "PRIMARY KEY"),
	},
	"information_schema.partitions": {
		columns: "TABLE_SCHEMA TABLE_NAME PARTITION_NAME SUBPARTITION_NAME",
		rows:    rowPerUserTable(nil, nil),
	},

	"information_schema.referential_constraints": {columns: "CONSTRAINT_SCHEMA CONSTRAINT_NAME"},
	"information_schema.views":                   {columns: "TABLE_SCHEMA TABLE_NAME"},
	"information_schema.triggers":                {columns: "TRIGGER_SCHEMA TRIGGER_NAME"},
	"information_schema.routines":                {columns: "ROUTINE_SCHEMA ROUTINE_NAME DEFINER SECURITY_TYPE"},
	"mysql.proc":                                 {only: MariaDB, columns: "db name"},

	"information_schema.events": {
		columns: `EVENT_SCHEMA EVENT_NAME DEFINER STATUS ORIGINATOR EVENT_DEFINITION CHARACTER_SET_CLIENT COLLATION_CONNECTION
			DATABASE_COLLATION STARTS ENDS EXECUTE_AT TIME_ZONE INTERVAL_VALUE INTERVAL_FIELD ON_COMPLETION`,
		rows: eventRows,
	},
	"mysql.event": {
		only: MariaDB,
		columns: `db name definer status originator body character_set_client collation_connection
			db_collation starts ends execute_at time_zone interval_value interval_field on_completion`,
		rows: eventRows,
	},
}

// rowPerUserTable returns rows that have a table's schema and name, and then the same values.
func rowPerUserTable(values ...sqleval.Value) func(*session) [][]sqleval.Value {
	return func(*session) (rows [][]sqleval.Value) {
		for _, table := range userTables {
			rows = append(rows, append([]sqleval.Value{userSchema, table}, values...))
		}
		return rows
	}
}

func schemaRows(*session) (rows [][]sqleval.Value) {
	for _, name := range schemaNames {
		rows = append(rows, []sqleval.Value{name})
	}
	return rows
}

// unusedSystemTables are the tables of the schema mysql that exist only to be listed and opened. They are empty.
const unusedSystemTables = `general_log help_category help_keyword help_relation help_topic innodb_index_stats slow_log
	time_zone time_zone_leap_second time_zone_name time_zone_transition time_zone_transition_type `

// systemTables are the tables of the schema mysql on both engines, and engineSystemTables the others.
const systemTables = unusedSystemTables + "columns_priv db func innodb_table_stats plugin procs_priv proxies_priv servers tables_priv "

var engineSystemTables = map[Engine]string{
	MySQL: `component default_roles global_grants password_history
		replication_asynchronous_connection_failover role_edges slave_master_info slave_relay_log_info user`,
	MariaDB: "event global_priv proc roles_mapping",
}

const pageSize = 16384

func tableRows(ss *session) [][]sqleval.Value {
	rows := rowPerUserTable("BASE TABLE", "InnoDB", int64(32), int64(pageSize), int64(0), "")(ss)
	for _, name := range strings.Fields(systemTables + engineSystemTables[ss.server.engine]) {
		storage := "InnoDB"
		switch {
		case strings.HasSuffix(name, "_log"):
			storage = "CSV"
		case ss.server.engine == MariaDB && !strings.HasPrefix(name, "innodb_"):
			storage = "Aria"
		}
		rows = append(rows, []sqleval.Value{"mysql", name, "BASE TABLE", storage, int64(0), int64(pageSize), int64(0), ""})
	}
	return rows
}

// bigintType returns how an engine spells the type of the columns.
func bigintType(engine Engine) string {
	if engine == MariaDB {
		return "bigint(20)"
	}
	return "bigint"
}

func columnRows(ss *session) (rows [][]sqleval.Value) {
	// The two engines mark a missing expression and a default of NULL differently.
	var noExpression, defaultNull sqleval.Value = "", nil
	if ss.server.engine == MariaDB {
		noExpression, defaultNull = nil, "NULL"
	}

	common := []sqleval.Value{"bigint", bigintType(ss.server.engine), int64(19), int64(0), "", noExpression}
	notApplicable := make([]sqleval.Value, 5)
	for _, table := range userTables {
		rows = append(rows,
			slices.Concat([]sqleval.Value{userSchema, table, "id", int64(1), "NO", "PRI"}, common, []sqleval.Value{nil}, notApplicable),
			slices.Concat([]sqleval.Value{userSchema, table, "v", int64(2), "YES", ""}, common, []sqleval.Value{defaultNull}, notApplicable))
	}
	return rows
}

func (ss *session) showSchemas(p *parser) (reply, error) {
	result, err := sqleval.Filter(sqleval.Result{Columns: []string{"Database"}, Rows: schemaRows(ss)}, p.rest(), ss)
	return reply{Result: result}, err
}

func (ss *session) showCreateSchema(p *parser) (reply, error) {
	name := p.name()
	if !slices.Contains(schemaNames, name) {
		return reply{}, sqlError(1049, "Unknown database '%s'", name)
	}

	create := fmt.Sprintf("CREATE DATABASE `%s` /*!40100 DEFAULT CHARACTER SET utf8mb4 */", name)
	return singleRow([]string{"Database", "Create Database"}, name, create), p.end()
}

func (ss *session) showCreateTable(p *parser) (reply, error) {
	table, err := ss.userTableName(p, "SELECT")
	if err != nil {
		return reply{}, err
	}

	const format = "CREATE TABLE `%s` (\n  `id` %[2]s NOT NULL,\n  `v` %[2]s DEFAULT NULL,\n  PRIMARY KEY (`id`)\n" +
		") ENGINE=InnoDB DEFAULT CHARSET=utf8mb4"
	return singleRow([]string{"Table", "Create Table"}, table, fmt.Sprintf(format, table, bigintType(ss.server.engine))), p.end()
}
