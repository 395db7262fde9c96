//go:build proof

package mysql

import (
	"fmt"
	"strings"
	"testing"

	"resilver/watchdog/sys/testtier"
)

// sampleColumns has a column of every type, and every kind of default. Each engine rejects some of them. VECTOR
// is left out: for an expression on one, MySQL 9.7 logs a column type that stops the replica.
var sampleColumns = []string{
	"TINYINT", "BOOL", "SMALLINT UNSIGNED", "MEDIUMINT", "INT NOT NULL DEFAULT 7", "INT(4) ZEROFILL", "BIGINT", "BIGINT UNSIGNED",
	"DECIMAL(10,2) DEFAULT 1.5", "DECIMAL(65,30)", "DECIMAL(5,0) UNSIGNED", "FLOAT", "FLOAT DEFAULT 1.2345678", "FLOAT(7,3) DEFAULT 1.1",
	"FLOAT(30)", "DOUBLE", "DOUBLE NOT NULL DEFAULT 0.1", "DOUBLE DEFAULT 1.2345678901234567e30", "DOUBLE(12,4)", "DOUBLE UNSIGNED",
	"BIT(1) DEFAULT b'1'", "BIT(64)", "YEAR", "DATE DEFAULT '2020-02-29'", "TIME", "TIME(3) DEFAULT '1:02:03.4'", "DATETIME",
	"DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6)", "TIMESTAMP NULL",
	"TIMESTAMP(2) NOT NULL DEFAULT '2020-06-01 12:00:00'", "TIMESTAMP DEFAULT CURRENT_TIMESTAMP",
	"CHAR(0)", "CHAR(5) DEFAULT 'a '", "CHAR(3) CHARSET latin1 DEFAULT 'ä'", "VARCHAR(20) DEFAULT 'it''s \\\\ 😀'", "VARCHAR(600)",
	"VARCHAR(9) CHARSET utf8mb3", "VARCHAR(9) CHARSET utf16 DEFAULT 'x'", "VARCHAR(9) COLLATE utf8mb4_bin", "BINARY(4) DEFAULT 0xff00",
	"VARBINARY(9) DEFAULT 0x80fe27", "TINYTEXT", "TEXT", "TEXT CHARSET latin1", "MEDIUMTEXT", "LONGTEXT", "TINYBLOB", "BLOB", "MEDIUMBLOB",
	"LONGBLOB", "ENUM('a','b''c','ö','😀') DEFAULT 'ö'", "ENUM('x','y') NOT NULL", "ENUM(0xff, 'a') CHARSET binary", "SET('a','b','ü') DEFAULT 'a,b'",
	"JSON", "JSON DEFAULT (JSON_ARRAY('ä'))", "GEOMETRY", "POINT", "POINT SRID 4326", "POLYGON", "GEOMETRYCOLLECTION",
	"INET4", "INET6", "UUID", "TEXT COMPRESSED", "VARCHAR(20) COMPRESSED", "TEXT DEFAULT ('ä')", "TEXT DEFAULT 'ä'",
	"INT DEFAULT (1 + 2)", "VARCHAR(40) DEFAULT (CONCAT('ä', 'b'))", "DATE DEFAULT (CURRENT_DATE + INTERVAL 1 DAY)",
	"INT AS (id * 2) VIRTUAL", "VARCHAR(30) AS (CONCAT(id, 'ä')) STORED", "INT INVISIBLE",
}

// columnExpressions are applied to each of sampleColumns, which is named c.
var columnExpressions = []string{
	"c", "MAX(c)", "AVG(c)", "SUM(c)", "STD(c)", "COUNT(c)", "BIT_OR(c)", "GROUP_CONCAT(c)", "JSON_ARRAYAGG(c)", "LAG(c) OVER ()",
	"-c", "c + 1", "c * c", "c / 3", "c DIV 2", "c % 2", "c + 0e0", "c = c", "ABS(c)", "ROUND(c)", "ROUND(c, 2)", "FLOOR(c)", "TRUNCATE(c, 1)",
	"COALESCE(c)", "IFNULL(c, 0)", "IFNULL(c, 'x')", "IF(id, c, NULL)", "NULLIF(c, c)", "GREATEST(c, c)", "CASE id WHEN 1 THEN c ELSE 1.5 END",
	"CONCAT(c)", "CONCAT(c, c)", "LEFT(c, 2)", "LEFT(c, 300)", "UPPER(c)", "HEX(c)", "LENGTH(c)", "REPEAT(c, 100)", "CAST(c AS CHAR)",
	"CAST(c AS BINARY)", "CAST(c AS DECIMAL)", "CAST(c AS DOUBLE)", "CAST(c AS FLOAT)", "CAST(c AS UNSIGNED)", "CONVERT(c USING latin1)",
	"c + INTERVAL 1 SECOND", "UNIX_TIMESTAMP(c)", "FROM_UNIXTIME(c)", "TIMEDIFF(c, c)", "SEC_TO_TIME(c)", "YEAR(c)", "DEFAULT(c)",
	"JSON_EXTRACT(c, '$.a')", "JSON_UNQUOTE(JSON_EXTRACT(c, '$.a'))", "ST_CENTROID(c)", "ST_X(c)", "ST_ASTEXT(c)", "(SELECT c)",
}

