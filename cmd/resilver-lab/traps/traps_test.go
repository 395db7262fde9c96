package traps

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var testReference = regexp.MustCompile(`([a-z][a-z0-9/]*)\.(Test\w+)`)

// TestListedTestsExist checks that traps.txt names only tests that exist.
func TestListedTestsExist(t *testing.T) {
	list, err := os.ReadFile("traps.txt")
	if err != nil {
		t.Fatal(err)
	}
	references := testReference.FindAllStringSubmatch(string(list), -1)
	if len(references) < 100 {
		t.Errorf("only %d tests are listed", len(references))
	}

	abbreviations := map[string]string{"e2e": "cmd/resilver-lab/e2e", "systemd": "cmd/resilver-lab/e2e/systemd"}
	sources := map[string]string{}
	for _, match := range references {
		dir := cmp.Or(abbreviations[match[1]], match[1])
		if _, seen := sources[dir]; !seen {
			sources[dir] = readTestSources(t, dir)
		}
		if !strings.Contains(sources[dir], "\nfunc "+match[2]+"(") {
			t.Errorf("there is no test %s", match[0])
		}
	}
}

// readTestSources returns the concatenated test files of a package.
func readTestSources(t *testing.T, dir string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join("..", "..", "..", dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, name := range names {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}
