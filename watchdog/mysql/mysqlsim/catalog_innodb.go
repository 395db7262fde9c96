package mysqlsim

import "resilver/watchdog/mysql/mysqlsim/sqleval"

// innodbViews describe the tablespaces: the system tablespace, and one for each
// user table. None is encrypted, and the sizes are those of a new server.
var innodbViews = map[string]catalogView{
	"information_schema.innodb_tables":     {only: MySQL, columns: "TABLE_ID SPACE NAME", rows: innodbTableRows},
	"information_schema.innodb_sys_tables": {only: MariaDB, columns: "TABLE_ID SPACE NAME", rows: innodbTableRows},
	"information_schema.innodb_tablespaces": {
		only: MySQL, columns: "SPACE NAME SPACE_TYPE FILE_SIZE ENCRYPTION STATE",
		rows: rowPerTablespace(userTablespaces(), func(t tablespace) []sqleval.Value {
			return []sqleval.Value{t.id, t.name, t.kind, t.bytes, "N", "normal"}
		}),
	},
	"information_schema.innodb_tablespaces_brief": {
		only: MySQL, columns: "SPACE NAME SPACE_TYPE PATH",
		rows: rowPerTablespace(allTablespaces(), func(t tablespace) []sqleval.Value {
			return []sqleval.Value{t.id, t.name, t.kind, t.path}
		}),
	},
	"information_schema.files": {
		only: MySQL, columns: "FILE_ID TABLESPACE_NAME FILE_NAME FILE_TYPE TOTAL_EXTENTS EXTENT_SIZE",
		rows: rowPerTablespace(allTablespaces(), func(t tablespace) []sqleval.Value {
			return []sqleval.Value{t.id, t.name, t.path, "TABLESPACE", t.bytes / extentSize, int64(extentSize)}
		}),
	},
	"information_schema.innodb_sys_tablespaces": {
		only: MariaDB, columns: "SPACE NAME FILENAME FILE_SIZE",
		rows: rowPerTablespace(allTablespaces(), func(t tablespace) []sqleval.Value {
			return []sqleval.Value{t.id, t.name, t.path, t.bytes}
		}),
	},
	"mysql.innodb_table_stats": {columns: "database_name table_name clustered_index_size", rows: rowPerUserTable(int64(1))},

	"information_schema.innodb_sys_foreign":            {only: MariaDB, columns: "ID FOR_NAME REF_NAME"},
	"information_schema.innodb_tablespaces_encryption": {only: MariaDB, columns: "SPACE NAME"},
	"performance_schema.keyring_component_status":      {only: MySQL, columns: "STATUS_KEY STATUS_VALUE"},
	"performance_schema.keyring_keys":                  {only: MySQL, columns: "KEY_ID"},
}

const extentSize = 1 << 20

type tablespace struct {
	id, bytes        int64
	name, kind, path string
}

func userTablespaces() (spaces []tablespace) {
	for i, table := range userTables {
		name := userSchema + "/" + table
		spaces = append(spaces, tablespace{id: int64(5 + i), bytes: 4 * pageSize, name: name, kind: "Single", path: "./" + name + ".ibd"})
	}
	return spaces
}

func allTablespaces() []tablespace {
	return append(userTablespaces(), tablespace{bytes: 12 * extentSize, name: "innodb_system", kind: "System", path: "./ibdata1"})
}

func rowPerTablespace(spaces []tablespace, row func(tablespace) []sqleval.Value) func(*session) [][]sqleval.Value {
	return func(*session) (rows [][]sqleval.Value) {
		for _, space := range spaces {
			rows = append(rows, row(space))
		}
		return rows
	}
}

var innodbTableRows = rowPerTablespace(userTablespaces(), func(t tablespace) []sqleval.Value {
	const firstTableID = 1000
	return []sqleval.Value{firstTableID + t.id, t.id, t.name}
})