// constantExpressions depend on no column.
var constantExpressions = []string{
	"NULL", "1", "-1", "TRUE", "123456789", "12345678901", "18446744073709551615", "99999999999999999999999", "0.5", ".5", "0.000", "-1.50",
	"1e0", "1.5e10", "PI()", "RAND()", "POW(2, 3)", "SQRT(2)", "1/3", "''", "'ä'", "_latin1'a'", "N'a'", "0xff", "b'101'", "x''",
	"DATE'2020-01-01'", "TIME'1:02:03.45'", "TIMESTAMP'2020-01-01 00:00:00.1'", "NOW()", "NOW(6)", "CURDATE()", "CURTIME(2)", "UUID()",
	"UUID_SHORT()", "USER()", "DATABASE()", "VERSION()", "@unset", "@@server_id", "@@long_query_time", "SHA2('a', 256)", "SPACE(70000)",
	"REPEAT('a', 20000000)", "JSON_OBJECT('a', 1)", "CAST('1' AS JSON)", "CAST(1 AS YEAR)", "POINT(1, 2)", "ST_GEOMFROMTEXT('POINT(1 2)')",
	"ROW_NUMBER() OVER ()", "PERCENT_RANK() OVER ()", "STR_TO_DATE('1', '%f')", "INET6_ATON('::1')", "COUNT(*)",
}

const expressionColumns = "(id INT, a VARCHAR(40) DEFAULT (CONCAT('ä', 'b')), b VARCHAR(40) AS (CONCAT(id, 'ä')))"

