package archive

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
)

// TestOnlyMemoryOrDroppedTablesAreVolatile also checks that a server that cannot list its tables does not block the
// archive.
func TestOnlyMemoryOrDroppedTablesAreVolatile(t *testing.T) {
	here := []mysql.Object{{Kind: "schema", Schema: "shop"}, {Kind: "table", Schema: "shop", Name: "m", Engine: "MEMORY"}, {Kind: "table", Schema: "shop", Name: "kept", Engine: "MEMORY"},
		{Kind: "table", Schema: "shop", Name: "Orders", Engine: "InnoDB"}, {Kind: "table", Schema: "shop", Name: "bücher", Engine: "MEMORY"}, {Kind: "table", Schema: "shop", Name: "here", Engine: "MEMORY"}}
	there := []string{"schema shop", "table shop.m", "table shop.kept", "table shop.Orders", "table shop.bücher", "table shop.there", "table shop.there_too"}
	memory := []model.TableName{{Schema: "shop", Table: "m"}, {Schema: "shop", Table: "bücher"}, {Schema: "shop", Table: "there"}}
	down := fmt.Errorf("%w: no such file or directory", mysql.ErrDown)
	for _, c := range []struct {
		table       binlog.Table
		err, remote error
		forgets     bool
		fails       bool
	}{
		{table: binlog.Table{Schema: "shop", Table: "m"}, forgets: true},
		{table: binlog.Table{Schema: "shop", Table: "bücher"}, forgets: true},
		{table: binlog.Table{Schema: "shop", Table: "kept"}}, // the primary has it in another engine
		{table: binlog.Table{Schema: "shop", Table: "Orders"}},
		{table: binlog.Table{Schema: "SHOP", Table: "ORDERS"}},              // as a client may write it
		{table: binlog.Table{Schema: "shop", Table: "gone"}, forgets: true}, // dropped, or renamed: no row of it is lost
		{table: binlog.Table{Schema: "gone", Table: "m"}, forgets: true},
		{table: binlog.Table{Schema: "shop", Table: "here"}, forgets: true},
		{table: binlog.Table{Schema: "shop", Table: "there"}, forgets: true},
		{table: binlog.Table{Schema: "shop", Table: "there_too"}},
		{table: binlog.Table{Schema: "shop", Table: "b\xfccher"}}, // in another character set
		{table: binlog.Table{Schema: "shop", Table: "#mysql50#orders"}},
		{table: binlog.Table{Schema: "mysql", Table: "slow_log"}},
		{table: binlog.Table{Schema: "shop", Table: "m"}, err: down},
		{table: binlog.Table{Schema: "shop", Table: "m"}, err: errors.New("not asked"), fails: true},
		{table: binlog.Table{Schema: "shop", Table: "m"}, remote: errors.New("not asked"), fails: true},
	} {
		trail := &Finder{Objects: func(context.Context) ([]mysql.Object, error) { return here, c.err },
			PrimaryObjects: func(context.Context) ([]string, error) { return there, c.remote }, PrimaryContents: model.Contents{MemoryTables: memory}}
		forgets, err := trail.allVolatile(t.Context(), []binlog.Table{c.table})
		if forgets != c.forgets || (err != nil) != c.fails {
			t.Errorf("%q, %v, %v: %t, %v", c.table, c.err, c.remote, forgets, err)
		}
	}
}
