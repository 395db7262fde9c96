package storetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The store in the examples of docs/object-stores.md.
const (
	ExampleBucket = "example-backups"
	ExampleStore  = "s3://" + ExampleBucket + "/orders"
)

// Section returns the text of docs/object-stores.md from a heading to the next one of any level.
func Section(t testing.TB, heading string) string {
	t.Helper()
	goMod, err := exec.CommandContext(t.Context(), "go", "env", "GOMOD").Output()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Dir(string(goMod)) + "/docs/object-stores.md")
	_, rest, found := strings.Cut(string(page), "# "+heading+"\n")
	if !found {
		t.Fatalf("docs/object-stores.md lacks the section %q: %v", heading, err)
	}
	section, _, _ := strings.Cut(rest, "\n##")
	return section
}

// Examples returns the code blocks of a Section, of which there must be count.
func Examples(t testing.TB, heading string, count int) (blocks []string) {
	t.Helper()
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(Section(t, heading), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) != count {
		t.Fatalf("the section %q has %d code blocks, want %d", heading, len(blocks), count)
	}
	return blocks
}