// otherDefinitions covers the objects that are not made from a list of expressions.
var otherDefinitions = []string{
	"CREATE TABLE parent (id INT AUTO_INCREMENT PRIMARY KEY, v VARCHAR(50), d DOUBLE, KEY (v(5) DESC), UNIQUE (d), FULLTEXT (v))",
	"CREATE TABLE child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent (id), CHECK (p > 0))",
	"CREATE TABLE keyed (id INT AUTO_INCREMENT PRIMARY KEY, KEY (a), UNIQUE (v(9)), CHECK (a > 0)) AS SELECT AVG(d) a, MAX(v) v FROM parent WHERE 0 GROUP BY id",
	"CREATE TABLE functional (KEY ((a + 1)), KEY ((CONCAT(v, 'ä')))) AS SELECT d * 2 a, v FROM parent",
	"CREATE TABLE long_unique (UNIQUE (v)) AS SELECT REPEAT(v, 2000) v FROM parent",
	"CREATE TABLE partitioned PARTITION BY HASH (id) PARTITIONS 2 AS SELECT id, d / 2 FROM parent",
	"CREATE TABLE versioned WITH SYSTEM VERSIONING AS SELECT id, d / 2 FROM parent",
	"CREATE TABLE other_engine ENGINE=MyISAM CHARSET latin1 AS SELECT v, AVG(d), 'a' FROM parent GROUP BY v",
	"CREATE TABLE outer_join AS SELECT child.id, d FROM parent LEFT JOIN child ON p = parent.id",
	"CREATE TABLE recursion AS WITH RECURSIVE r (n, f) AS (SELECT 1, 1e0 UNION ALL SELECT n + 1, f FROM r WHERE n < 3) SELECT * FROM r",
	"CREATE TABLE from_json AS SELECT * FROM JSON_TABLE('[1]', '$[*]' COLUMNS (n FOR ORDINALITY, f FLOAT PATH '$', e INT EXISTS PATH '$')) j",
	"CREATE TABLE from_dictionary AS SELECT * FROM information_schema.TABLES WHERE 0",
	"CREATE TABLE from_processlist AS SELECT * FROM information_schema.PROCESSLIST WHERE 0",
	"CREATE TABLE copied LIKE keyed",
	"CREATE TABLE altered AS SELECT id, AVG(d) a FROM parent GROUP BY id",
	"ALTER TABLE altered ADD PRIMARY KEY (id), ADD KEY (a), ADD b INT, FORCE",
	"CREATE TEMPORARY TABLE scratch AS SELECT AVG(d), 1e0, NULL FROM parent",
	"CREATE TABLE like_temporary LIKE scratch",
	"DROP TEMPORARY TABLE scratch",
	"CREATE SEQUENCE numbers",
	"CREATE TABLE numbered (id BIGINT DEFAULT NEXTVAL(numbers))",
	"CREATE VIEW averages AS SELECT v, AVG(d) a, 'ä' FROM parent GROUP BY v",
	"CREATE TABLE from_view AS SELECT * FROM averages",
	"CREATE FUNCTION half(x DOUBLE, y ENUM('ä')) RETURNS DOUBLE DETERMINISTIC RETURN x / 2 -- ä",
	"CREATE FUNCTION label( x INT /* ä */ ) RETURNS VARCHAR(9) DETERMINISTIC RETURN 'ä\\\\' ; ",
	"CREATE TABLE from_functions AS SELECT half(d, 1), label(id) FROM parent",
	"CREATE PROCEDURE commented(IN a TEXT) /*!50003 COMMENT 'ä' */ BEGIN /* 😀 */ SELECT 'ä' /*!50000 , 1 */; END /* end */",
	"/*!50003 CREATE*/ /*!50003 PROCEDURE dumped() SELECT 1 */",
	"CREATE PROCEDURE padded()   SELECT 1   \n",
	"CREATE TRIGGER first_trigger BEFORE INSERT ON parent FOR EACH ROW SET NEW.v = 'ä' /* end */ ",
	"CREATE TRIGGER second_trigger BEFORE INSERT ON parent FOR EACH ROW PRECEDES first_trigger BEGIN SET NEW.d = 1 /*!999999 + 1 */; END ;",
	"/*!50003 CREATE*/ /*!50017 DEFINER=CURRENT_USER*/ /*!50003 TRIGGER dumped AFTER DELETE ON parent FOR EACH ROW SET @a = 1 */",
	"CREATE EVENT daily ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' DO SELECT 'ä' /* end */ ",
	"/*!50106 CREATE*/ /*!50106 EVENT dumped ON SCHEDULE AT '2037-01-01' DO BEGIN SELECT 1 /*!999999 , 2 */; END */",
	"ALTER EVENT daily DO SELECT  2 ;",
	"CREATE TABLE expressions " + expressionColumns + " AS SELECT id FROM parent",
	"SET NAMES latin1",
	// This definition stays in ASCII: both engines log it in the wrong character set, so that the replica really differs.
	"CREATE TABLE from_latin1 " + strings.ReplaceAll(expressionColumns, "ä", "a") + " AS SELECT id, v, 'ä' AS literal FROM parent",
	"CREATE TABLE in_latin1 " + expressionColumns,
	"CREATE PROCEDURE in_latin1(x ENUM('ä')) SELECT 'ä'",
	"SET NAMES utf8mb4",
}

// A replica does not run a CREATE TABLE ... AS SELECT. It runs a plain CREATE TABLE that the source has generated, and
// ends up with other metadata than the source. None of that may count as a difference.
func TestReplicatedSchemaHasNoDifferences(t *testing.T) {
	testtier.Integration(t)
	t.Run("mysql", func(t *testing.T) { checkReplicatedSchema(t, &lab.pair) })
	t.Run("mariadb", func(t *testing.T) { checkReplicatedSchema(t, mariaPair(t)) })
}

func checkReplicatedSchema(t *testing.T, p *pair) {
	p.waitHealthy(t)
	p.source.mustExec(t, "CREATE DATABASE derived CHARSET utf8mb4")
	defer p.source.mustExec(t, "DROP DATABASE derived")
	createDerivedObjects(t, p.source)
	p.waitHealthy(t)
	requireSameSchema(t, p)

	// A table rebuild stores the definition again, under the settings of its own session.
	rebuilds := []string{"SET time_zone = '-03:00'", "SET NAMES utf8mb3"}
	for table := range strings.SplitSeq(p.replica.queryValue(t, `SELECT GROUP_CONCAT(TABLE_NAME) FROM information_schema.TABLES
		WHERE TABLE_SCHEMA = 'derived' AND TABLE_TYPE = 'BASE TABLE' AND TABLE_NAME NOT LIKE 't%'`), ",") {
		rebuilds = append(rebuilds, "OPTIMIZE TABLE derived."+table)
	}
	p.replica.execUnlogged(t, append(rebuilds, "SET time_zone = DEFAULT", "SET NAMES utf8mb4")...)
	requireSameSchema(t, p)
}

