package sqleval_test

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

var errNoSuchObject = errors.New("no such object")

type env struct{}

func (env) Variable(scope, name string) (sqleval.Value, error) { return scope + ":" + name, nil }

func (env) Call(name string, _ []sqleval.Value) (sqleval.Value, error) {
	if name == "user" {
		return "root@localhost", nil
	}
	return nil, errNoSuchObject
}

func (env) Table(schema, name string) (sqleval.Result, error) {
	switch schema + "." + name {
	case "s.people":
		return sqleval.Result{Columns: []string{"ID", "Name", "Boss"}, Rows: [][]sqleval.Value{
			{int64(1), "ann", nil}, {int64(2), "Bob", int64(1)}, {int64(3), "cy_", int64(2)}, {int64(4), "BOB", int64(1)},
		}}, nil
	case "s.desks":
		return sqleval.Result{Columns: []string{"id", "floor"}, Rows: [][]sqleval.Value{{int64(2), "7"}}}, nil
	}
	return sqleval.Result{}, errNoSuchObject
}

func TestSelect(t *testing.T) {
	for _, test := range [][2]string{
		{"SELECT 1 + 2 * 3, 7 DIV 2, 7 / 2, -7 % 4, 1 / 0, 1 << 33 | 1", "[[7 3 3.5 -3 <nil> 8589934593]]"},
		{"SELECT 'a' = 'A', BINARY 'a' = 'A', '10' > 9, '10' > '9', 'ON' = 0, x'61' = 'a'", "[[1 0 1 0 1 1]]"},
		{"SELECT NULL = 1, NULL <=> NULL, NULL AND 0, NULL OR 0, 1 NOT IN (2, NULL), NULL IS NOT NULL", "[[<nil> 1 0 <nil> <nil> 0]]"},
		{"SELECT (1, 2) < (1, 3), (1, 2) IN ((1, 2)), 2 BETWEEN 1 AND 3", "[[1 1 1]]"},
		{"SELECT @@GLOBAL.Port, @@port, @X, SUBSTRING_INDEX(USER(), '@', 1)", "[[global:port :port user:x root]]"},
		{`SELECT CONCAT('a', NULL), CONCAT_WS('|', 1, NULL, 'b'), QUOTE('it''s'), TRIM(BOTH '\'' FROM "'a'")`, `[[<nil> 1|b 'it\'s' a]]`},
		{"SELECT CRC32('MySQL'), CAST(CONV(LEFT(SHA2('abc', 256), 16), 16, 10) AS UNSIGNED) + 1", "[[3259397556 13436514500253700075]]"},
		{`SELECT CAST(JSON_VALUE('{"access":18446744073709551615}', '$.access') AS UNSIGNED) & 6`, "[[6]]"},
		{"SELECT TIMESTAMPDIFF(SECOND, NOW() - INTERVAL 2 MINUTE, NOW()) >= 120, CONVERT_TZ(FROM_UNIXTIME(60), 'SYSTEM', '+01:00')", "[[1 1970-01-01 01:01:00]]"},
		{"SELECT /* no */ CASE 2 WHEN 1 THEN 'a' WHEN 2 THEN 'b' END /*!80000 , IF(NULL, 1, 2) */;", "[[b 2]]"},
		{`SELECT id FROM s.people WHERE name LIKE '%\\_' OR name LIKE 'A_N' OR name REGEXP '^x'`, "[[1] [3]]"},
		{"SELECT name FROM s.people FORCE INDEX (`PRIMARY`) ORDER BY boss DESC, 1 LIMIT 1, 2 FOR UPDATE", "[[Bob] [BOB]]"},
		{"SELECT DISTINCT name AS n FROM s.people ORDER BY n DESC", "[[cy_] [Bob] [ann]]"},
		{"SELECT name, COUNT(*) n, SUM(id) FROM s.people GROUP BY name HAVING n > 1", "[[Bob 2 6]]"},
		{"SELECT COUNT(*), MAX(id), name FROM s.people WHERE FALSE", "[[0 <nil> <nil>]]"},
		{"SELECT COUNT(boss), COUNT(DISTINCT boss), MIN(name), GROUP_CONCAT(id) FROM s.people", "[[3 2 ann 1,2,3,4]]"},
		{"SELECT * FROM s.people JOIN s.desks USING (id)", "[[2 Bob 1 7]]"},
		{"SELECT p.id, floor FROM s.people p LEFT JOIN s.desks AS d ON d.id = p.id WHERE p.id < 3", "[[1 <nil>] [2 7]]"},
		{"SELECT id FROM s.people p WHERE EXISTS (SELECT 1 FROM s.people WHERE boss = p.id) AND id NOT IN (SELECT id FROM s.desks)", "[[1]]"},
		{"SELECT (SELECT MAX(id) FROM s.desks), n FROM (SELECT id AS n FROM s.people LIMIT 2) AS t", "[[2 1] [2 2]]"},
		{"(SELECT id FROM s.people LIMIT 2) UNION SELECT 2 UNION ALL SELECT 1 ORDER BY 1", "[[1] [1] [2]]"},
		{"WITH RECURSIVE team (n) AS (SELECT 2 UNION SELECT id FROM s.people JOIN team ON boss = n) SELECT n FROM team", "[[2] [3]]"},
	} {
		result, err := sqleval.Select(test[0], env{})
		if got := fmt.Sprint(result.Rows); err != nil || got != test[1] {
			t.Errorf("%s\ngot %s, %v\nwant %s", test[0], got, err, test[1])
		}
	}
}

