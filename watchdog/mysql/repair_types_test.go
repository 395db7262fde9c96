package mysql

import (
	"fmt"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// trickyValues lists, by column type, values that are easily altered when they are copied.
var trickyValues = []struct{ definition, values, only string }{
	{"FLOAT", "0.1, -0e0, 3.4028234e38, 1e-45, 16777217, 1.17549435e-38", ""},
	{"DOUBLE", "0.1, -0e0, 1.7976931348623157e308, 5e-324, 1e15, 1e16, 123456789012345678", ""},
	{"BIT(64)", "0, 1, 18446744073709551615, 18446744073709551614, 9223372036854775809", ""},
	{"SET(" + setMembers(64) + ")", "0, 1, 9007199254740993, 9223372036854775809, 18446744073709551615", ""},
	{"ENUM('','a','it''s')", "0, 1, 2, 3", ""},
	{"INT(9) ZEROFILL", "0, 1, 123456789", ""},
	{"YEAR", "0, 1901, 2155", ""},
	{"TIME(3)", "'-838:59:59', '838:59:59', '-0:00:00.001'", ""},
	{"DATETIME(6)", "'0000-00-00', '2024-00-10', '9999-12-31 23:59:59.999999'", ""},
	{"TIMESTAMP NULL", "'0000-00-00', '1970-01-01 00:00:01', '2038-01-19 03:14:07'", ""},
	{"VARCHAR(9) CHARACTER SET utf16", "_utf8mb4 X'F09F988061', _utf8mb4 X'00', ' ', ''", ""},
	{"CHAR(9) CHARACTER SET utf16", "_utf8mb4 X'F09F988061', _utf8mb4 X'00', ' ', '', ' a '", ""},
	{"CHAR(9) CHARACTER SET utf8mb4", "_utf8mb4 X'F09F988061', _utf8mb4 X'00', ' ', '', ' a '", ""},
	{"VARCHAR(9) CHARACTER SET sjis", "_utf8mb4 X'E8A1A8', _utf8mb4 X'E382BD27', '\\\\'", ""},
	{"VARCHAR(9) CHARACTER SET cp1251", "_utf8mb4 X'D0B6', ''''", ""},
	{"VARCHAR(9) CHARACTER SET latin1", "_utf8mb4 X'C3A4', _latin1 X'80819F', ''''", ""},
	{"TEXT CHARACTER SET ucs2", "_utf8mb4 X'C3A4', 'a'", ""},
	{"GEOMETRY", "ST_GeomFromText('POINT(1 2.5)'), ST_GeomFromText('LINESTRING(0 0,1 1,2 0.1)', 4326), ST_GeomFromText('GEOMETRYCOLLECTION EMPTY')", ""},
	{"JSON", `'{"b": [1, 2.50, null], "a": "é\\n"}', '[]', '"x"', '{"n": 1e3, "m": 18446744073709551615, "k": -0.0}', JSON_OBJECT('t', 1.5, 'u', 'ж')`, ""},
	{"UUID", "'123e4567-e89b-12d3-a456-426655440000'", flavorMariaDB},
	{"INET6", "'::1', '::ffff:192.0.2.1'", flavorMariaDB},
}

// lossyJSONValues are JSON values that change when they are written as text.
var lossyJSONValues = []string{"JSON_OBJECT('at', TIMESTAMP'2024-02-29 01:02:03')", "JSON_ARRAY(CAST('1.10' AS DECIMAL(9,2)))", "JSON_ARRAY(X'00FF')"}

func setMembers(n int) string {
	out := make([]string, 0, n)
	for i := range n {
		out = append(out, fmt.Sprintf("'m%d'", i))
	}
	return strings.Join(out, ",")
}

func TestRepairCopiesTrickyValuesExactly(t *testing.T) {
	testtier.Integration(t)
	testRepairOfTrickyValues(t, &lab.pair, flavorMySQL)
}

func TestMariaDBRepairCopiesTrickyValuesExactly(t *testing.T) {
	testRepairOfTrickyValues(t, mariaPair(t), flavorMariaDB)
}

// testRepairOfTrickyValues checks that the rows that a replica lacks are written exactly as the primary has them.
func testRepairOfTrickyValues(t *testing.T, p *pair, flavor string) {
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	var names []string
	for i, h := range trickyValues {
		if h.only != "" && h.only != flavor {
			names = append(names, "")
			continue
		}
		name := fmt.Sprintf("cmp.h%d", i)
		names = append(names, name)
		statements := []string{"SET SESSION sql_mode = '', time_zone = '+00:00'", "CREATE TABLE " + name + " (id INT AUTO_INCREMENT PRIMARY KEY, v " + h.definition + ")"}
		statements = append(statements, "INSERT INTO "+name+" (v) VALUES ("+strings.Join(splitValueList(h.values), "), (")+")")
		p.source.mustExec(t, statements...)
	}
	p.waitHealthy(t)
	for i, name := range names {
		if name == "" {
			continue
		}
		p.divergeReplica(t, "DELETE FROM "+name)
		walk := model.TableRange{TableName: model.TableName{Schema: "cmp", Table: strings.TrimPrefix(name, "cmp.")}}
		batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{walk}, WithRows: true})
		if err != nil {
			t.Errorf("%s: %v", trickyValues[i].definition, err)
			continue
		}
		text := ""
		if _, err = replica.RepairRows(t.Context(), batch.Position, batch.Chunks, RemoveExtra, func(_ RepairCounts, s string) error { text = s; return nil }); err != nil {
			t.Errorf("%s: %v\n%s", trickyValues[i].definition, err, text)
			continue
		}
		if want, have := p.source.checksum(t, name), p.replica.checksum(t, name); want != have {
			t.Errorf("%s: checksum %s, want %s\n%s", trickyValues[i].definition, have, want, text)
		}
	}
}

