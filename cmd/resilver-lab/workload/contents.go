package workload

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-sql-driver/mysql"

	"resilver/config/quote"
)

// Contents maps a part of a server's user schemas, such as "rows of `shop`.`a`", to a description of it.
type Contents map[string]string

// localParts matches the parts of a definition that may differ between a source and its replica.
// CREATE TABLE ... AS SELECT can leave out DEFAULT NULL on the source only. A RENAME TABLE that fails there removes the
// schema's name from the table's triggers.
var localParts = regexp.MustCompile(" AUTO_INCREMENT=\\d+| (ENABLE|DISABLE ON (SLAVE|REPLICA))\\b| DEFAULT NULL|`[^`]+`\\.")

// columnCharset matches a column's character set. MySQL shows it only if the statement named it, which differs between
// a source and its replica.
var columnCharset = regexp.MustCompile(` (CHARACTER SET|COLLATE) \w+`)

const userSchemas = " NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema')"

// objectQueries select each object's kind, schema and name.
var objectQueries = []string{
	"SELECT IF(TABLE_TYPE = 'VIEW', 'VIEW', 'TABLE'), TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA" + userSchemas,
	"SELECT ROUTINE_TYPE, ROUTINE_SCHEMA, ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA" + userSchemas,
	"SELECT 'TRIGGER', TRIGGER_SCHEMA, TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA" + userSchemas,
	"SELECT 'EVENT', EVENT_SCHEMA, EVENT_NAME FROM information_schema.EVENTS WHERE EVENT_SCHEMA" + userSchemas,
}

// definitionColumn is the column of SHOW CREATE that holds the statement.
var definitionColumn = map[string]int{"DATABASE": 1, "TABLE": 1, "VIEW": 1, "FUNCTION": 2, "PROCEDURE": 2, "TRIGGER": 2, "EVENT": 3}

// Describe reads every definition and every row in the user schemas of an idle server, and checks each table's indexes.
// It omits the rows of MEMORY tables, which a restart removes. An error that the server gives for one object is part
// of the description.
func Describe(ctx context.Context, db *sql.DB) (Contents, error) {
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	d := describer{conn: conn, contents: Contents{}}

	schemas, err := queryRows(ctx, conn, "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME"+userSchemas)
	if err != nil {
		return nil, err
	}
	for _, schema := range schemas {
		d.addDefinition(ctx, "DATABASE", quote.Identifier(schema[0]))
	}

	for _, query := range objectQueries {
		objects, err := queryRows(ctx, conn, query)
		if err != nil {
			return nil, err
		}
		for _, object := range objects {
			kind, name := object[0], table{schema: object[1], name: object[2]}.String()
			definition := d.addDefinition(ctx, kind, name)
			if kind == "TABLE" && !strings.Contains(definition, "ENGINE=MEMORY") {
				d.addRows(ctx, name, definition)
			}
		}
	}
	return d.contents, d.err
}

type describer struct {
	conn     *sql.Conn
	contents Contents
	err      error // the connection's failure
}

// add runs a query, and stores and returns the summary of its result.
func (d *describer) add(ctx context.Context, key, query string, summarize func(rows [][]string) string) string {
	rows, err := queryRows(ctx, d.conn, query)
	refusal, isRefusal := errors.AsType[*mysql.MySQLError](err)
	switch {
	case isRefusal:
		d.contents[key] = fmt.Sprintf("error %d", refusal.Number)
	case err != nil:
		d.err = fmt.Errorf("%s: %w", query, err)
	default:
		d.contents[key] = summarize(rows)
	}
	return d.contents[key]
}

func (d *describer) addDefinition(ctx context.Context, kind, name string) string {
	return d.add(ctx, strings.ToLower(kind)+" "+name, "SHOW CREATE "+kind+" "+name, func(rows [][]string) string {
		definition := localParts.ReplaceAllString(rows[0][definitionColumn[kind]], "")
		if kind == "TABLE" {
			return columnCharset.ReplaceAllString(definition, "")
		}
		return definition
	})
}

