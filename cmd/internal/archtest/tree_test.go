package archtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestSQLIdentifiersAreQuotedInOnePlace checks that no code outside config/quote escapes SQL identifiers itself.
func TestSQLIdentifiersAreQuotedInOnePlace(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != root {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || filepath.Dir(path) == filepath.Join(root, "config", "quote") {
			return err
		}
		text, err := os.ReadFile(path)
		if strings.Contains(string(text), "\"\x60\x60\"") {
			t.Errorf("%s quotes names itself: use quote.Identifier", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestTopLevelHasOnlyListedEntries limits the repository's root directory to the entries that the design lists.
func TestTopLevelHasOnlyListedEntries(t *testing.T) {
	want := []string{"CHANGELOG.md", "CONTRIBUTING.md", "LICENSE", "Makefile", "README.md", "cmd", "config", "deploy", "docs", "go.mod", "go.sum",
		"gossip", "healing", "watchdog"}
	entries, err := os.ReadDir(filepath.Join("..", "..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		if name := e.Name(); !strings.HasPrefix(name, ".") && name != "bin" && name != "dist" {
			got = append(got, name)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the top level has %v, want %v", got, want)
	}
}
