package manual

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	testName     = regexp.MustCompile(`^Test[A-Z]\w+$`)
	incidentName = regexp.MustCompile(`^[a-z]+(-[a-z]+)+$`)
)

// TestEvidenceExists checks that the tests, incidents and parts of `make proof` that reliability.md cites exist.
func TestEvidenceExists(t *testing.T) {
	tests := readTestSources(t)
	incidents := readFiles(t, "cmd/resilver-lab/e2e", "incidents_*_test.go")
	proofParts := readFiles(t, ".ci", "proof")

	cited := 0
	for _, code := range parsePage("", readFiles(t, "docs", "reliability.md")).code {
		var exists bool
		switch {
		case testName.MatchString(code):
			exists = strings.Contains(tests, "\nfunc "+code+"(")
		case incidentName.MatchString(code):
			exists = strings.Contains(incidents, `"`+code+`"`) || strings.Contains(proofParts, "\npart "+code+" ")
		default:
			continue
		}

		cited++
		if !exists {
			t.Errorf("reliability.md cites %s, which does not exist", code)
		}
	}
	if cited == 0 {
		t.Error("reliability.md cites no test")
	}
}

// readTestSources returns the concatenated test files of the repository.
func readTestSources(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, dir := range []string{"cmd", "config", "gossip", "healing", "watchdog"} {
		err := filepath.WalkDir(filepath.Join(repoRoot, dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			all.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return all.String()
}