func (d *describer) addRows(ctx context.Context, name, definition string) {
	d.add(ctx, "collations of "+name, "SHOW FULL COLUMNS FROM "+name, func(rows [][]string) (collations string) {
		for _, row := range rows {
			collations += row[2] + " "
		}
		return collations
	})
	d.add(ctx, "rows of "+name, "SELECT * FROM "+name, summarizeRows)
	d.add(ctx, "check of "+name, "CHECK TABLE "+name, func(rows [][]string) string {
		return strings.Join(rows[len(rows)-1][2:], " ")
	})
	if strings.Contains(definition, "FULLTEXT KEY `by_words`") {
		query := fmt.Sprintf("SELECT id FROM %s WHERE MATCH (words) AGAINST ('%s' IN BOOLEAN MODE)", name, searchWord)
		key := "search in " + name
		scanned := d.add(ctx, key, fmt.Sprintf("SELECT id FROM %s WHERE words LIKE '%%%s%%'", name, searchWord), summarizeRows)
		if d.add(ctx, key, query, summarizeRows) != scanned {
			d.contents[key] = wrongSearch
		}
	}
}

// wrongSearch describes a full-text index that disagrees with its table. MySQL's can miss rows, on any one server.
const wrongSearch = "differs from a scan"

// ExcuseWrongSearchesOf marks the full-text indexes that are wrong on a donor. Its clones need not have them right.
func (c Contents) ExcuseWrongSearchesOf(donor Contents) {
	for key := range c {
		if donor[key] == wrongSearch {
			c[key] = wrongSearch
		}
	}
}

// summarizeRows returns a count and a hash that does not depend on the order of the rows.
func summarizeRows(rows [][]string) string {
	lines := make([]string, len(rows))
	for i, row := range rows {
		lines[i] = fmt.Sprintf("%q", row)
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d rows, %.8x", len(rows), sha256.Sum256([]byte(strings.Join(lines, "\n"))))
}

// OmitRows removes everything that depends on a table's rows. Its definition stays.
func (c Contents) OmitRows(schema, name string) {
	for _, part := range []string{"rows of ", "check of ", "search in "} {
		delete(c, part+table{schema: schema, name: name}.String())
	}
}

// MarkFileMissing replaces the definitions of a table, its triggers and its views with the error that the server gives
// if the table's file does not exist.
func (c Contents) MarkFileMissing(schema, name string) {
	const errnoFileNotFound = 1017
	for key, definition := range c {
		isTable := key == "table "+table{schema: schema, name: name}.String()
		isItsTrigger := strings.HasPrefix(key, "trigger "+quote.Identifier(schema)+".") &&
			strings.Contains(definition, " ON "+quote.Identifier(name)+" ")
		isItsView := strings.HasPrefix(key, "view "+quote.Identifier(schema)+".") &&
			strings.HasSuffix(definition, " from "+quote.Identifier(name))
		if isTable || isItsTrigger || isItsView {
			c[key] = fmt.Sprintf("error %d", errnoFileNotFound)
		}
	}
}

// Differences describes how c differs from want. A full-text index that is wrong in want is not compared.
func (c Contents) Differences(want Contents) []string {
	var differences []string
	for key, wanted := range want {
		if got, exists := c[key]; !exists {
			differences = append(differences, key+" is missing")
		} else if got != wanted && wanted != wrongSearch {
			differences = append(differences, fmt.Sprintf("%s is %q, want %q", key, got, wanted))
		}
	}
	for key := range c {
		if _, exists := want[key]; !exists {
			differences = append(differences, key+" is extra")
		}
	}
	slices.Sort(differences)
	return differences
}

// null stands for NULL in the result of queryRows. No generated value equals it.
const null = "\x00NULL"

// queryRows returns a query's whole result as text.
func queryRows(ctx context.Context, conn *sql.Conn, query string, args ...any) ([][]string, error) {
	rows, err := conn.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}

	values := make([]sql.NullString, len(columns))
	targets := make([]any, len(columns))
	for i := range values {
		targets[i] = &values[i]
	}

	var result [][]string
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return nil, err
		}
		row := make([]string, len(values))
		for i, value := range values {
			row[i] = null
			if value.Valid {
				row[i] = value.String
			}
		}
		result = append(result, row)
	}
	return result, rows.Err()
}
