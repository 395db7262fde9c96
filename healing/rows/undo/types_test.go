package undo

import (
	"fmt"
	"strings"
	"testing"
)

// columnType is a type with its edge cases. isKey says that it can be a primary key.
type columnType struct {
	definition string
	values     []string
	isKey      bool
	only       string // mysql or mariadb, if only one has it
}

func numberedMembers(n int) string {
	var members []string
	for i := range n {
		members = append(members, fmt.Sprintf("'m%d'", i))
	}
	return strings.Join(members, ", ")
}

var columnTypes = []columnType{
	{"TINYINT", []string{"-128", "0", "127"}, true, ""},
	{"SMALLINT UNSIGNED ZEROFILL", []string{"0", "7", "65535"}, true, ""},
	{"MEDIUMINT", []string{"-8388608", "-1", "8388607"}, true, ""},
	{"BIGINT", []string{"-9223372036854775808", "9223372036854775806", "9223372036854775807"}, true, ""},
	{"BIGINT UNSIGNED", []string{"0", "18446744073709551614", "18446744073709551615"}, true, ""},
	{"DECIMAL(65,30)", []string{"-0.000000000000000000000000000001", "0", "12345678901234567890123456789012345.5"}, true, ""},
	{"DECIMAL(4,4)", []string{"-0.9999", "0.0001"}, true, ""},
	{"FLOAT", []string{"-122.419418", "3.402823466e38", "1e-45", "0.1"}, true, ""},
	{"FLOAT(7,3)", []string{"-1234.567", "0.001", "9999.999"}, true, ""},
	{"DOUBLE", []string{"0.1e0 + 0.2e0", "-1.7976931348623157e308", "5e-324", "1e23"}, true, ""},
	{"DOUBLE(20,10)", []string{"0.1", "-1234567890.0123456789", "1/3"}, true, ""},
	{"BIT(1)", []string{"0", "1"}, true, ""},
	{"BIT(64)", []string{"0", "18446744073709551614", "18446744073709551615"}, true, ""},
	{"YEAR", []string{"0", "1901", "2000", "2155"}, true, ""},
	{"DATE", []string{"'0000-00-00'", "'2027-02-31'", "'2027-00-00'", "'9999-12-31'"}, true, ""},
	{"TIME", []string{"'-838:59:59'", "'00:00:00'", "'838:59:59'"}, true, ""},
	{"TIME(1)", []string{"'-00:00:00.1'", "'-12:00:01.9'", "'00:00:00.1'"}, true, ""},
	{"TIME(4)", []string{"'-00:00:00.0001'", "'-01:02:03.4567'"}, true, ""},
	{"TIME(6)", []string{"'-00:00:00.000001'", "'100:59:59.999999'"}, true, ""},
	{"DATETIME(5)", []string{"'0000-00-00'", "'2026-03-29 02:30:00.00001'", "'9999-12-31 23:59:59.99999'"}, true, ""},
	{"TIMESTAMP(3) DEFAULT '2001-01-01'", []string{"0", "'1970-01-01 01:00:01'", "'2026-10-25 02:30:00.001'", "'2038-01-19 04:14:07'"}, true, ""},
	{"CHAR(5) CHARACTER SET ascii", []string{"''", "'a '", "' b'", "'it''s'"}, true, ""},
	{"CHAR(100) CHARACTER SET utf8mb4", []string{"'🙂'", "REPEAT('é', 100)", "'a\\\\b'"}, true, ""},
	{"CHAR(4) CHARACTER SET utf32", []string{"''", "'ß '", "'🙂'"}, true, ""},
	{"VARCHAR(30) CHARACTER SET latin1", []string{"'Grüße'", "'x  '", "X'818D'", "'a?b;--'"}, true, ""},
	{"VARCHAR(300) CHARACTER SET utf8mb4", []string{"'🙂 注文'", "REPEAT('é', 300)", "'\\r\\n\\0\\Z'", "'/* `\"'"}, true, ""},
	{"VARCHAR(9) CHARACTER SET utf8mb3", []string{"'é'", "''"}, true, ""},
	{"VARCHAR(20) CHARACTER SET utf16", []string{"'ß'", "'🙂 '", "''"}, true, ""},
	{"VARCHAR(20) CHARACTER SET sjis", []string{"'表'", "X'5C'", "'a'"}, true, ""},
	{"VARCHAR(20) CHARACTER SET cp1251", []string{"'Привет'", "'a'"}, true, ""},
	{"BINARY(4)", []string{"X''", "X'ff00ff00'", "X'2020'"}, true, ""},
	{"VARBINARY(40)", []string{"X''", "X'00'", "X'000a0d1a5c27ff'"}, true, ""},
	{"ENUM('', 'new', '1', '0')", []string{"''", "'invalid'", "'1'", "'0'"}, true, ""},
	{"ENUM(" + numberedMembers(300) + ")", []string{"'m0'", "'m299'"}, true, ""},
	{"SET(" + numberedMembers(64) + ")", []string{"''", "'m63'", "'m0,m63'", "'m1'"}, false, ""},
	{"TINYTEXT CHARACTER SET latin2", []string{"''", "REPEAT('ř', 200)"}, false, ""},
	{"TEXT CHARACTER SET utf16le", []string{"'a'", "REPEAT('注文', 4000)"}, false, ""},
	{"LONGTEXT", []string{"'Case'", "'case'", "REPEAT('lorem ípsum ', 900)"}, false, ""},
	{"LONGBLOB", []string{"X'00'", "REPEAT(X'00ff', 20000)"}, false, ""},
	{"POINT", []string{"POINT(1.5, -2)", "POINT(0.1, 0)"}, false, ""},
	{"GEOMETRY", []string{"ST_GeomFromText('POINT(10 20)', 4326)", "ST_Buffer(POINT(1, 1), 2)"}, false, ""},
	{"JSON", []string{"'null'", `'{"b": [1, 2.0, "é\\\\\\"\\n"], "a": {}, "": -70000}'`, "JSON_ARRAY(1e100, 0.1e0 + 0.2e0)", `'"text"'`}, false, ""},
	{"JSON", []string{
		"JSON_ARRAY(1.50, CAST(5 AS UNSIGNED))", "JSON_ARRAY(5000000000, -9223372036854775808)", "'[5000000000, 18446744073709551615]'",
		"JSON_ARRAY(DATE '2027-01-08', TIME '-01:02:03.5')", "JSON_ARRAY(TIMESTAMP '2027-01-08 01:02:03.000004', X'00ff')",
		"JSON_ARRAY(-0.001, 1.0e0, JSON_OBJECT('k''', 2.5e0, 'long', REPEAT('x', 70000), 'n', 70000, 't', TRUE))", "CAST(1.10 AS JSON)",
	}, false, "mysql"},
	{"VECTOR(3)", []string{"STRING_TO_VECTOR('[1, 2.5, -3]')", "STRING_TO_VECTOR('[0.1]')"}, false, "mysql"},
	{"UUID", []string{"'123e4567-e89b-12d3-a456-426655440000'", "'00000000-0000-7000-8000-000000000002'", "'01000000-0000-0000-0000-000000000000'"}, true, "mariadb"},
	{"INET6", []string{"'::'", "'::ffff:192.0.2.1'", "'2001:db8::'"}, true, "mariadb"},
	{"INET4", []string{"'0.0.0.0'", "'192.0.2.0'"}, true, "mariadb"},
	{"TEXT COMPRESSED", []string{"REPEAT('abc', 500)", "'x'", "''"}, false, "mariadb"},
	{"VARCHAR(255) COMPRESSED CHARACTER SET latin1", []string{"REPEAT('é', 255)", "'x'"}, false, "mariadb"},
}

