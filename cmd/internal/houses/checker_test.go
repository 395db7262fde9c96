package houses

import (
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// checker knows the types of all packages of the program.
type checker struct {
	files   *token.FileSet
	imports types.Importer
	sources map[string][]string
	program []checked
}

// theChecker is made once: that is most of these tests' time.
var theChecker checker

func newChecker(t *testing.T) checker {
	t.Helper()
	if theChecker.program != nil {
		return theChecker
	}
	const line = `{{.ImportPath}}|{{.Export}}|{{join .GoFiles " "}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-export", "-deps", "-f", line, "resilver/cmd/resilver").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	c, exports := checker{files: token.NewFileSet(), sources: map[string][]string{}}, map[string]string{}
	for row := range strings.Lines(string(out)) {
		cells := strings.Split(row, "|")
		if exports[cells[0]] = cells[1]; strings.HasPrefix(cells[0], "resilver/") {
			c.sources[cells[0]] = strings.Fields(cells[2])
		}
	}
	if len(c.sources) < 40 {
		t.Fatalf("only %d packages were found", len(c.sources))
	}
	c.imports = importer.ForCompiler(c.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for house := range c.sources {
		c.program = append(c.program, c.check(t, house, nil))
	}
	theChecker = c
	return c
}

// checked is a package with its types.
type checked struct {
	files []*ast.File
	info  *types.Info
}

// check reads a package of the program, or else that text as its only source.
func (c checker) check(t *testing.T, house string, text any) checked {
	t.Helper()
	p := checked{info: &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}}
	parse := func(path string, text any, err error) {
		file, parsing := parser.ParseFile(c.files, path, text, 0)
		if err != nil || parsing != nil {
			t.Fatal(err, parsing)
		}
		p.files = append(p.files, file)
	}
	if text != nil {
		parse("p.go", text, nil)
	}
	for _, name := range c.sources[house] {
		path := filepath.Join(strings.TrimPrefix(house, "resilver/"), name)
		text, err := os.ReadFile(filepath.Join("..", "..", "..", path))
		parse(path, text, err)
	}
	if _, err := (&types.Config{Importer: c.imports}).Check(house, c.files, p.files, p.info); err != nil {
		t.Fatal(err)
	}
	return p
}
