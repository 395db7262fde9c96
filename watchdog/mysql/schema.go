package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql/schemadir"
)

// schemaReadTimeout allows for a server with several hundred thousand tables.
const schemaReadTimeout = 100 * time.Second

// hashFormat is the [model.SchemaSnapshot.HashFormat] of this release. Raise it whenever a change to the queries gives
// an existing object another hash.
const hashFormat = 1

// SchemaSnapshot lists the tables, routines and other schema objects in user schemas, with a hash of each one's
// definition. It needs the same privileges as [Server.Objects], and takes long on a server with many tables.
//
// It does not read the definitions of views, partitions, table options or accounts, so those are never compared.
func (s *Server) SchemaSnapshot(ctx context.Context) (model.SchemaSnapshot, error) {
	const what = "read the schema definitions"
	return inSessionWithCurrentGrants(ctx, s, func(ss *session) (model.SchemaSnapshot, error) {
		snapshot := model.SchemaSnapshot{
			Flavor:        ss.version.flavor,
			VersionNumber: ss.version.number,
			HashFormat:    hashFormat,
			Hashes:        map[model.SchemaObject]string{},
		}
		if err := ss.requireListingPrivileges(ctx, what); err != nil {
			return snapshot, err
		}

		hashes, err := ss.definitionHashes(ctx, what)
		if err != nil {
			return snapshot, err
		}
		snapshot.Hashes = hashes

		survey, _ := ss.surveyDatadir(ctx) // after an error, every directory counts, as it does for the server
		for _, dir := range survey.Foreign {
			if name, err := ss.decodeFileName(ctx, dir); err == nil && schemadir.IsEncoded(dir) {
				snapshot.ForeignDirs = append(snapshot.ForeignDirs, name)
			}
		}

		serverID, err := ss.queryRow(ctx, what, "SELECT @@GLOBAL.server_id AS id")
		if err != nil {
			return snapshot, err
		}
		snapshot.ServerID = uint32(serverID.unsigned("id"))

		err = ss.queryEach(ctx, slowTimeout, what, ddlCountersQuery, func(r *row) { snapshot.DDLCount += r.unsigned("Value") })
		if err != nil {
			return snapshot, err
		}

		binlogStatus, err := ss.queryBinlog(ctx, what, ss.version.binlogStatusQuery())
		if err != nil {
			return snapshot, err
		}
		for _, r := range binlogStatus { // there is no row without a binary log
			snapshot.BinlogDoDB = splitSchemaList(r.text("Binlog_Do_DB"))
			snapshot.BinlogIgnoreDB = splitSchemaList(r.text("Binlog_Ignore_DB"))
		}

		snapshot.Executed, err = ss.version.executedGTIDs(ctx, ss)
		return snapshot, errors.Join(err, serverID.err(), binlogStatus.err())
	})
}

// definitionHashes returns a hash of the definition of each table, routine or other schema object in the user schemas,
// for [model.SchemaSnapshot.Hashes]. what describes the operation in errors.
func (ss *session) definitionHashes(ctx context.Context, what string) (map[model.SchemaObject]string, error) {
	hashes := map[model.SchemaObject]string{}
	definitions := "SELECT kind, db, tab, name, hash FROM (" + commonDefinitions + ss.version.syntax().extraDefinitions +
		") AS d WHERE db NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') AND db NOT LIKE '#mysql50#%'"
	err := ss.queryEach(ctx, schemaReadTimeout, what, definitions, func(r *row) {
		object := model.SchemaObject{Kind: r.text("kind"), Schema: r.text("db"), Table: r.text("tab"), Name: r.text("name")}
		hashes[object] = r.text("hash")
	})
	if err != nil {
		return nil, err
	}

	// A table's hash is the concatenation of its columns' hashes.
	err = ss.queryEach(ctx, schemaReadTimeout, what, columnHashesQuery, func(r *row) {
		table := model.SchemaObject{Kind: "table", Schema: r.text("db"), Name: r.text("tab")}
		hashes[table] += fmt.Sprintf("%08x", r.unsigned("hash"))
	})
	if err != nil {
		return nil, err
	}

	// Views and sequences have columns too, so the last query has also entered them as tables.
	for object := range hashes {
		if object.Kind == "view" || object.Kind == "sequence" {
			delete(hashes, model.SchemaObject{Kind: "table", Schema: object.Schema, Name: object.Name})
		}
	}
	return hashes, nil
}

