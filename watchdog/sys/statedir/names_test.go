package statedir

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestNamesMatchTheManual matters because a purge would leave an unknown file behind, possibly with a key in it.
func TestNamesMatchTheManual(t *testing.T) {
	page, err := os.ReadFile("../../../docs/files.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "\n| Files | Contents |\n")
	table, _, _ = strings.Cut(table, "\n\n")

	var listed []string
	for i, name := range strings.Split(table, "`") {
		if i%2 == 1 && name != "raft/" {
			listed = append(listed, filepath.Base(name))
		}
	}
	if slices.Sort(listed); !slices.Equal(listed, Names()) {
		t.Errorf("the manual has\n%v\nand the registry has\n%v", listed, Names())
	}
}
