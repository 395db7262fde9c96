package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/model"
)

// schemaReadTimeout is for a server with several 100,000 tables.
const schemaReadTimeout = 100 * time.Second

// Structure reads what was made by SQL in user schemas, and how it is
// defined. Needs the rights of Objects. It takes long where there are many
// tables.
// Not read, and so never compared: how views are defined, partitions, table options, and accounts.
func (s *Server) Structure(ctx context.Context) (model.SchemaSnapshot, error) {
	const what = "read the schema definitions"
	return inSession(ctx, s, func(ss *session) (model.SchemaSnapshot, error) {
		out := model.SchemaSnapshot{Flavor: ss.version.flavor, VersionNumber: ss.version.number, Hashes: map[model.SchemaObject]string{}}
		if err := ss.requireListingPrivileges(ctx, what); err != nil {
			return out, err
		}
		hashes, err := ss.definitionHashes(ctx, what)
		if err != nil {
			return out, err
		}
		out.Hashes = hashes
		id, err := ss.queryRow(ctx, what, "SELECT @@GLOBAL.server_id AS id")
		if err != nil {
			return out, err
		}
		out.ServerID = uint32(id.unsigned("id"))
		status, err := ss.queryBinlog(ctx, what, ss.version.binlogStatusQuery())
		if err != nil {
			return out, err
		}
		for _, r := range status { // none without a binary log
			out.BinlogDoDB, out.BinlogIgnoreDB = splitSchemaList(r.text("Binlog_Do_DB")), splitSchemaList(r.text("Binlog_Ignore_DB"))
		}
		out.Executed, err = ss.version.executedGTIDs(ctx, ss)
		return out, errors.Join(err, id.err(), status.err())
	})
}

// definitionHashes reads the value of [model.SchemaSnapshot.Hashes].
func (ss *session) definitionHashes(ctx context.Context, what string) (map[model.SchemaObject]string, error) {
	hashes := map[model.SchemaObject]string{}
	definitions := "SELECT kind, db, tab, name, hash FROM (" + commonDefinitions + ss.version.syntax().extraDefinitions +
		") AS d WHERE db NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') AND db NOT LIKE '#mysql50#%'"
	err := ss.queryEach(ctx, schemaReadTimeout, what, definitions, func(r *row) {
		hashes[model.SchemaObject{Kind: r.text("kind"), Schema: r.text("db"), Table: r.text("tab"), Name: r.text("name")}] = r.text("hash")
	})
	if err != nil {
		return nil, err
	}
	err = ss.queryEach(ctx, schemaReadTimeout, what, columnHashesQuery, func(r *row) {
		hashes[model.SchemaObject{Kind: "table", Schema: r.text("db"), Name: r.text("tab")}] += fmt.Sprintf("%08x", r.unsigned("hash"))
	})
	if err != nil {
		return nil, err
	}
	for d := range hashes { // the columns of views and sequences were counted as those of tables
		if d.Kind == "view" || d.Kind == "sequence" {
			delete(hashes, model.SchemaObject{Kind: "table", Schema: d.Schema, Name: d.Name})
		}
	}
	return hashes, nil
}

func splitSchemaList(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

// columnHashesQuery of a table count in their order. MySQL can give a replica's table a key
// that the source's lacks (my_row_id, the first column): it counts as not there.
const columnHashesQuery = `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS tab,
		CRC32(CONCAT_WS('|', COLUMN_NAME, DATA_TYPE, IS_NULLABLE, COALESCE(COLUMN_DEFAULT, '-'), CHARACTER_MAXIMUM_LENGTH,
			NUMERIC_PRECISION, NUMERIC_SCALE, DATETIME_PRECISION, COLLATION_NAME, COLUMN_TYPE LIKE '%unsigned%',
			IF(DATA_TYPE IN ('enum', 'set'), COLUMN_TYPE, ''), EXTRA LIKE '%auto_increment%', GENERATION_EXPRESSION)) AS hash
	FROM information_schema.COLUMNS WHERE TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')
		AND TABLE_SCHEMA NOT LIKE '#mysql50#%' AND NOT (COLUMN_NAME = 'my_row_id' AND EXTRA LIKE '%INVISIBLE%')
	ORDER BY TABLE_SCHEMA, TABLE_NAME, ORDINAL_POSITION`

// commonDefinitions are read alike from both engines, beside the columns.
const commonDefinitions = `SELECT 'schema' AS kind, SCHEMA_NAME AS db, '' AS tab, '' AS name, '' AS hash FROM information_schema.SCHEMATA
	UNION ALL SELECT IF(TABLE_TYPE = 'SEQUENCE', 'sequence', 'view'), TABLE_SCHEMA, '', TABLE_NAME, ''
		FROM information_schema.TABLES WHERE TABLE_TYPE IN ('VIEW', 'SEQUENCE')
	UNION ALL SELECT 'trigger', TRIGGER_SCHEMA, EVENT_OBJECT_TABLE, TRIGGER_NAME,
		CRC32(CONCAT_WS('|', ACTION_TIMING, EVENT_MANIPULATION, ACTION_STATEMENT)) FROM information_schema.TRIGGERS `
