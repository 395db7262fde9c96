package mysql

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// Bounds on the number of tables whose layouts are read together. MariaDB finds a single table directly, but lists
// the whole schema to find several, which is only worth it for many.
const (
	minLayoutBatch = 16
	maxLayoutBatch = 500
)

// layoutReader reads each table's layout once, and those of many tables together.
type layoutReader struct {
	ss      *session
	layouts map[model.TableName]*tableLayout // nil for a table that a batch could not read
}

// newLayoutReader returns a reader that caches the layouts (columns and primary keys) of tables.
func (ss *session) newLayoutReader() *layoutReader {
	return &layoutReader{ss: ss, layouts: map[model.TableName]*tableLayout{}}
}

// read returns a table's layout (its columns and primary key), or errNoTable. The parameter upcoming lists this table
// and the tables that the caller will ask for next. Their layouts are read in one batch and cached.
func (r *layoutReader) read(ctx context.Context, table model.TableName, upcoming []model.TableName) (*tableLayout, error) {
	if _, tried := r.layouts[table]; !tried {
		if err := r.readBatch(ctx, table.Schema, upcoming); err != nil {
			return nil, err
		}
	}
	if layout := r.layouts[table]; layout != nil {
		return layout, nil
	}

	// A table that the batch did not find may still exist, with its name in different letter case. Only the server
	// knows whether that is the same table, so ask for this one alone.
	layout, err := r.ss.readLayout(ctx, table)
	r.layouts[table] = layout
	return layout, err
}

// readBatch reads the layouts (columns and primary keys) of several tables of one schema at once, and caches them. The
// parameter upcoming lists the tables that will be needed next. The batch takes them in order, until it meets another
// schema or has maxLayoutBatch tables. Nothing is read if the batch has fewer than minLayoutBatch tables.
func (r *layoutReader) readBatch(ctx context.Context, schema string, upcoming []model.TableName) error {
	var names []string
	for _, t := range upcoming {
		if t.Schema != schema || len(names) == maxLayoutBatch {
			break
		}
		if len(names) == 0 || names[len(names)-1] != t.Table {
			names = append(names, t.Table)
		}
	}
	if len(names) < minLayoutBatch {
		return nil
	}

	definitions, err := r.ss.readTableDefinitions(ctx, schema, names)
	if err != nil {
		return err
	}
	for _, name := range names {
		table := model.TableName{Schema: schema, Table: name}
		layout, err := definitions[name].buildLayout(table)
		if err != nil {
			layout = nil // r.read retries this table alone, so that its error does not affect the others
		}
		r.layouts[table] = layout
	}
	return nil
}

// reuseOrReadLayout returns a table's layout (its columns and primary key). The parameter cached is an earlier result,
// or nil. It is returned if it is for the same table; otherwise the server is asked.
func (ss *session) reuseOrReadLayout(ctx context.Context, cached *tableLayout, table model.TableName) (*tableLayout, error) {
	if cached != nil && cached.TableName == table {
		return cached, nil
	}
	return ss.readLayout(ctx, table)
}

// readLayout reads what is needed to checksum one table: its columns, primary key and chunk size.
// It returns errNoTable if there is no such base table.
func (ss *session) readLayout(ctx context.Context, table model.TableName) (*tableLayout, error) {
	definitions, err := ss.readTableDefinitions(ctx, table.Schema, []string{table.Table})
	if err != nil {
		return nil, err
	}
	return definitions[table.Table].buildLayout(table)
}

// tableDefinition holds a table's rows from information_schema.
type tableDefinition struct {
	table   *row
	columns resultSet
	key     resultSet
}

// readTableDefinitions reads the definitions of the named tables of one schema, and returns them by table name.
//
// It queries information_schema's TABLES, COLUMNS and STATISTICS separately. MariaDB ignores the ON clause of an outer
// join when it fills such a view, so a join would open every table on the server.
func (ss *session) readTableDefinitions(ctx context.Context, schema string, names []string) (map[string]tableDefinition, error) {
	if err := ss.showGeneratedKeys(ctx); err != nil {
		return nil, err
	}

	where := " WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?"
	if len(names) > 1 {
		where = " WHERE TABLE_SCHEMA = ? AND TABLE_NAME IN (?" + strings.Repeat(", ?", len(names)-1) + ")"
	}
	args := []any{schema}
	for _, name := range names {
		args = append(args, name)
	}

	definitions := map[string]tableDefinition{}
	for _, view := range definitionQueries(where) {
		rows, err := ss.queryWithin(ctx, max(ss.server.opts.Timeout, chunkTimeout), "read table definitions", view.query, args...)
		if err != nil {
			return nil, err
		}
		for _, r := range rows {
			name := names[0] // the server may spell the name in different letter case
			if len(names) > 1 {
				name = r.text("table_name")
			}
			definition := definitions[name]
			view.addRow(&definition, r)
			definitions[name] = definition
		}
	}
	return definitions, nil
}

// definitionQuery reads one part of a tableDefinition from information_schema.
type definitionQuery struct {
	query  string
	addRow func(*tableDefinition, *row)
}

