package mysql

import (
	"fmt"
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// TestRestoreCopiesTrickyValuesExactly checks that lost rows are restored exactly, whatever their column types.
func TestRestoreCopiesTrickyValuesExactly(t *testing.T) {
	testtier.Integration(t)
	testRestoreOfTrickyValues(t, &lab.pair, flavorMySQL)
}

func TestMariaDBRestoreCopiesTrickyValuesExactly(t *testing.T) {
	testRestoreOfTrickyValues(t, mariaPair(t), flavorMariaDB)
}

func testRestoreOfTrickyValues(t *testing.T, p *pair, flavor string) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	rows := 0
	for i, h := range trickyValues {
		if h.only != "" && h.only != flavor {
			continue
		}
		name := fmt.Sprintf("cmp.h%d", i)
		list := splitValueList(h.values)
		rows += len(list)
		p.source.mustExec(t, "SET SESSION sql_mode = '', time_zone = '+00:00'", "CREATE TABLE "+name+" (id INT AUTO_INCREMENT PRIMARY KEY, v "+h.definition+")",
			"INSERT INTO "+name+" (v) VALUES ("+strings.Join(list, "), (")+")")
		p.waitHealthy(t)
		p.divergeReplica(t, "DELETE FROM "+name)
		p.source.mustExec(t, "UPDATE "+name+" SET id = id + 100 ORDER BY id DESC")
		if done, _ := p.restoreUntilCaughtUp(t, replica); done.Added != len(list) || done.Removed > 0 {
			t.Errorf("%s: %+v of %d rows", h.definition, done, len(list))
		}
	}
	p.checkSameRows(t, "cmp")
	t.Logf("%d rows", rows)
}

// trickyKeys lists column types for unique keys, with values that are easily confused with others.
var trickyKeys = []struct{ definition, values string }{
	{"UUID", "'123e4567-e89b-12d3-a456-426655440000', '00000000-0000-0000-0000-000000000001', '00000000-0000-7000-8000-000000000002'"},
	{"INET4", "'0.0.0.0', '192.0.2.1', '255.255.255.255'"}, {"INET6", "'::', '::ffff:192.0.2.1', '2001:db8::1'"},
	{"BIGINT UNSIGNED", "0, 18446744073709551615, 9223372036854775808"}, {"BIGINT", "-9223372036854775808, -1, 0"}, {"MEDIUMINT", "-8388608, 8388607, -1"}, {"TINYINT UNSIGNED", "255, 128, 0"},
	{"DECIMAL(30,10)", "-0.0000000001, 12345678901234567890.1234567891, 0"}, {"DECIMAL(9,0)", "-999999999, 999999999, 0"}, {"YEAR", "0, 1901, 2155"},
	{"DATE", "'0000-00-00', '2024-02-29', '9999-12-31'"}, {"TIME(3)", "'-838:59:59', '838:59:59', '-0:00:00.001', '-1:00:00.5'"}, {"TIME", "'-838:59:59', '00:00:01'"},
	{"DATETIME(6)", "'0000-00-00', '2024-00-10', '9999-12-31 23:59:59.999999'"}, {"TIMESTAMP(2) NULL", "'1970-01-01 00:00:01.25', '2038-01-19 03:14:07'"},
	{"BINARY(5)", "'', 'a', X'00FF00'"}, {"VARBINARY(300)", "'', 'a ', X'00FF00'"}, {"CHAR(9) CHARACTER SET utf16", "'a', 'é', ''"},
	{"VARCHAR(9) CHARACTER SET sjis", "_utf8mb4 X'E8A1A8', '\\\\'"}, {"VARCHAR(300) CHARACTER SET latin1", "_utf8mb4 X'C3A4', ''''"}, {"ENUM('','a','b')", "1, 2, 3"}, {"SET('a','b')", "1, 2, 3"},
	{"BIT(33)", "0, 1, 8589934591"}, {"DOUBLE", "0.1, -1.5e300, 5e-324"}, {"FLOAT", "0.1, 16777217, 1e-45"},
}

// TestRestoreFindsRowsByKeysOfEveryType checks that existing rows are found by their unique values, whatever the type.
func TestRestoreFindsRowsByKeysOfEveryType(t *testing.T) {
	testtier.Integration(t)
	testRestoreByKeysOfEveryType(t, &lab.pair)
}

func TestMariaDBRestoreFindsRowsByKeysOfEveryType(t *testing.T) {
	testRestoreByKeysOfEveryType(t, mariaPair(t))
}

func testRestoreByKeysOfEveryType(t *testing.T, p *pair) {
	_, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp")
	var lost, written []string
	for i, k := range trickyKeys {
		if i < 3 && !p.replica.isMariaDB {
			continue
		}
		for j, keys := range []string{"PRIMARY KEY (id), UNIQUE (v)", "UNIQUE (id), PRIMARY KEY (v)"} {
			name := fmt.Sprintf("cmp.k%d_%d", i, j)
			p.source.mustExec(t, "SET SESSION sql_mode = '', time_zone = '+00:00'", "CREATE TABLE "+name+" (id INT AUTO_INCREMENT, v "+strings.TrimSuffix(k.definition, " NULL")+" NOT NULL, w INT, "+keys+")",
				"INSERT INTO "+name+" (v) VALUES ("+strings.Join(splitValueList(k.values), "), (")+")")
			lost, written = append(lost, "DELETE FROM "+name+" WHERE id = 2"), append(written, "UPDATE "+name+" SET w = 1")
		}
	}
	p.waitHealthy(t)
	p.divergeReplica(t, lost...)
	p.source.mustExec(t, written...)
	if done, kept := p.restoreUntilCaughtUp(t, replica); done.Added != len(lost) || done.Removed > 0 {
		t.Errorf("of %d tables: %+v\n%s", len(lost), done, kept)
	}
	p.checkSameRows(t, "cmp")
}

// TestRestoreUsesHiddenGeneratedPrimaryKey checks that the primary key that MySQL generates for a table is used even if
// the server hides it.
func TestRestoreUsesHiddenGeneratedPrimaryKey(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	_, replica := openRepairAccounts(t, p)
	const shows = "SET GLOBAL show_gipk_in_create_table_and_information_schema = "
	p.replica.mustExec(t, shows+"OFF")
	defer p.replica.mustExec(t, shows+"ON")
	p.source.mustExec(t, "CREATE DATABASE cmp", "SET SESSION sql_generate_invisible_primary_key = ON", "CREATE TABLE cmp.t (v INT)", "SET SESSION sql_generate_invisible_primary_key = OFF", "INSERT INTO cmp.t VALUES (1), (2)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.t WHERE my_row_id = 1")
	p.source.mustExec(t, "UPDATE cmp.t SET v = 3 WHERE v = 1")
	if done, kept := p.restoreUntilCaughtUp(t, replica); done != (RepairCounts{Added: 1}) {
		t.Errorf("%+v\n%s", done, kept)
	}
	p.checkSameRows(t, "cmp")
}
