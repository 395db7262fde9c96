package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/model"
)

// Inspector is a read-only session that reads the definitions of tables, and evaluates conditions on their rows. Its time
// zone is UTC.
type Inspector struct {
	ss          *session
	foreignKeys []ForeignKey // of all tables, once they are read
}

// TableDescription is what writing a table's rows with SQL must take into account.
type TableDescription struct {
	model.TableName
	Type       string // TABLE_TYPE, such as BASE TABLE
	Engine     string
	Columns    []ColumnDescription
	UniqueKeys []UniqueKey // the primary key first
	// Triggers has the name of a trigger for INSERT, UPDATE and DELETE, if there is one.
	Triggers map[string]string
	// Parents are the table's own foreign keys, and Children those that reference it.
	Parents, Children []ForeignKey
	// DependsOnTimeZone means that a stored column or an index is computed in the time zone of the writing session.
	DependsOnTimeZone bool
}

// ColumnDescription describes a column.
type ColumnDescription struct {
	Name           string
	DataType       string // such as varchar
	Charset        string // empty unless it holds text
	FractionDigits int    // of seconds
	FixedBytes     int    // the size of BINARY and similar types, which are padded with zeros
	Unsigned       bool
	Nullable       bool
	Generated      bool
	Virtual        bool
	AutoUpdates    bool // ON UPDATE CURRENT_TIMESTAMP
}

// UniqueKey is a primary key or unique index.
type UniqueKey struct {
	// Columns has "" for a part that is an expression.
	Columns []string
	// Hashed means that the index cannot be searched, as MariaDB's for long values.
	Hashed bool
}

// ForeignKey is a constraint of the table Child.
type ForeignKey struct {
	Name                        string
	Child, Parent               model.TableName
	ChildColumns, ParentColumns []string
	// CascadesDelete and CascadesUpdate are true for every action that changes child rows, including SET NULL.
	CascadesDelete, CascadesUpdate bool
}

// Inspect returns a new Inspector, which the caller must close. It fails unless the account sees all rows and triggers.
func (s *Server) Inspect(ctx context.Context) (*Inspector, error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, err
	}

	err = errors.Join(ss.requirePrivilege(ctx, "SELECT"), ss.requirePrivilege(ctx, "TRIGGER"), ss.showGeneratedKeys(ctx),
		ss.exec(ctx, changeTimeout, "configure the session", "SET SESSION sql_mode = 'ALLOW_INVALID_DATES'"),
		ss.exec(ctx, changeTimeout, "configure the session", "SET SESSION TRANSACTION READ ONLY"))
	if err != nil {
		ss.disconnect()
		return nil, err
	}
	return &Inspector{ss: ss}, nil
}

// Close ends the session.
func (i *Inspector) Close() { i.ss.disconnect() }

// SetVariable runs a statement that sets a user variable, for a later [Inspector.Evaluate].
func (i *Inspector) SetVariable(ctx context.Context, statement string) error {
	return i.ss.exec(ctx, slowTimeout, "set a variable", statement)
}

// Evaluate returns the values of integer expressions.
func (i *Inspector) Evaluate(ctx context.Context, expressions []string) ([]int, error) {
	if len(expressions) == 0 {
		return nil, nil
	}
	const what = "compare rows"
	rows, err := i.ss.queryWithin(ctx, slowTimeout, what, "SELECT CONCAT_WS(' ', "+strings.Join(expressions, ", ")+") AS answer")
	if err != nil {
		return nil, err
	}

	values := make([]int, len(expressions))
	answer := strings.NewReader(rows[0].text("answer"))
	for n := range values {
		if _, err := fmt.Fscan(answer, &values[n]); err != nil {
			return nil, fmt.Errorf("%s: %w", what, err)
		}
	}
	return values, nil
}

// DefaultsToUTC reports whether other sessions get a time zone that equals UTC all year.
func (i *Inspector) DefaultsToUTC(ctx context.Context) (bool, error) {
	const same = "CONVERT_TZ(%[1]s, '+00:00', @@GLOBAL.time_zone) <=> %[1]s"
	values, err := i.Evaluate(ctx, []string{fmt.Sprintf(same, "TIMESTAMP '2027-01-15 12:00:00'"), fmt.Sprintf(same, "TIMESTAMP '2027-07-15 12:00:00'")})
	return err == nil && !slices.Contains(values, 0), err
}

