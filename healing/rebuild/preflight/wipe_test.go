package preflight

import (
	"os"
	"path/filepath"
	"testing"

	"resilver/healing/node/datadir"
)

func TestWipeFreesNothingThatItKeeps(t *testing.T) {
	const fileSize = 1 << 20
	dir := t.TempDir()
	for _, name := range []string{"shop/t.ibd", "shop_bak/t.ibd", "dumps/all.sql", ".resilver/old/t.ibd"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, make([]byte, fileSize), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	live, err := datadir.RefOf(dir)
	if err != nil {
		t.Fatal(err)
	}

	if freed, err := bytesFreedInDatadir(live, []string{"shop_bak"}); err != nil || freed < fileSize || freed >= 2*fileSize {
		t.Errorf("%d bytes: %v", freed, err)
	}
}