// ddlCountersQuery selects the counters of the statements that change schema objects. It omits ALTER EVENT, with which
// [Server.BackupState] probes the server.
const ddlCountersQuery = `SHOW GLOBAL STATUS WHERE Variable_name REGEXP
	'^Com_(truncate|optimize|(create|drop)_event|(alter|create|drop|rename)_(db|table|index|view|sequence|trigger|function|procedure))$'`

// splitSchemaList splits a comma-separated list of schema names, such as a value of Binlog_Do_DB. It drops empty names.
func splitSchemaList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// columnHashesQuery selects a hash for each column, in the order of the columns in their table. It omits my_row_id, the
// invisible primary key that MySQL may add as the first column on a replica although the source's table lacks it.
//
// It also omits what replication does not keep equal. A replica creates the table of a CREATE TABLE ... AS SELECT from
// the text of SHOW CREATE TABLE, while the source derives it from the query. These can then differ:
//   - the precision of a FLOAT or DOUBLE that has no scale, which on the source is the expression's display width;
//   - on MariaDB, whether a nullable column has no default or the default NULL;
//   - on MySQL, the text of a default expression, which the source can omit.
//
// The value of a TIMESTAMP's default is left out too. MySQL shows it in the time zone of the session that last rebuilt
// the table.
const columnHashesQuery = `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS tab,
		CRC32(CONCAT_WS('|', COLUMN_NAME, DATA_TYPE, IS_NULLABLE,
			CASE WHEN EXTRA LIKE '%DEFAULT_GENERATED%' THEN '()' WHEN COALESCE(COLUMN_DEFAULT, 'NULL') = 'NULL' THEN '-'
				WHEN DATA_TYPE = 'timestamp' THEN '?' ELSE COLUMN_DEFAULT END,
			CHARACTER_MAXIMUM_LENGTH, IF(DATA_TYPE IN ('float', 'double') AND NUMERIC_SCALE IS NULL, NULL, NUMERIC_PRECISION),
			NUMERIC_SCALE, DATETIME_PRECISION, COLLATION_NAME, COLUMN_TYPE LIKE '%unsigned%',
			IF(DATA_TYPE IN ('enum', 'set'), COLUMN_TYPE, ''), EXTRA LIKE '%auto_increment%', GENERATION_EXPRESSION)) AS hash
	FROM information_schema.COLUMNS WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')
		AND TABLE_SCHEMA NOT LIKE '#mysql50#%' AND NOT (COLUMN_NAME = 'my_row_id' AND EXTRA LIKE '%INVISIBLE%')
	ORDER BY TABLE_SCHEMA, TABLE_NAME, ORDINAL_POSITION`

// commonDefinitions selects the definitions, other than columns, that both engines show in the same way.
const commonDefinitions = `SELECT 'schema' AS kind, SCHEMA_NAME AS db, '' AS tab, '' AS name, '' AS hash FROM information_schema.SCHEMATA
	UNION ALL SELECT IF(TABLE_TYPE = 'SEQUENCE', 'sequence', 'view'), TABLE_SCHEMA, '', TABLE_NAME, ''
		FROM information_schema.TABLES WHERE TABLE_TYPE IN ('VIEW', 'SEQUENCE')
	UNION ALL SELECT 'trigger', TRIGGER_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME,
		CRC32(CONCAT_WS('|', ACTION_TIMING, EVENT_MANIPULATION, ACTION_STATEMENT)) FROM information_schema.TRIGGERS `