// Describe returns a table's description, or nil if there is no such table.
func (i *Inspector) Describe(ctx context.Context, name model.TableName) (*TableDescription, error) {
	var results [4]resultSet
	for n, query := range []string{
		`SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, TABLE_TYPE AS type, COALESCE(ENGINE, '') AS engine
			FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND TABLE_TYPE <> 'VIEW'`,
		`SELECT COLUMN_NAME AS name, LOWER(DATA_TYPE) AS type, COALESCE(CHARACTER_SET_NAME, '') AS charset, COALESCE(DATETIME_PRECISION, 0) AS digits,
			CASE DATA_TYPE WHEN 'binary' THEN CHARACTER_OCTET_LENGTH WHEN 'inet4' THEN 4 WHEN 'inet6' THEN 16 WHEN 'uuid' THEN 16 ELSE 0 END AS octets,
			COLUMN_TYPE LIKE '%unsigned%' AS is_unsigned, IS_NULLABLE AS nullable, COALESCE(GENERATION_EXPRESSION, '') <> '' AS made,
			UPPER(EXTRA) LIKE '%VIRTUAL GENERATED%' AS computed, UPPER(EXTRA) LIKE '%ON UPDATE%' AS updates
			FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION`,
		`SELECT SEQ_IN_INDEX AS place, COALESCE(COLUMN_NAME, '') AS name, INDEX_TYPE = 'HASH' AS hashed FROM information_schema.STATISTICS
			WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 ORDER BY INDEX_NAME <> 'PRIMARY', BINARY INDEX_NAME, SEQ_IN_INDEX`,
		`SELECT EVENT_MANIPULATION AS operation, TRIGGER_NAME AS name FROM information_schema.TRIGGERS
			WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?`,
	} {
		var err error
		results[n], err = i.ss.queryWithin(ctx, slowTimeout, "read the definition of "+name.String(), query, name.Schema, name.Table)
		if err != nil || len(results[0]) == 0 {
			return nil, err
		}
	}
	table, columns, keyParts, triggers := results[0][0], results[1], results[2], results[3]

	d := &TableDescription{
		TableName: model.TableName{Schema: table.text("db"), Table: table.text("name")},
		Type:      table.text("type"),
		Engine:    table.text("engine"),
		Triggers:  map[string]string{},
	}
	for _, r := range columns {
		d.Columns = append(d.Columns, ColumnDescription{
			Name: r.text("name"), DataType: r.text("type"), Charset: r.text("charset"), FractionDigits: r.int("digits"),
			FixedBytes: r.int("octets"), Unsigned: r.yes("is_unsigned"), Nullable: r.yes("nullable"),
			Generated: r.yes("made"), Virtual: r.yes("computed"), AutoUpdates: r.yes("updates"),
		})
	}
	for _, r := range keyParts {
		if r.int("place") == 1 {
			d.UniqueKeys = append(d.UniqueKeys, UniqueKey{Hashed: r.yes("hashed")})
		}
		key := &d.UniqueKeys[len(d.UniqueKeys)-1]
		key.Columns = append(key.Columns, r.text("name"))
	}
	for _, r := range triggers {
		d.Triggers[r.text("operation")] = r.text("name")
	}

	created, err := i.ss.queryRow(ctx, "read the definition of "+name.String(),
		"SHOW CREATE TABLE "+quote.Identifier(d.Schema)+"."+quote.Identifier(d.Table))
	if err != nil {
		return nil, err
	}
	d.DependsOnTimeZone = dependsOnTimeZone(created.text("Create Table")) != timeZoneUse{}

	return d, errors.Join(i.addForeignKeys(ctx, d), created.err(), slices.Concat(results[:]...).err())
}

// addForeignKeys fills in d.Parents and d.Children.
func (i *Inspector) addForeignKeys(ctx context.Context, d *TableDescription) (err error) {
	if i.foreignKeys == nil {
		if i.foreignKeys, err = i.ss.readForeignKeys(ctx); err != nil {
			return err
		}
	}
	for _, key := range i.foreignKeys {
		if key.Child == d.TableName {
			d.Parents = append(d.Parents, key)
		}
		if key.Parent == d.TableName {
			d.Children = append(d.Children, key)
		}
	}
	return nil
}

// readForeignKeys returns all foreign keys. MariaDB opens every table to find the children of even one.
func (ss *session) readForeignKeys(ctx context.Context) ([]ForeignKey, error) {
	const what = "read the foreign keys"
	rules, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT CONSTRAINT_SCHEMA AS db, TABLE_NAME AS child, CONSTRAINT_NAME AS name,
		DELETE_RULE NOT IN ('RESTRICT', 'NO ACTION') AS deletes, UPDATE_RULE NOT IN ('RESTRICT', 'NO ACTION') AS updates
		FROM information_schema.REFERENTIAL_CONSTRAINTS`)
	if err != nil {
		return nil, err
	}
	parts, err := ss.queryWithin(ctx, slowTimeout, what, `SELECT TABLE_SCHEMA AS db, TABLE_NAME AS child, CONSTRAINT_NAME AS name,
		COLUMN_NAME AS child_column, REFERENCED_TABLE_SCHEMA AS parent_db, REFERENCED_TABLE_NAME AS parent, REFERENCED_COLUMN_NAME AS parent_column
		FROM information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL ORDER BY ORDINAL_POSITION`)
	if err != nil {
		return nil, err
	}

	idOf := func(r *row) [3]string { return [3]string{r.text("db"), r.text("child"), r.text("name")} }
	keys := make([]ForeignKey, len(rules))
	byID := map[[3]string]*ForeignKey{}
	for n, r := range rules {
		keys[n] = ForeignKey{Name: r.text("name"), Child: model.TableName{Schema: r.text("db"), Table: r.text("child")},
			CascadesDelete: r.yes("deletes"), CascadesUpdate: r.yes("updates")}
		byID[idOf(r)] = &keys[n]
	}
	for _, r := range parts {
		if key := byID[idOf(r)]; key != nil {
			key.Parent = model.TableName{Schema: r.text("parent_db"), Table: r.text("parent")}
			key.ChildColumns = append(key.ChildColumns, r.text("child_column"))
			key.ParentColumns = append(key.ParentColumns, r.text("parent_column"))
		}
	}
	return keys, errors.Join(rules.err(), parts.err())
}
