package workload

import (
	"fmt"
	"slices"
	"strings"
)

// columnType is a column that tables may have. A column keeps its name through all DDL, so the name tells which values
// it takes.
type columnType struct {
	name, definition string
	values           []string
	flavor           string // the only flavor that has the type; "" if both do
}

var columnTypes = []columnType{
	{name: "c_tiny", definition: "TINYINT", values: []string{"-128", "0", "127"}},
	{name: "c_small", definition: "SMALLINT UNSIGNED", values: []string{"0", "65535"}},
	{name: "c_medium", definition: "MEDIUMINT", values: []string{"-8388608", "8388607"}},
	{name: "c_big", definition: "BIGINT UNSIGNED", values: []string{"0", "18446744073709551615"}},
	{name: "c_decimal", definition: "DECIMAL(65,30)", values: []string{"-0.000000000000000000000000000001", "12345678901234567890.5"}},
	{name: "c_float", definition: "FLOAT", values: []string{"-122.419418", "3.4e38", "1e-38"}},
	{name: "c_double", definition: "DOUBLE", values: []string{"0.1", "-1.7e308", "RAND()"}},
	{name: "c_bit", definition: "BIT(13)", values: []string{"b'0'", "b'1010101010101'"}},
	{name: "c_date", definition: "DATE", values: []string{"'1000-01-01'", "'9999-12-31'", "CURDATE()"}},
	{name: "c_time", definition: "TIME(3)", values: []string{"'-838:59:59'", "'00:00:00.001'"}},
	{name: "c_datetime", definition: "DATETIME(6)", values: []string{"'2026-03-29 02:30:00.000001'", "NOW(6)"}},
	{name: "c_timestamp", definition: "TIMESTAMP(2) NULL", values: []string{"'1970-01-02 00:00:00'", "'2038-01-18 00:00:00'", "NOW(2)"}},
	{name: "c_year", definition: "YEAR", values: []string{"1901", "2155"}},
	{name: "c_char", definition: "CHAR(36) CHARACTER SET ascii", values: []string{"''", "'a '", "UUID()"}},
	{name: "c_latin", definition: "VARCHAR(30) CHARACTER SET latin1", values: []string{"'Grüße'", "'x  '"}},
	{name: "c_wide", definition: "VARCHAR(300) CHARACTER SET utf8mb4", values: []string{"'🙂 注文'", "REPEAT('é', 300)", "'\\\\N'"}},
	{name: "c_utf16", definition: "VARCHAR(20) CHARACTER SET utf16", values: []string{"'ß'", "'ss'"}},
	{name: "c_binary", definition: "BINARY(4)", values: []string{"x'00'", "x'ff00ff00'"}},
	{name: "c_varbinary", definition: "VARBINARY(40)", values: []string{"x''", "x'000a0d1a5c27ff'"}},
	{name: "c_text", definition: "TEXT", values: []string{"'resilver heals replicas'", "REPEAT('lorem ipsum ', 900)"}},
	{name: "c_blob", definition: "LONGBLOB", values: []string{"x'00'", "REPEAT(x'00ff', 20000)"}},
	{name: "c_enum", definition: "ENUM('', 'new', 'paid', '1')", values: []string{"''", "'paid'", "'1'"}},
	{name: "c_set", definition: "SET('a', 'b', 'c')", values: []string{"''", "'a,c'"}},
	{name: "c_json", definition: "JSON", values: []string{"'null'", `'{"b": [1, 2.0, "é"], "a": {}}'`, "JSON_OBJECT('n', 1e100)"}},
	{name: "c_point", definition: "POINT", values: []string{"POINT(1.5, -2)", "POINT(0, 0)"}},
	{name: "c_shape", definition: "GEOMETRY", values: []string{"ST_GeomFromText('POLYGON((0 0, 1 0, 1 1, 0 0))')"}},
	{name: "c_uuid", definition: "UUID", values: []string{"UUID()", "'00000000-0000-0000-0000-000000000000'"}, flavor: "mariadb"},
	{name: "c_inet6", definition: "INET6", values: []string{"'::1'", "'2001:db8::ff00:42:8329'"}, flavor: "mariadb"},
	{name: "c_packed", definition: "TEXT COMPRESSED", values: []string{"REPEAT('abc', 500)", "'x'"}, flavor: "mariadb"},
}

// generatedColumns depend only on the column n, which every table has.
var generatedColumns = []string{
	"g_virtual BIGINT AS (n * 2) VIRTUAL",
	"g_stored VARCHAR(20) AS (CONCAT('n', n)) STORED",
}

// randomColumn returns the definition of a column. allowLarge permits the types that are stored like a BLOB.
func (g *Generator) randomColumn(allowLarge bool) string {
	large := []string{"c_text", "c_blob", "c_json", "c_point", "c_shape", "c_packed"}
	for {
		c := pick(g, columnTypes...)
		if (c.flavor == "" || c.flavor == g.opts.Flavor) && (allowLarge || !slices.Contains(large, c.name)) {
			return c.name + " " + c.definition
		}
	}
}

// randomValue returns an expression for the column.
func (g *Generator) randomValue(column string) string {
	i := slices.IndexFunc(columnTypes, func(c columnType) bool { return c.name == column })
	switch {
	case column == "id":
		return fmt.Sprint(1 + g.random.IntN(maxID))
	case column == "words":
		return "'" + strings.Join([]string{pick(g, searchWord, "orange"), pick(g, "engine", "donor", searchWord)}, " ") + "'"
	case column == "parent":
		return "NULL"
	case i < 0:
		return fmt.Sprint(g.random.IntN(100))
	case g.random.IntN(8) == 0:
		return "DEFAULT"
	}
	return pick(g, columnTypes[i].values...)
}
