package manual

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var writePages = flag.Bool("write", false, "write the lists that are made from the code into the pages")

// repoRoot is the repository.
var repoRoot = filepath.Join("..", "..", "..")

// generatedSections are the lists that come from the code, each between two marks in its page.
var generatedSections = []struct {
	page, name string
	text       func(*testing.T) string
}{
	{"docs/configuration.md", "keys", configKeyTables},
	{"docs/errors.md", "reasons", reasonsTable},
	{"docs/errors.md", "errors", errorNumbersTable},
	{"docs/guards.md", "guards", guardsTable},
	{"docs/guards.md", "uses", allowedUsesTable},
	{"docs/errors.md", "other conditions", otherConditionsTable},
	{"docs/commands.md", "commands", commandReference},
	{"docs/reference.md", "metrics", metricsTable},
}

// TestMadeFromTheCode: what the pages say is what the code has.
func TestMadeFromTheCode(t *testing.T) {
	for _, m := range generatedSections {
		path := filepath.Join(repoRoot, m.page)
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		begin, end := fmt.Sprintf("<!-- %s: written by make docs -->\n", m.name), fmt.Sprintf("<!-- end of %s -->\n", m.name)
		marks := regexp.MustCompile("(?s)" + regexp.QuoteMeta(begin) + ".*" + regexp.QuoteMeta(end))
		if !marks.Match(page) {
			t.Errorf("%s has no place for its %s, from %q to %q", m.page, m.name, begin, end)
			continue
		}
		want := marks.ReplaceAllLiteralString(string(page), begin+"\n"+strings.TrimSpace(m.text(t))+"\n\n"+end)
		switch {
		case want == string(page):
		case !*writePages:
			t.Errorf("the %s of %s are not those of the code: run make docs", m.name, m.page)
		default:
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Error(err)
			}
		}
	}
}
