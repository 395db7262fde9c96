package rebuild

import (
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/datadir"
)

// TestMovedLogsAreIndexed: an index of a flat copy names its files by paths relative to the
// datadir, where they will not be.
func TestMovedLogsAreIndexed(t *testing.T) {
	flat, err := datadir.RefOf(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	index := filepath.Join(flat.Path, "binlog.index")
	if err := os.WriteFile(index, []byte("./binlog.000001\n./binlog.000002\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := moveIndexed(flat, "binlog.index", "/logs"); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(index); err != nil || string(got) != "/logs/binlog.000001\n/logs/binlog.000002\n" {
		t.Errorf("%q, %v", got, err)
	}
	if err := moveIndexed(flat, "none.index", "/logs"); err != nil {
		t.Error(err)
	}
}
