package manual

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// page is a parsed page of the manual.
type page struct {
	name    string   // the path from the root of the repository
	code    []string // code spans, and the lines of code blocks
	links   []string
	anchors map[string]bool // the anchors of its headings
}

var (
	codeSpan = regexp.MustCompile("`([^`\n]+)`")
	link     = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	notSlug  = regexp.MustCompile(`[^\p{L}\p{N}_ -]+`)
)

// readPages parses the pages in the repository's root and in docs/.
func readPages(t *testing.T) []page {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(repoRoot, "docs", "*.md"))
	if err != nil || len(names) == 0 {
		t.Fatalf("no pages: %v", err)
	}
	for _, name := range []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md"} {
		names = append(names, filepath.Join(repoRoot, name))
	}

	out := make([]page, 0, len(names))
	for _, path := range names {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		name, err := filepath.Rel(repoRoot, path)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, parsePage(name, string(text)))
	}
	return out
}

func parsePage(name, text string) page {
	p := page{name: name, anchors: map[string]bool{}}
	inCodeBlock := false
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, "\n")
		switch {
		case strings.HasPrefix(line, "```"):
			inCodeBlock = !inCodeBlock
			continue
		case inCodeBlock:
			p.code = append(p.code, line)
			continue
		}
		if title := strings.TrimLeft(line, "#"); title != line {
			p.anchors[slug(title)] = true
		}
		for _, m := range codeSpan.FindAllStringSubmatch(line, -1) {
			p.code = append(p.code, m[1])
		}
		for _, m := range link.FindAllStringSubmatch(codeSpan.ReplaceAllString(line, ""), -1) {
			p.links = append(p.links, m[1])
		}
	}
	return p
}

// slug is the anchor that GitHub gives to a heading.
func slug(title string) string {
	return strings.ReplaceAll(notSlug.ReplaceAllString(strings.ToLower(strings.TrimSpace(title)), ""), " ", "-")
}

// releasedDocLinks are the pages and headings that messages and files of released versions refer to, so they must keep
// existing.
var releasedDocLinks = []string{
	"docs/configuration.md", "docs/containers.md#kubernetes", "docs/errant.md", "docs/errors.md", "docs/files.md", "docs/guards.md",
	"docs/install.md", "docs/limits.md", "docs/modes.md#a-dead-server", "docs/modes.md#an-empty-server", "docs/modes.md#rollback",
	"docs/operate.md#alerts", "docs/service.md", "docs/failover.md", "docs/containers.md", "docs/modes.md",
}

var docLink = regexp.MustCompile(`\bdocs/[a-z-]+\.md(#[a-z0-9-]+)?`)

// docLinksInCode returns the links to the manual in the current source code and deployment files.
func docLinksInCode(t *testing.T) []string {
	t.Helper()
	var out []string
	for _, dir := range []string{"cmd", "config", "deploy", "gossip", "healing", "watchdog"} {
		err := filepath.WalkDir(filepath.Join(repoRoot, dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() || filepath.Ext(path) == "" { // such as the secrets that `make image` creates
				return err
			}
			text, err := os.ReadFile(path)
			out = append(out, docLink.FindAllString(string(text), -1)...)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// TestLinksResolve checks that each link leads to a file in the repository, and to an existing heading in it.
func TestLinksResolve(t *testing.T) {
	anchors := map[string]map[string]bool{}
	all := readPages(t)
	for _, p := range all {
		anchors[p.name] = p.anchors
	}
	for _, p := range append(all, page{name: "a message", links: append(docLinksInCode(t), releasedDocLinks...)}) {
		for _, to := range p.links {
			if strings.Contains(to, "://") {
				continue
			}
			file, anchor, _ := strings.Cut(to, "#")
			target := p.name
			if file != "" {
				target = filepath.Join(filepath.Dir(p.name), file)
			}
			if _, err := os.Stat(filepath.Join(repoRoot, target)); err != nil {
				t.Errorf("%s links to %s: %v", p.name, to, err)
			} else if anchor != "" && !anchors[target][anchor] {
				t.Errorf("%s links to %s, which has no such heading", p.name, to)
			}
		}
	}
}
