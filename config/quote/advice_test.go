package quote

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// safeValueNames matches the variables and functions that may appear in a command unquoted. Names of nodes, clusters,
// guards and rebuilds consist of letters, digits, dots and dashes, and some functions return whole commands that are
// already quoted.
var safeValueNames = regexp.MustCompile(`(?i)^(id|pid|node|cluster|again|forgetting|moving|joining|closing|startReplica|correctPosition|setSourceSideSQL|detachSQL|quotedCommand|RevokeReadOnlyBypass|RepointStatement)$`)

var verb = regexp.MustCompile(`%(?:\[(\d+)\])?[-+# .0-9]*[a-zA-Z%]`)

// piece is literal text, or a value between such texts.
type piece struct {
	text  string
	value ast.Expr
}

// pieces splits a string that is built by concatenation or by a format, whose arguments start at values[*next].
func pieces(e ast.Expr, values []ast.Expr, next *int) (out []piece) {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return append(pieces(e.X, values, next), pieces(e.Y, values, next)...)
		}
	case *ast.BasicLit:
		text, err := strconv.Unquote(e.Value)
		if err != nil || values == nil {
			return []piece{{text: text}}
		}
		from := 0
		for _, at := range verb.FindAllStringSubmatchIndex(text, -1) {
			if text[at[1]-1] == '%' {
				continue
			}
			if at[2] >= 0 {
				*next, _ = strconv.Atoi(text[at[2]:at[3]])
				*next--
			}
			if text[at[1]-1] == 'd' { // a number means nothing to a shell
				out = append(out, piece{text: text[from:at[0]]})
			} else if *next < len(values) {
				out = append(out, piece{text: text[from:at[0]]}, piece{value: values[*next]})
			}
			from, *next = at[1], *next+1
		}
		return append(out, piece{text: text[from:]})
	}
	return []piece{{value: e}}
}

// TestCommandsInAdvice checks that every value between backquotes in a message is a constant or quoted for a shell,
// because operators paste that text.
func TestCommandsInAdvice(t *testing.T) {
	files, constant := token.NewFileSet(), map[string]bool{}
	var all []ast.Node
	err := filepath.WalkDir("../..", func(path string, d fs.DirEntry, err error) error {
		switch name := d.Name(); {
		case err != nil:
			return err
		case d.IsDir() && (name == "resilver-lab" || name == "mysqlsim" || name == "testdata" || name == "quote" || len(name) > 2 && name[0] == '.'):
			return filepath.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		f, err := parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
		all = append(all, f)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	each := func(look func(ast.Node)) {
		for _, f := range all {
			ast.Inspect(f, func(n ast.Node) bool { look(n); return true })
		}
	}
	each(func(n ast.Node) {
		if d, is := n.(*ast.GenDecl); is && d.Tok == token.CONST {
			for _, s := range d.Specs {
				for _, name := range s.(*ast.ValueSpec).Names {
					constant[name.Name] = true
				}
			}
		}
	})
	harmless := func(e ast.Expr) bool {
		if call, is := e.(*ast.CallExpr); is {
			e = call.Fun
		}
		if s, is := e.(*ast.SelectorExpr); is {
			if from, is := s.X.(*ast.Ident); is && from.Name == "quote" {
				return true
			}
			e = s.Sel
		}
		id, is := e.(*ast.Ident)
		return is && (constant[id.Name] || safeValueNames.MatchString(id.Name))
	}
	found := 0
	look := func(text []piece) {
		command := false
		for _, p := range text {
			command = command != (strings.Count(p.text, "`")%2 == 1)
			if !command || p.value == nil {
				continue
			}
			if found++; !harmless(p.value) {
				t.Errorf("%s: a value stands in a command, and is not quoted", files.Position(p.value.Pos()))
			}
		}
	}
	each(func(n ast.Node) {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			look(pieces(n, nil, nil))
		case *ast.CallExpr:
			for i, arg := range n.Args[:max(len(n.Args)-1, 0)] {
				look(pieces(arg, n.Args[i+1:], new(int)))
			}
		}
	})
	if found < 20 {
		t.Errorf("only %d values were found in commands", found)
	}
}
