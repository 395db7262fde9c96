package rebuild

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"resilver/healing/compare"
	"resilver/watchdog"
	"resilver/watchdog/state"
)

// TestTrapR48IdentityWhileCompared: for as long as it replicates the copy is
// another server than the live one, and afterwards that one again.
func TestTrapR48IdentityWhileCompared(t *testing.T) {
	r, file := staged(t, "mysql")
	r.facts.Self.ServerID = 1<<31 + 7
	seen := map[uint32]bool{}
	for range 3 {
		id, back, err := r.as()
		if err != nil || id < 1<<31 || id == r.facts.Self.ServerID || seen[id] {
			t.Fatal(id, err)
		}
		seen[id] = true
		text, err := os.ReadFile(file)
		if err != nil || strings.Contains(string(text), ownUUID) || !strings.HasPrefix(string(text), "[auto]\nserver-uuid=") {
			t.Errorf("while it is compared: %s, %v", text, err)
		}
		if err := back(); err != nil {
			t.Fatal(err)
		}
		if text, err = os.ReadFile(file); err != nil || string(text) != "[auto]\nserver-uuid="+ownUUID+"\n" {
			t.Errorf("afterwards: %s, %v", text, err)
		}
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if _, _, err := r.as(); err == nil {
		t.Error("a copy without auto.cnf got an identity")
	}
}

func TestDifferenceInWords(t *testing.T) {
	own, _ := staged(t, "mysql")
	own.j.Record.Donor = "db3"
	there := watchdog.Chunk{TableName: watchdog.TableName{Schema: "shop", Table: "orders"}, After: watchdog.Key{"10", "0x6162"}, Upto: watchdog.Key{"20", "0xFF"}, Rows: 9, Sum: "123", Shape: "s"}
	for _, c := range []struct {
		here watchdog.Chunk
		want string
	}{
		{watchdog.Chunk{Rows: 8, Sum: "124", Shape: "s"}, `the copy from db3 differs from the primary db1 in table shop.orders, keys after (10, "ab") up to (20, 0xFF): 9 rows with checksum 123 there, 8 rows with checksum 124 in the copy, at uuid:1-9`},
		{watchdog.Chunk{Rows: -1}, "no such table in the copy"},
		{watchdog.Chunk{Shape: "other"}, "other columns in the copy"},
	} {
		err := own.differs("db1", []compare.Difference{{There: there, Here: c.here, Position: "uuid:1-9"}})
		if !strings.Contains(err.Error(), c.want) || errors.Is(err, errCancelled) {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
	for text, chunk := range map[string]watchdog.Chunk{"all rows": {}, "keys up to (1)": {Upto: watchdog.Key{"1"}}, "keys after (2)": {After: watchdog.Key{"2"}}} {
		if got := rangeText(chunk); got != text {
			t.Errorf("%s, want %s", got, text)
		}
	}
}

// TestExcludedTablesOfACopy: they may differ between donor and primary, and are not compared.
func TestExcludedTablesOfACopy(t *testing.T) {
	r, _ := staged(t, "mysql")
	r.o.Exclude = []string{"percona"}
	r.o.Checksums = func(context.Context, string, watchdog.ChecksumOrder) (watchdog.Checksums, error) {
		return watchdog.Checksums{Tables: []watchdog.TableSize{{TableName: watchdog.TableName{Schema: "percona", Table: "checksums"}}, {TableName: watchdog.TableName{Schema: "shop", Table: "orders"}}}}, nil
	}
	c := r.comparison("db1", compare.Options{Lags: func() map[string]float64 { return nil }, Patience: time.Minute})
	if tables, err := c.Tables(t.Context()); err != nil || len(tables) != 1 || tables[0].Schema != "shop" || c.Compared().Omitted != 1 {
		t.Errorf("%+v, %v", tables, err)
	}
}

// TestTableOfTheFault: the texts are those of errors 1032 and 1062 (9.7.4,
// 10.11).
func TestTableOfTheFault(t *testing.T) {
	r := Rebuild{}
	r.facts.Self.Sources = []state.SourceStatus{{Applier: state.ThreadStatus{
		Message: "Could not execute Update_rows event on table lab.faults; Can't find record in 'faults', Error_code: 1032; handler error HA_ERR_KEY_NOT_FOUND"}}}
	for table, want := range map[watchdog.TableName]bool{{Schema: "lab", Table: "faults"}: true, {Schema: "lab", Table: "fault"}: false, {Schema: "b", Table: "faults"}: false} {
		if r.named(table) != want {
			t.Errorf("%s: %v", table, !want)
		}
	}
}
