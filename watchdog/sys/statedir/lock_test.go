package statedir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestLockRemovesOnlyTempFiles(t *testing.T) {
	dir := t.TempDir()
	stay := []string{".hidden", "attach.secret", "journal.json", "lock"}
	for _, name := range append([]string{".attach.secret123", ".source-account.secret45", ".journal.json3780967113692865796"}, stay...) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	unlock, err := Lock(dir, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unlock(); err != nil {
		t.Error(err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, stay) {
		t.Errorf("%v are there, want %v", got, stay)
	}
}