func TestColumnNames(t *testing.T) {
	result, err := sqleval.Select("SELECT d.FLOOR, 1 + 1, @@GLOBAL.port AS `p`, d.* FROM s.desks d", env{})
	if want := []string{"FLOOR", "1 + 1", "p", "id", "floor"}; err != nil || !reflect.DeepEqual(result.Columns, want) {
		t.Errorf("got %q, %v, want %q", result.Columns, err, want)
	}
}

func TestErrors(t *testing.T) {
	for text, want := range map[string]error{
		"":                                 sqleval.ErrUnsupported,
		"SELECT 'a":                        sqleval.ErrUnsupported,
		"SELECT 1 NOT":                     sqleval.ErrUnsupported,
		"SELECT FROM s.people":             sqleval.ErrUnsupported,
		"SELECT LEFT('a')":                 sqleval.ErrUnsupported,
		"SELECT age FROM s.people":         sqleval.ErrUnsupported,
		"SELECT 1 UNION SELECT 1, 2":       sqleval.ErrUnsupported,
		"SELECT (SELECT id FROM s.people)": sqleval.ErrUnsupported,
		"SELECT 1 FROM s.missing":          errNoSuchObject,
		"SELECT missing()":                 errNoSuchObject,
	} {
		if _, err := sqleval.Select(text, env{}); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", text, err, want)
		}
	}
}

func TestFilter(t *testing.T) {
	rows := sqleval.Result{Columns: []string{"Variable_name", "Value"}, Rows: [][]sqleval.Value{{"read_only", "ON"}, {"port", "0"}}}
	for clause, want := range map[string]string{
		"":                   "[[read_only ON] [port 0]]",
		`LIKE 'READ\_%'`:     "[[read_only ON]]",
		"WHERE value <> '0'": "[[read_only ON]]",
	} {
		result, err := sqleval.Filter(rows, clause, env{})
		if got := fmt.Sprint(result.Rows); err != nil || got != want {
			t.Errorf("%q: got %s, %v, want %s", clause, got, err, want)
		}
	}
}

func TestTokenizeTellsAccountsFromVariables(t *testing.T) {
	tokens, err := sqleval.Tokenize("`a`@localhost, 'b'@'%' = @c")
	if err != nil {
		t.Fatal(err)
	}

	var kinds []sqleval.Kind
	for _, token := range tokens {
		kinds = append(kinds, token.Kind)
	}
	want := []sqleval.Kind{
		sqleval.QuotedName, sqleval.Symbol, sqleval.Word, sqleval.Symbol,
		sqleval.String, sqleval.Symbol, sqleval.String, sqleval.Symbol, sqleval.Variable,
	}
	if !reflect.DeepEqual(kinds, want) {
		t.Errorf("got %v, want %v", kinds, want)
	}
}

func TestKeys(t *testing.T) {
	for condition, want := range map[string][]int64{
		"v > 1 AND `ID` = 7":             {7},
		"(id = 3) OR id IN (2, 3)":       {2, 3},
		"id = 3 OR v = 1":                nil,
		"id = v":                         nil,
		"id NOT IN (1)":                  nil,
		"id IN (SELECT id FROM s.desks)": nil,
	} {
		keys, listed := sqleval.Keys(condition, "id")
		if listed != (want != nil) || listed && !reflect.DeepEqual(keys, want) {
			t.Errorf("%s: got %v, %v, want %v", condition, keys, listed, want)
		}
	}
}