// definitionQueries returns three queries of information_schema: for tables, for their columns and for their primary
// keys. The given WHERE clause selects the tables in each of them.
func definitionQueries(where string) []definitionQuery {
	return []definitionQuery{{
		query: `SELECT TABLE_NAME AS table_name, COALESCE(AVG_ROW_LENGTH, 0) AS length FROM information_schema.TABLES` + where +
			` AND TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')`,
		addRow: func(d *tableDefinition, r *row) { d.table = r },
	}, {
		query: `SELECT TABLE_NAME AS table_name, ORDINAL_POSITION AS position, COLUMN_NAME AS name, LOWER(DATA_TYPE) AS kind, COLUMN_TYPE AS type,
			COALESCE(CHARACTER_SET_NAME, '') AS charset, IS_NULLABLE AS nullable, UPPER(EXTRA) LIKE '%VIRTUAL GENERATED%' AS computed,
			COALESCE(GENERATION_EXPRESSION, '') <> '' AS made FROM information_schema.COLUMNS` + where,
		addRow: func(d *tableDefinition, r *row) { d.columns = append(d.columns, r) },
	}, {
		query: `SELECT TABLE_NAME AS table_name, COLUMN_NAME AS name, SEQ_IN_INDEX AS place, SUB_PART AS part FROM information_schema.STATISTICS` + where +
			` AND INDEX_NAME = 'PRIMARY'`,
		addRow: func(d *tableDefinition, r *row) { d.key = append(d.key, r) },
	}}
}

// showGeneratedKeys makes information_schema list MySQL's generated invisible primary keys in this session, whatever
// the server's global setting is. It does nothing on MariaDB.
func (ss *session) showGeneratedKeys(ctx context.Context) error {
	if ss.version.flavor != flavorMySQL {
		return nil
	}
	return ss.exec(ctx, changeTimeout, "set the visibility of generated primary keys",
		"SET SESSION show_gipk_in_create_table_and_information_schema = ON")
}

// buildLayout converts a table's rows from information_schema into a layout, which holds what is needed to checksum the
// table. That is the chunk size, the primary key, the SQL expression that hashes a row, and a digest of the column
// definitions (columnSignature). The error is errNoTable if d is empty. Sidecars compare row hashes and signatures with
// each other, so the way in which these are computed must not change.
func (d tableDefinition) buildLayout(table model.TableName) (*tableLayout, error) {
	if d.table == nil || len(d.columns) == 0 {
		return nil, errNoTable
	}
	layout := &tableLayout{TableName: table, chunkRows: defaultChunkRows}
	if rowBytes := d.table.int("length"); rowBytes > 0 {
		layout.avgRowBytes = rowBytes
		layout.chunkRows = min(max(chunkBytes/rowBytes, minChunkRows), maxChunkRows)
	}
	slices.SortFunc(d.columns, func(a, b *row) int { return a.int("position") - b.int("position") })

	var crcInputs, signatureLines []string
	keyColumns := map[int]column{} // by position in the primary key, from 1
	keyUsable := true
	for _, r := range d.columns {
		col := newColumn(r.text("name"), r.text("kind"), r.text("type"), r.text("charset"))

		keyPosition := ""
		if i := slices.IndexFunc(d.key, func(k *row) bool { return k.text("name") == col.name }); i >= 0 {
			keyPart := d.key[i]
			isPrefix := !keyPart.isNull("part")
			if !col.isUsableAsKey() || isPrefix || !charsetPattern.MatchString(col.charset) {
				keyUsable = false
			}
			keyColumns[keyPart.int("place")] = col
			keyPosition = keyPart.text("place")
		}

		signatureLines = append(signatureLines, fmt.Sprintf("%q %q %q %s", col.name, r.text("type"), col.charset, keyPosition))
		if isVirtual := r.yes("computed"); !isVirtual { // a virtual column stores nothing
			crcInputs = append(crcInputs, col.hashInputs(r.yes("nullable"))...)
		}
		if isGenerated := r.yes("made"); !isGenerated {
			layout.columns = append(layout.columns, col)
		}
	}

	if len(keyColumns) != len(d.key) {
		return nil, fmt.Errorf("%s was altered while its definition was read: %w", table, model.ErrPrimaryKeyChanged)
	}
	if keyUsable {
		for position := 1; position <= len(keyColumns); position++ {
			layout.key = append(layout.key, keyColumns[position])
		}
	}

	if len(crcInputs) == 0 { // all columns are virtual, so only the number of rows can differ
		crcInputs = []string{"''"}
	}

	digest := sha256.Sum256([]byte(strings.Join(signatureLines, "\n")))
	layout.columnSignature = hex.EncodeToString(digest[:8])
	// With a single CRC32, the sum of two rows that swapped a value would often stay the same.
	layout.rowHashExpr = "CRC32(CRC32(CONCAT_WS('#', " + strings.Join(crcInputs, ", ") + ")))"
	return layout, slices.Concat(resultSet{d.table}, d.columns, d.key).err()
}
