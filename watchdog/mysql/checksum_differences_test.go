package mysql

import (
	"errors"
	"strings"
	"testing"

	"resilver/watchdog/model"
)

// plantedDifference holds the statement that makes a table differ in the clone, and the one that undoes it.
type plantedDifference struct{ name, table, plant, back string }

// checkPlantedDifferences checks that each difference is found in its table, and only in the chunk that holds it.
func checkPlantedDifferences(t *testing.T, p *pair, source, private *Server) {
	batch := requestAllChecksums(t, source, allTableRanges(), 7)
	if differ := differingChunks(t, private, batch); len(differ) > 0 {
		t.Fatalf("before anything was planted: %+v", differ)
	}
	left := []plantedDifference{
		{"changed row", "ints", "UPDATE cmp.ints SET v = v + 1 WHERE a = -30", "UPDATE cmp.ints SET v = v - 1 WHERE a = -30"},
		{"missing row", "odd", "UPDATE cmp.odd SET id = -id WHERE id = 20", "UPDATE cmp.odd SET id = -id WHERE id = -20"},
		{"extra row", "texts", "INSERT INTO cmp.texts VALUES ('k3 zz', 0, '')", "DELETE FROM cmp.texts WHERE k = 'k3 zz'"},
		{"extra first row", "bytes", "INSERT INTO cmp.bytes VALUES ('', 0, '')", "DELETE FROM cmp.bytes WHERE k = ''"},
		{"extra last row", "wide", "INSERT INTO cmp.wide VALUES ('zz', '2030-01-01', 0, '')", "DELETE FROM cmp.wide WHERE k = 'zz'"},
		{"NULL and empty", "wide", "UPDATE cmp.wide SET n = IF(n IS NULL, '', NULL) WHERE k = 'é5'", "UPDATE cmp.wide SET n = IF(n IS NULL, '', NULL) WHERE k = 'é5'"},
		{"trailing space", "texts", "UPDATE cmp.texts SET t = CONCAT(t, ' ') WHERE k = 'k7 c'", "UPDATE cmp.texts SET t = LEFT(t, LENGTH(t) - 1) WHERE k = 'k7 c'"},
		{"case of a key", "texts", "UPDATE cmp.texts SET k = 'K7 c' WHERE k = 'k7 c'", "UPDATE cmp.texts SET k = 'k7 c' WHERE k = 'k7 c'"},
		{"accent", "texts", "UPDATE cmp.texts SET t = 'é' WHERE k = 'k8 d'", ""},
		{"last bit of a blob", "bytes", "UPDATE cmp.bytes SET b = INSERT(b, LENGTH(b), 1, CHAR(ASCII(RIGHT(b, 1)) ^ 1)) WHERE k = X'002A00'", "UPDATE cmp.bytes SET b = INSERT(b, LENGTH(b), 1, CHAR(ASCII(RIGHT(b, 1)) ^ 1)) WHERE k = X'002A00'"},
		{"last bit of a float", "ints", "UPDATE cmp.ints SET f = 7.1000004 WHERE a = -23", "UPDATE cmp.ints SET f = 7.1 WHERE a = -23"},
		{"zero with a sign", "ints", "UPDATE cmp.ints SET d = -0e0 WHERE a = -22", "UPDATE cmp.ints SET d = 8.3 WHERE a = -22"},
		{"the same change in two rows", "times", "UPDATE cmp.times SET v = v ^ 1 WHERE k IN ('2020-01-05 10:00:00.000004', '2020-01-05 10:00:00.000032')", "UPDATE cmp.times SET v = v ^ 1 WHERE k IN ('2020-01-05 10:00:00.000004', '2020-01-05 10:00:00.000032')"},
		{"a second more", "times", "UPDATE cmp.times SET c = '-10:00:00.501' WHERE m = -9.5", "UPDATE cmp.times SET c = '-10:00:00.5' WHERE m = -9.5"},
		{"another enum", "odd", "UPDATE cmp.odd SET e = '' WHERE id = 9", "UPDATE cmp.odd SET e = 'x' WHERE id = 9"},
		{"a bit", "odd", "UPDATE cmp.odd SET b = b ^ 65536 WHERE id = 9", "UPDATE cmp.odd SET b = b ^ 65536 WHERE id = 9"},
		{"another JSON", "odd", "UPDATE cmp.odd SET j = '{\"a\": 80}' WHERE id = 9", "UPDATE cmp.odd SET j = '{\"a\": 8}' WHERE id = 9"},
		{"another point", "odd", "UPDATE cmp.odd SET g = ST_GeomFromText('POINT(8 3)') WHERE id = 9", "UPDATE cmp.odd SET g = ST_GeomFromText('POINT(8 2)') WHERE id = 9"},
		{"two duplicates for two others", "keyless", "INSERT INTO cmp.keyless VALUES (8, 'b'), (8, 'b')", "DELETE FROM cmp.keyless WHERE v = 8 AND n = 'b'"},
		{"a row by an enum", "enums", "UPDATE cmp.enums SET v = v + 1 WHERE e = 'm'", "UPDATE cmp.enums SET v = v - 1 WHERE e = 'm'"},
		{"another column", "enums", "ALTER TABLE cmp.enums ADD COLUMN more INT", "ALTER TABLE cmp.enums DROP COLUMN more"},
		{"no table", "enums", "RENAME TABLE cmp.enums TO cmp.away", "RENAME TABLE cmp.away TO cmp.enums"},
	}
	change := func(statement string) {
		comparedClone.mustExec(t, "SET SESSION sql_log_bin = 0", "SET SESSION sql_mode = ''", "SET SESSION unique_checks = 1", statement)
	}
	for len(left) > 0 {
		now, later := map[string]plantedDifference{}, []plantedDifference{} // one in each table at once
		for _, c := range left {
			if _, taken := now[c.table]; taken {
				later = append(later, c)
				continue
			}
			if c.back == "" { // restore the value that the concurrent writers have left in the row
				held := p.source.queryValue(t, "SELECT HEX(t) FROM cmp.texts WHERE k = 'k8 d'")
				change("UPDATE cmp.texts SET t = 'e' WHERE k = 'k8 d'")
				c.back = "UPDATE cmp.texts SET t = CONVERT(X'" + held + "' USING latin1) WHERE k = 'k8 d'"
			}
			change(c.plant)
			now[c.table] = c
		}
		left = later
		found := map[string][]model.Chunk{}
		for _, d := range differingChunks(t, private, batch) {
			found[d.Table] = append(found[d.Table], d)
		}
		for table, c := range now {
			if n := len(found[table]); n == 0 || n > 2 {
				t.Errorf("%s: found %+v", c.name, found[table])
			}
			delete(found, table)
			change(c.back)
		}
		if len(found) > 0 {
			t.Errorf("found where nothing was planted: %+v", found)
		}
		if differ := differingChunks(t, private, batch); len(differ) > 0 {
			t.Fatalf("%v: taken back, and still %+v", now, differ)
		}
	}
}

