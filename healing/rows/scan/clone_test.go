package scan

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"resilver/healing/rows/compare"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestDiffersErrorMessage(t *testing.T) {
	there := model.Chunk{TableName: model.TableName{Schema: "shop", Table: "orders"}, After: model.Key{"10", "0x6162"}, Upto: model.Key{"20", "0xFF"}, Rows: 9, Sum: "123", ColumnSignature: "s"}
	for _, c := range []struct {
		here model.Chunk
		want string
	}{
		{model.Chunk{Rows: 8, Sum: "124", ColumnSignature: "s"}, "differs from the primary db1 in table shop.orders, keys after (10, \"ab\") up to (20, 0xFF): 9 rows with checksum 123 on the primary, 8 rows with checksum 124 in the clone, at uuid:1-9"},
		{model.Chunk{Rows: -1}, "no such table in the clone"},
		{model.Chunk{ColumnSignature: "other"}, "different columns in the clone"},
	} {
		err := &DiffersError{"db1", []compare.Difference{{Primary: there, Local: c.here, Position: "uuid:1-9"}}}
		if !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
	for text, chunk := range map[string]model.Chunk{"all rows": {}, "keys up to (1)": {Upto: model.Key{"1"}}, "keys after (2)": {After: model.Key{"2"}}} {
		if got := rangeText(chunk); got != text {
			t.Errorf("%s, want %s", got, text)
		}
	}
}

// emptyCluster is a cluster without replicas.
type emptyCluster struct{ model.Cluster }

func (emptyCluster) View() state.View { return state.View{} }

// TestCloneComparisonSkipsExcludedTables also checks that the primary is queried without a lease, because a clone may
// outlive its lease.
func TestCloneComparisonSkipsExcludedTables(t *testing.T) {
	s := &Scanner{opts: Options{Cluster: emptyCluster{}, Logger: slog.New(slog.DiscardHandler), Settings: func() Settings { return Settings{Exclude: []string{"percona"}, StallTimeout: time.Minute} }}}
	s.opts.FetchChecksums = func(_ context.Context, node string, order model.ChecksumRequest) (model.Checksums, error) {
		if node != "db1" || !order.ListTables || order.Token != 0 {
			t.Errorf("%s is asked for %+v", node, order)
		}
		return model.Checksums{Tables: []model.TableSize{{TableName: model.TableName{Schema: "percona", Table: "checksums"}}}}, nil
	}
	if out, err := s.CompareClone(t.Context(), Clone{Primary: "db1", Mode: "full"}); err != nil || out.SkippedCount != 1 || out.Mode != "full" || out.Primary != "db1" {
		t.Errorf("%+v, %v", out, err)
	}
}
