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

var write = flag.Bool("write", false, "write the lists that are made from the code into the pages")

// root is the repository.
var root = filepath.Join("..", "..", "..")

// made are the lists that come from the code, each between two marks in its page.
var made = []struct {
	page, name string
	text       func(*testing.T) string
}{
	{"docs/configuration.md", "keys", keysText},
	{"docs/errors.md", "reasons", reasonsText},
	{"docs/errors.md", "errors", errorsText},
	{"docs/guards.md", "guards", guardsText},
	{"docs/guards.md", "uses", fitText},
	{"docs/errors.md", "other conditions", othersText},
	{"docs/commands.md", "commands", commandsText},
	{"docs/reference.md", "metrics", metricsText},
}

// TestMadeFromTheCode: what the pages say is what the code has.
func TestMadeFromTheCode(t *testing.T) {
	for _, m := range made {
		path := filepath.Join(root, m.page)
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
		case !*write:
			t.Errorf("the %s of %s are not those of the code: run make docs", m.name, m.page)
		default:
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Error(err)
			}
		}
	}
}