// checkKeylessChunks checks that a local chunk says whether its table has a primary key.
func checkKeylessChunks(t *testing.T, source, private *Server) {
	for table, wantKeyless := range map[string]bool{"keyless": true, "texts": false} {
		ranges := []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: table}}}
		batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: ranges, Hash: model.HashCRC})
		if err != nil {
			t.Fatal(err)
		}
		local, err := private.ChecksumChunks(t.Context(), batch.Chunks)
		if err != nil || local[0].Keyless != wantKeyless {
			t.Errorf("table %s: %+v, %v", table, local, err)
		}
	}
}

// checkOnlyVirtualColumns checks that a table which stores no column is compared by its number of rows, and
// that a repair refuses a table without a column to write.
func checkOnlyVirtualColumns(t *testing.T, p *pair, s *Server) {
	t.Helper()
	p.source.mustExec(t, "CREATE TABLE cmp.computed (v INT AS (1) VIRTUAL)", "INSERT INTO cmp.computed VALUES (), ()")
	ranges := []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "computed"}}}
	if batch, err := s.Checksums(t.Context(), model.ChecksumRequest{Ranges: ranges}); err != nil || len(batch.Chunks) != 1 || batch.Chunks[0].Rows != 2 {
		t.Errorf("%+v, %v", batch, err)
	}

	if p == &lab.pair { // only MySQL allows a generated primary key
		p.source.mustExec(t, "DROP TABLE cmp.computed", "CREATE TABLE cmp.computed (k INT AS (1) STORED PRIMARY KEY)", "INSERT INTO cmp.computed VALUES ()")
	}
	_, err := s.Checksums(t.Context(), model.ChecksumRequest{Hash: model.HashCRC, Ranges: ranges, WithRows: true})
	if !errors.Is(err, model.ErrRowsNotRepairable) {
		t.Errorf("reading its rows: %v", err)
	}
}

