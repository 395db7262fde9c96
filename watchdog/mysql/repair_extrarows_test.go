package mysql

import (
	"errors"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

// TestRepairKeepsExtraRows checks that rows that only the replica has are kept, that a range in conflict with one of
// them stays unchanged, and that all other ranges are repaired.
func TestRepairKeepsExtraRows(t *testing.T) {
	testtier.Integration(t)
	p := &lab.pair
	source, replica := openRepairAccounts(t, p)
	p.source.mustExec(t, "CREATE DATABASE cmp", "CREATE TABLE cmp.u (id INT PRIMARY KEY, u INT UNIQUE)", "INSERT INTO cmp.u VALUES (1, 10), (2, 20), (3, 30), (4, 40)")
	p.waitHealthy(t)
	// Give the replica an errant transaction. The source gets an empty one with the same GTID at the end.
	p.replica.mustExec(t, "SET SESSION sql_log_bin = 1", "SET GLOBAL super_read_only = OFF", "DROP TABLE IF EXISTS nowhere.t", "SET SESSION sql_log_bin = 0", "SET GLOBAL super_read_only = ON")
	defer func() {
		id := p.replica.queryValue(t, "SELECT @@GLOBAL.server_uuid")
		p.source.mustExec(t, "SET gtid_next = '"+id+":1'", "BEGIN", "COMMIT", "SET gtid_next = 'AUTOMATIC'")
	}()
	p.divergeReplica(t, "DELETE FROM cmp.u WHERE id IN (1, 4)", "UPDATE cmp.u SET u = 0 WHERE id = 2", "INSERT INTO cmp.u VALUES (9, 10)")
	batch, err := source.Checksums(t.Context(), model.ChecksumRequest{Ranges: []model.TableRange{{TableName: model.TableName{Schema: "cmp", Table: "u"}}}, WithRows: true, MaxRows: 1})
	if err != nil {
		t.Fatal(err)
	}
	ranges, text, err := replica.DiffRows(t.Context(), batch.Chunks)
	var held model.RowDiff
	for _, r := range ranges {
		held.Missing, held.Changed, held.Extra, held.Keys = held.Missing+r.Missing, held.Changed+r.Changed, held.Extra+r.Extra, append(held.Keys, r.Keys...)
	}
	if err != nil || held.Missing != 2 || held.Changed != 1 || held.Extra != 1 || len(held.Keys) != 3 || text == "" {
		t.Errorf("%+v, %s, %v", held, text, err)
	}
	nothing := func(RepairCounts, string) error { return nil }
	if done, err := replica.RepairRows(t.Context(), batch.Position, batch.Chunks, KeepExtra, nothing); !errors.Is(err, ErrExtraRowConflict) || done != (RepairCounts{Removed: 1, Added: 2}) {
		t.Errorf("%+v, %v", done, err)
	}
	if have := p.replica.queryValue(t, "SELECT GROUP_CONCAT(id, ':', u ORDER BY id) FROM cmp.u"); have != "2:20,3:30,4:40,9:10" {
		t.Errorf("the replica has %s", have)
	}
	if done, err := replica.RepairRows(t.Context(), batch.Position, batch.Chunks, RemoveExtra, nothing); err != nil || done.Removed != 1 {
		t.Errorf("%+v, %v", done, err)
	}
}
