package mysql

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// TestPartiallyLoggedRowIsFetchedFromPrimary checks that a row with an incomplete image is inserted as the primary has
// it now, and is not inserted if the primary has deleted it since.
func TestPartiallyLoggedRowIsFetchedFromPrimary(t *testing.T) {
	testtier.Integration(t)
	testPartiallyLoggedRow(t, &lab.pair)
}

func TestMariaDBPartiallyLoggedRowIsFetchedFromPrimary(t *testing.T) {
	testPartiallyLoggedRow(t, mariaPair(t))
}

func testPartiallyLoggedRow(t *testing.T, p *pair) {
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (id INT PRIMARY KEY, a INT, b VARCHAR(9), d DOUBLE)", "INSERT INTO cmp.t VALUES (1, 1, 'x', 0.1), (5, 5, 'y', 1e-300), (9, 9, 'z', 3)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.t WHERE id IN (5, 9)")
	p.source.mustExec(t, "SET SESSION binlog_row_image = MINIMAL", "UPDATE cmp.t SET a = 6 WHERE id = 5", "UPDATE cmp.t SET b = 'now' WHERE id = 5", "UPDATE cmp.t SET a = 7 WHERE id = 9",
		"DELETE FROM cmp.t WHERE id = 9", "SET SESSION binlog_row_image = FULL")
	for _, gone := range []bool{false, true} {
		p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
		kept := ""
		keep := func(_ RepairCounts, text string) error { kept += text; return nil }
		done, err := replica.RestoreRows(t.Context(), 0, func(_ RestoredRows, text string) error { return keep(RepairCounts{}, text) })
		if err != nil || len(done.Missing) != 1 || done.Added > 0 || done.Removed > 0 {
			t.Fatalf("%+v, %v", done, err)
		}
		batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: done.Missing, WithRows: true})
		if err != nil {
			t.Fatal(err)
		}
		_, err = replica.InsertMissingRows(t.Context(), batch.Chunks, keep)
		if gone {
			if err == nil || !strings.Contains(err.Error(), "no longer exists on the primary") {
				t.Errorf("of a row that was removed since: %v", err)
			}
			p.divergeReplica(t, "INSERT INTO cmp.t VALUES (9, 9, 'z', 3)")
		} else if err != nil || !strings.Contains(kept, "'now'") {
			t.Fatalf("%v: %s", err, kept)
		}
		if err := replica.StartApplier(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	p.checkSameRows(t, "cmp")
}

// TestMariaDBMissingRowIsFetchedByUUIDAndInetKey checks that a UUID or an address, which the log stores as bytes, is
// converted to text for the request to the primary.
func TestMariaDBMissingRowIsFetchedByUUIDAndInetKey(t *testing.T) {
	p := mariaPair(t)
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.t (u UUID, i INET6, a INT, b INT, PRIMARY KEY (u, i))",
		"INSERT INTO cmp.t VALUES ('123e4567-e89b-12d3-a456-426655440000', '::ffff:192.0.2.1', 1, 1), ('123e4567-e89b-12d3-a456-426655440000', '::1', 1, 1)")
	p.waitHealthy(t)
	p.divergeReplica(t, "DELETE FROM cmp.t WHERE i <> '::1'")
	p.source.mustExec(t, "SET SESSION binlog_row_image = MINIMAL", "UPDATE cmp.t SET a = 6 WHERE i <> '::1'", "SET SESSION binlog_row_image = FULL")
	p.waitForDiagnosis(t, state.ClassDivergent, state.RowMissing)
	done, err := replica.RestoreRows(t.Context(), 0, func(RestoredRows, string) error { return nil })
	if err != nil || len(done.Missing) != 1 {
		t.Fatalf("%+v, %v", done, err)
	}
	batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: done.Missing, WithRows: true, Hash: model.HashCRC})
	if err == nil {
		_, err = replica.InsertMissingRows(t.Context(), batch.Chunks, func(RepairCounts, string) error { return nil })
	}
	if err == nil {
		err = replica.StartApplier(t.Context())
	}
	if err != nil {
		t.Fatalf("%+v: %v", done, err)
	}
	p.checkSameRows(t, "cmp")
}