// checkRandomChunks checks that a random range yields one chunk per table, and that the chunks begin at many different
// keys.
func checkRandomChunks(t *testing.T, source, private *Server) {
	begins := map[string]bool{}
	for round := 0; len(begins) < 30 && round < 200; round++ {
		walks := allTableRanges()
		for i := range walks {
			walks[i].Random = true
		}
		batch := requestAllChecksums(t, source, walks, 5)
		if batch.RangesDone != len(walks) || len(batch.Chunks) != len(walks) {
			t.Fatalf("%d chunks of %d walks, %d through", len(batch.Chunks), len(walks), batch.RangesDone)
		}
		if differ := differingChunks(t, private, batch); len(differ) > 0 {
			t.Fatalf("%+v", differ)
		}
		for _, c := range batch.Chunks {
			begins[c.Table+strings.Join(c.After, ",")] = true
		}
	}
	if len(begins) < 30 {
		t.Errorf("random chunks begin at %d places only", len(begins))
	}
}

// checkInvalidKeysAreRefused checks that keys and names from another node cannot inject SQL.
func checkInvalidKeysAreRefused(t *testing.T, s *Server) {
	for table, key := range map[string]string{"ints": "1 OR 1=1", "texts": "0x6b' OR 1", "times": "2020-01-01' OR '1", "bytes": "0x0"} {
		w := model.TableRange{TableName: model.TableName{Schema: "cmp", Table: table}, After: model.Key{key}}
		if _, err := s.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{w}}); err == nil || !strings.Contains(err.Error(), "is not a valid value for column") {
			t.Errorf("%s after %q: %v", table, key, err)
		}
	}
	for _, schema := range []string{"mysql", "MYSQL", "cmp` AS x -- "} {
		own := model.TableRange{TableName: model.TableName{Schema: schema, Table: "user"}}
		// MariaDB refuses the last name by itself (ER_WRONG_DB_NAME).
		if batch, err := s.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{own}}); err != nil && errno(err) != 1102 || len(batch.Chunks) > 0 {
			t.Errorf("%s: %+v, %v", schema, batch.Chunks, err)
		}
	}
}

// checkSwappedValuesChangeSum checks that the checksum changes if two rows swap a value. With a single CRC32 per row,
// it would not for these two rows.
func checkSwappedValuesChangeSum(t *testing.T, p *pair, s *Server) {
	t.Helper()
	p.source.mustExec(t, "CREATE TABLE cmp.swap (id INT PRIMARY KEY, s CHAR(4) CHARACTER SET latin1 NOT NULL)", "INSERT INTO cmp.swap VALUES (106, 'open'), (11798, 'done')")
	sum := func() string {
		batch, err := s.Checksums(t.Context(), model.ChecksumRequest{Hash: model.HashCRC, Ranges: []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "swap"}}}})
		if err != nil || len(batch.Chunks) != 1 || batch.Chunks[0].Rows != 2 {
			t.Fatalf("%+v, %v", batch, err)
		}
		return batch.Chunks[0].Sum
	}
	before := sum()
	p.source.mustExec(t, "UPDATE cmp.swap SET s = IF(id = 106, 'done', 'open')")
	if sum() == before {
		t.Error("rows that have exchanged their values are taken for the same")
	}
}