func requireSameSchema(t *testing.T, p *pair) {
	t.Helper()
	source, err := p.source.server.SchemaSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	replica, err := p.replica.server.SchemaSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	// After a switchover, the comparison runs the other way.
	if found := append(source.Missing(replica), replica.Missing(source)...); len(found) > 0 {
		t.Errorf("%d false differences: %s", len(found), strings.Join(found[:min(len(found), 40)], "\n"))
		logDifferingColumns(t, p)
	}
}

// createDerivedObjects fills the schema "derived" with whatever the server accepts of the samples.
func createDerivedObjects(t *testing.T, n *node) {
	db, err := n.openAs("root")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	db.SetMaxOpenConns(1)

	accepts := func(statement string) bool {
		_, err := db.ExecContext(t.Context(), statement)
		return err == nil
	}
	if !accepts("USE derived") || !accepts("SET NAMES utf8mb4") || !accepts("SET sql_mode = 'STRICT_ALL_TABLES', time_zone = '+09:00'") {
		t.Fatal("cannot set up the session")
	}

	// createFrom creates one table with all the expressions that are valid. It halves a list that the server rejects.
	tables, columns := 0, 0
	var createFrom func(expressions []string, query string)
	createFrom = func(expressions []string, query string) {
		var list []string
		for i, expression := range expressions {
			list = append(list, fmt.Sprintf("%s AS `%d %.40s`", expression, i, strings.TrimSpace(expression)))
		}
		selection := strings.ReplaceAll(query, "LIST", strings.Join(list, ", "))
		switch {
		case accepts(fmt.Sprintf("CREATE TABLE t%d AS %s", tables, selection)):
			tables++
			columns += len(list)
		case len(list) > 1:
			createFrom(expressions[:len(list)/2], query)
			createFrom(expressions[len(list)/2:], query)
		}
	}

	for i, definition := range sampleColumns {
		table := fmt.Sprint("s", i)
		if !accepts("CREATE TABLE " + table + " (id INT PRIMARY KEY, c " + definition + ")") {
			t.Logf("not supported: %s", definition)
			continue
		}

		var valid []string
		for _, expression := range columnExpressions {
			if accepts("SELECT " + expression + " FROM " + table + " GROUP BY id") {
				valid = append(valid, expression)
			}
		}
		createFrom(valid, "SELECT LIST FROM "+table+" GROUP BY id")
		createFrom([]string{"c"}, "SELECT LIST FROM "+table)
		createFrom([]string{"c", "c", "c", "c", "c"}, "SELECT LIST FROM "+table+" UNION ALL SELECT c, NULL, 1, 1e0, 'a' FROM "+table)
	}
	createFrom(constantExpressions, "SELECT LIST")
	createFrom(constantExpressions, "SELECT LIST UNION ALL SELECT LIST")

	for _, statement := range otherDefinitions {
		if !accepts(statement) {
			t.Logf("not supported: %s", statement)
		}
	}

	t.Logf("%d tables with %d columns were created from queries", tables, columns)
	if columns < len(sampleColumns)*len(columnExpressions)/2 {
		t.Fatal("the server rejected most of the samples")
	}
}

// logDifferingColumns logs the metadata of the columns that the two servers describe differently.
func logDifferingColumns(t *testing.T, p *pair) {
	describe := func(n *node) map[string]string {
		rows, err := n.root.QueryContext(t.Context(), `SELECT CONCAT(TABLE_NAME, '.', COLUMN_NAME),
			CONCAT_WS('|', COLUMN_TYPE, DATA_TYPE, IS_NULLABLE, QUOTE(COLUMN_DEFAULT), CHARACTER_MAXIMUM_LENGTH, NUMERIC_PRECISION,
				NUMERIC_SCALE, DATETIME_PRECISION, COLLATION_NAME, EXTRA, GENERATION_EXPRESSION)
			FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'derived'`)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = rows.Close() }()

		columns := map[string]string{}
		for rows.Next() {
			var name, metadata string
			if err := rows.Scan(&name, &metadata); err != nil {
				t.Fatal(err)
			}
			columns[name] = metadata
		}
		if err := rows.Err(); err != nil {
			t.Fatal(err)
		}
		return columns
	}

	onReplica := describe(p.replica)
	logged := map[string]bool{}
	for name, metadata := range describe(p.source) {
		difference := fmt.Sprintf("%q on the source, %q on the replica", metadata, onReplica[name])
		if metadata != onReplica[name] && !logged[difference] {
			logged[difference] = true
			t.Logf("%s: %s", difference, name)
		}
	}
}
