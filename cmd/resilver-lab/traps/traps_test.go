package traps

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var proof = regexp.MustCompile(`([a-z][a-z0-9/]*)\.(Test\w+)`)

// TestProofsExist: a test that is named as a proof is there.
func TestProofsExist(t *testing.T) {
	list, err := os.ReadFile("traps.txt")
	if err != nil {
		t.Fatal(err)
	}
	named := proof.FindAllStringSubmatch(string(list), -1)
	if len(named) < 100 {
		t.Errorf("%d are named", len(named))
	}
	short := map[string]string{"e2e": "cmd/resilver-lab/e2e", "systemd": "cmd/resilver-lab/e2e/systemd"}
	sources := map[string]string{}
	for _, m := range named {
		dir := cmp.Or(short[m[1]], m[1])
		if _, seen := sources[dir]; !seen {
			sources[dir] = testsOf(t, dir)
		}
		if !strings.Contains(sources[dir], "\nfunc "+m[2]+"(") {
			t.Errorf("there is no test %s", m[0])
		}
	}
}

// testsOf is the text of a package's tests.
func testsOf(t *testing.T, dir string) string {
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
