package mysql

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"resilver/watchdog/model"
)

func snapshotOf(t *testing.T, n *node) model.SchemaSnapshot {
	t.Helper()
	snapshot, err := n.server.SchemaSnapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return snapshot
}

// MariaDB's information_schema compares names without regard to case and accents.
func TestMariaDBSchemaSnapshotKeepsSimilarNamesApart(t *testing.T) {
	n := startedMariaDB(t, "similar", "skip_networking=ON")
	n.mustExec(t, "CREATE DATABASE shop", "CREATE TABLE shop.cafe (id INT PRIMARY KEY)")
	alone := snapshotOf(t, n)

	n.mustExec(t, "CREATE DATABASE Shop")
	similar := []model.TableName{{Schema: "Shop", Table: "cafe"}, {Schema: "shop", Table: "Cafe"}, {Schema: "shop", Table: "café"}}
	for _, table := range similar {
		n.mustExec(t, "CREATE TABLE "+table.String()+" (code INT PRIMARY KEY)")
	}
	together := snapshotOf(t, n)

	if missing := alone.Missing(together); len(missing) > 0 {
		t.Errorf("other tables have changed the first: %q", missing)
	}
	for _, table := range similar {
		if key := (model.SchemaObject{Kind: "index", Schema: table.Schema, Table: table.Table, Name: "PRIMARY"}); together.Hashes[key] == "" {
			t.Errorf("%s is not listed", key)
		}
	}
}

func TestMariaDBSchemaSnapshotNamesForeignDirsAsTheServerDoes(t *testing.T) {
	n := startedMariaDB(t, "encoded", "skip_networking=ON")
	n.mustExec(t, "CREATE DATABASE `è`")
	for _, dir := range []string{"dumps", "my@002dshop_bak", "caf@0p_bak", "@0p"} { // the last is é
		path := filepath.Join(n.datadir, dir)
		if err := os.Mkdir(path, 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(path, "dump.sql"), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}

	got := snapshotOf(t, n).ForeignDirs
	slices.Sort(got)
	if want := []string{"café_bak", "dumps", "my-shop_bak", "é"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