// permissive lets a session store invalid dates and ENUM values, and a zero in an AUTO_INCREMENT column.
const permissive = "SET sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO'"

func (s server) columnTypes() (types []columnType) {
	for _, c := range columnTypes {
		if s.supports(c.only) {
			types = append(types, c)
		}
	}
	return types
}

// checkType undoes an UPDATE, a DELETE and an INSERT of each value. It does so also with the value as the key.
func checkType(s server, c columnType) {
	nullable := strings.Replace(c.definition, " DEFAULT", " NULL DEFAULT", 1)
	s.exec(permissive, "CREATE TABLE t (id INT PRIMARY KEY, v "+nullable+")")
	setup, changes := []string{permissive, "INSERT INTO t VALUES (0, NULL)"}, []string{permissive, "UPDATE t SET v = " + c.values[0] + " WHERE id = 0"}
	for i, value := range c.values {
		next := c.values[(i+1)%len(c.values)]
		setup = append(setup, fmt.Sprintf("INSERT INTO t VALUES (%d, %s), (%d, %[2]s)", 100+i, value, 200+i))
		changes = append(changes, fmt.Sprintf("UPDATE t SET v = %s WHERE id = %d", next, 100+i), fmt.Sprintf("INSERT INTO t VALUES (%d, %s)", 300+i, value))
	}
	changes = append(changes, "DELETE FROM t WHERE id BETWEEN 200 AND 299")

	if c.isKey {
		for _, name := range []string{"updated", "deleted", "inserted"} {
			s.exec(permissive, "CREATE TABLE "+name+" (k "+c.definition+" PRIMARY KEY, n INT)")
		}
		rows := " VALUES (" + strings.Join(c.values, ", 1), (") + ", 1)"
		setup = append(setup, "INSERT INTO updated"+rows, "INSERT INTO deleted"+rows)
		changes = append(changes, "UPDATE updated SET n = 2", "DELETE FROM deleted", "INSERT INTO inserted"+rows)
	}

	s.exec(setup...)
	before := s.rows()
	s.requireExactUndo(s.mistake(changes...), before)
}

func testTypes(s server) {
	for _, c := range s.columnTypes() {
		s.run(fmt.Sprintf("%.30s", c.definition), func(s server) { checkType(s, c) })
	}
	if !s.isMariaDB {
		return
	}

	s.exec("SET GLOBAL mysql56_temporal_format = OFF")
	defer s.exec("SET GLOBAL mysql56_temporal_format = ON")
	for _, c := range []columnType{
		{definition: "TIME", values: []string{"'-838:59:59'", "'00:00:01'"}},
		{definition: "DATETIME", values: []string{"0", "'2027-01-08 13:14:15'"}},
		{definition: "TIMESTAMP DEFAULT 0", values: []string{"0", "'2027-01-08 13:14:15'"}},
	} {
		s.run("old "+c.definition, func(s server) { checkType(s, c) })
	}
}

// TestUndo has all tests that need a server, so that they share one.
func TestUndo(t *testing.T) {
	onEngines(t, func(s server) {
		s.run("every type is exact", testTypes)
		s.run("tables and transactions", testShapes)
		s.run("later writes are kept", testConflicts)
		s.run("refusals", testRefusals)
		s.run("the SQL guards itself", testGuards)
		s.run("random", testRandom)
	})
}