// TestRepairRefusesLossyJSON checks that a date in a JSON value does not silently become a string.
func TestRepairRefusesLossyJSON(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.doc (id INT PRIMARY KEY, v JSON)")
	for i, v := range lossyJSONValues {
		p.source.mustExec(t, "DELETE FROM cmp.doc", fmt.Sprintf("INSERT INTO cmp.doc VALUES (%d, %s)", i, v))
		p.waitHealthy(t)
		order := model.ChecksumRequest{Ranges: []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "doc"}}}, WithRows: true}
		batch, err := source.Checksums(t.Context(), order)
		if err != nil {
			t.Fatal(err)
		}
		nothing := func(RepairCounts, string) error { return nil }
		if done, err := replica.RepairRows(t.Context(), batch.Position, batch.Chunks, RemoveExtra, nothing); err != nil || done != (RepairCounts{}) {
			t.Errorf("%s is there: %+v, %v", v, done, err)
		}
		p.divergeReplica(t, "DELETE FROM cmp.doc")
		if _, err := replica.RepairRows(t.Context(), batch.Position, batch.Chunks, RemoveExtra, nothing); err == nil {
			t.Errorf("%s was written as a text", v)
		}
		p.divergeReplica(t, fmt.Sprintf("INSERT INTO cmp.doc VALUES (%d, %s)", i, v))
	}
}

// TestRepairSwapsUniqueValuesAcrossRanges checks that two rows that have exchanged their unique values are repaired,
// although they are in different ranges.
func TestRepairSwapsUniqueValuesAcrossRanges(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.u (id INT PRIMARY KEY, u INT UNIQUE)", "INSERT INTO cmp.u VALUES (1, 10), (2, 20)")
	p.waitHealthy(t)
	p.divergeReplica(t, "UPDATE cmp.u SET u = 0 WHERE id = 1", "UPDATE cmp.u SET u = 10 WHERE id = 2", "UPDATE cmp.u SET u = 20 WHERE id = 1")
	batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "u"}}}, WithRows: true, MaxRows: 1})
	if err != nil || len(batch.Chunks) < 2 {
		t.Fatal(batch, err)
	}
	for i, want := range []RepairCounts{{Removed: 1}, {Removed: 1, Added: 1}, {Added: 1}} {
		chunk := batch.Chunks[i%2 : i%2+1]
		if done, err := replica.RepairRows(t.Context(), batch.Position, chunk, RemoveExtra, func(RepairCounts, string) error { return nil }); err != nil || done != want {
			t.Errorf("range %d: %+v, want %+v; %v", i%2, done, want, err)
		}
	}
	if want, have := p.source.checksum(t, "cmp.u"), p.replica.checksum(t, "cmp.u"); want != have {
		t.Errorf("checksum %s, want %s", have, want)
	}
}

func (n *node) checksum(t *testing.T, table string) (sum string) {
	t.Helper()
	if err := n.root.QueryRowContext(t.Context(), "CHECKSUM TABLE "+table+" EXTENDED").Scan(&table, &sum); err != nil {
		t.Fatal(err)
	}
	return sum
}

// splitValueList splits a list at the commas that are outside parentheses and strings.
func splitValueList(list string) (out []string) {
	from, depth, quoted := 0, 0, false
	for i, c := range list {
		switch {
		case c == '\'':
			quoted = !quoted
		case quoted:
		case c == '(':
			depth++
		case c == ')':
			depth--
		case c == ',' && depth == 0:
			out, from = append(out, list[from:i]), i+1
		}
	}
	return append(out, list[from:])
}
