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

// repoRoot is the path of the repository's root directory.
var repoRoot = filepath.Join("..", "..", "..")

// generatedSections are the parts of the manual that are generated from the code. Each is between two marker comments
// in its page.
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

// TestMadeFromTheCode checks that the generated sections are up to date. With -write, as in `make docs`, it updates
// them.
func TestMadeFromTheCode(t *testing.T) {
	for _, section := range generatedSections {
		path := filepath.Join(repoRoot, section.page)
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		begin := fmt.Sprintf("<!-- %s: written by make docs -->\n", section.name)
		end := fmt.Sprintf("<!-- end of %s -->\n", section.name)
		markedSection := regexp.MustCompile("(?s)" + regexp.QuoteMeta(begin) + ".*" + regexp.QuoteMeta(end))
		if !markedSection.Match(page) {
			t.Errorf("%s has no place for its %s, from %q to %q", section.page, section.name, begin, end)
			continue
		}
		want := markedSection.ReplaceAllLiteralString(string(page), begin+"\n"+strings.TrimSpace(section.text(t))+"\n\n"+end)
		if want == string(page) {
			continue
		}

		if !*writePages {
			t.Errorf("the %s of %s are not those of the code: run make docs", section.name, section.page)
			continue
		}
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Error(err)
		}
	}
}
