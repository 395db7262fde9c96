package series_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"resilver/watchdog/series"
	"resilver/watchdog/series/seriestest"
)

// sqlPattern matches strings that are a statement or part of one. Messages for people begin with a lower-case letter,
// or have no such keyword.
var sqlPattern = regexp.MustCompile(`^[\s(]*(SELECT|SHOW|SET|CREATE|ALTER|DROP|GRANT|REVOKE|INSTALL|RESET|STOP|START|CHANGE|FLUSH|PURGE|KILL|CLONE|BACKUP|INSERT|DELETE|REPLACE|UPDATE|BINLOG|UNION|EXISTS|WITH|USE|DISABLE)\b|\b(SELECT|FROM|WHERE) |@@|^[A-Z]+(_[A-Z]+)+$|^([A-Z_]+, )+[A-Z_]+$`)

// sqlSnippet is a piece of SQL in a source file.
type sqlSnippet struct {
	at, text string
	flavors  []string // whose dialect it is in
	chosen   bool     // one of several that series.FirstSupported chooses from
}

// TestProductSQLIsKnownToAllSeries compares the SQL in the source with words.txt.
func TestProductSQLIsKnownToAllSeries(t *testing.T) {
	list, names := sqlOfPackage(t, "../mysql")
	if len(list) < 200 {
		t.Fatalf("%d pieces of SQL were found", len(list))
	}
	for _, c := range list {
		var why []string
		for _, flavor := range c.flavors {
			lacks := c.unknownWords(flavor, names)
			if len(lacks) == 0 {
				why = nil
				break
			}
			why = append(why, fmt.Sprint(flavor, lacks))
		}
		if len(why) > 0 {
			t.Errorf("%s: unknown to %s", c.at, strings.Join(why, " and "))
		}
	}
}

// unknownWords returns the words that some series of the flavour lacks. If the code chooses by series, it returns only
// those that all lack.
func (c *sqlSnippet) unknownWords(flavor string, names []string) map[string][]int {
	out, versions := map[string][]int{}, series.Versions(flavor)
	for _, version := range versions {
		for _, w := range seriestest.UnknownWords(flavor, version, c.text, names...) {
			out[w] = append(out[w], version)
		}
	}
	maps.DeleteFunc(out, func(_ string, lack []int) bool { return c.chosen && len(lack) < len(versions) })
	return out
}

// TestLabAndTestSQLIsKnownToOldMySQL checks that neither uses newer syntax unless it chooses by series. Tagged GTIDs
// are found by running with the build tag mysql80.
func TestLabAndTestSQLIsKnownToOldMySQL(t *testing.T) {
	found, chosen := 0, map[ast.Node]bool{}
	hold := func(at, text string, _ ast.Decl, n ast.Node) {
		if call, ok := n.(*ast.CallExpr); ok && calls(call, "FirstSupported") {
			checkAlternatives(t, call, chosen)
		}
		if chosen[n] || !sqlPattern.MatchString(text) || series.Has("mysql", slices.Max(series.Versions("mysql")), series.Privilege, text) { // one that is looked for
			return
		}
		found++
		if newer := seriestest.NewerWords(slices.Min(series.Versions("mysql")), text); len(newer) > 0 {
			t.Errorf("%s: not every MySQL knows %q", at, newer)
		}
	}
	literals(t, "../../cmd/resilver-lab", hold)
	for _, dir := range []string{"../mysql", "../../healing", "../../cmd"} {
		literalsOf(t, dir, true, hold)
	}
	if found < 1000 {
		t.Errorf("%d pieces of SQL were found", found)
	}
}

// option matches a command line option. Options that begin with "loose" may be unknown, and those that end with a
// hyphen are completed elsewhere.
var option = regexp.MustCompile(`^--([a-z0-9-]*[a-z0-9])(=|$)`)

// TestCommandLineOptionsExist checks the options that resilver passes to servers and to the backup and log tools.
func TestCommandLineOptionsExist(t *testing.T) {
	found := 0
	kinds := map[string]string{
		"healing/node/sandbox":  series.Option,
		"healing/clone/donor":   series.Tool,
		"healing/clone/method":  series.Tool,
		"healing/clone/tool":    series.Tool,
		"watchdog/mysql/binlog": series.Tool,
	}
	for dir, kind := range kinds {
		literals(t, "../../"+dir, func(at, text string, d ast.Decl, _ ast.Node) {
			m := option.FindStringSubmatch(text)
			if m == nil || strings.HasPrefix(m[1], "loose-") || nameOf(d) == "upgradeToolOptions" || nameOf(d) == "HiddenOption" { // mysqld does not get those
				return
			}
			found++
			if !slices.ContainsFunc(series.Flavors, func(f string) bool {
				return !slices.ContainsFunc(series.Versions(f), func(v int) bool { return !series.Has(f, v, kind, m[1]) })
			}) {
				t.Errorf("%s: %s is not known by the table", at, text)
			}
		})
	}
	if found < 80 {
		t.Errorf("%d options were found", found)
	}
}

// sqlOfPackage returns a package's SQL, and the aliases that its statements define.
func sqlOfPackage(t *testing.T, dir string) (list []sqlSnippet, names []string) {
	chosen := map[ast.Node]bool{}
	literals(t, dir, func(at, text string, d ast.Decl, n ast.Node) {
		if call, ok := n.(*ast.CallExpr); ok {
			if calls(call, "firstSupported") {
				checkAlternatives(t, call, chosen)
			}
			if calls(call, "keywordIfSupported") { // it is left out where it is not known
				chosen[call.Args[0]] = true
			}
			return
		}
		// Package binlog only recognises statements in logs, and sends none.
		if !sqlPattern.MatchString(text) || strings.Contains(at, "/binlog/") {
			return
		}
		name := nameOf(d)
		list = append(list, sqlSnippet{at, text, flavorsOf(name), chosen[n] || strings.HasSuffix(name, "Grants")})
		names = append(names, seriestest.Aliases(text)...)
	})
	return list, names
}

// literals visits the string literals in a package's code, and each call before its arguments.
func literals(t *testing.T, dir string, show func(at, text string, d ast.Decl, n ast.Node)) {
	literalsOf(t, dir, false, show)
}

// literalsOf is like literals, for either the test files or the others.
func literalsOf(t *testing.T, dir string, tests bool, show func(at, text string, d ast.Decl, n ast.Node)) {
	files := token.NewFileSet()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		// The simulated server parses SQL instead of sending it, and plays one version of each engine.
		if err == nil && (e.Name() == "testdata" || e.Name() == "mysqlsim") {
			return filepath.SkipDir
		}
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") != tests {
			return err
		}
		file, err := parser.ParseFile(files, path, nil, 0)
		if err != nil {
			return err
		}
		for _, d := range file.Decls {
			ast.Inspect(d, func(n ast.Node) bool {
				switch n := n.(type) {
				case *ast.CallExpr:
					show("", "", d, n)
				case *ast.BasicLit:
					if text, err := strconv.Unquote(n.Value); err == nil && n.Kind == token.STRING {
						show(files.Position(n.Pos()).String(), text, d, n)
					}
				}
				return true
			})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// checkAlternatives checks that each series knows one of the statements that the code chooses from.
func checkAlternatives(t *testing.T, call *ast.CallExpr, chosen map[ast.Node]bool) {
	t.Helper()
	var among []string
	for _, arg := range call.Args {
		if lit, ok := arg.(*ast.BasicLit); ok {
			text, _ := strconv.Unquote(lit.Value)
			among, chosen[arg] = append(among, text), true
		}
	}
	for _, version := range series.Versions("mysql") {
		if len(among) > 0 && series.FirstSupported("mysql", version, among...) == "" {
			t.Errorf("%d knows none of %q", version, among)
		}
	}
}

func calls(call *ast.CallExpr, name string) bool {
	f, ok := call.Fun.(*ast.SelectorExpr)
	return ok && f.Sel.Name == name
}

// nameOf returns a method's receiver type, or else the declared name.
func nameOf(d ast.Decl) string {
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Recv != nil {
			if of, ok := d.Recv.List[0].Type.(*ast.Ident); ok {
				return of.Name
			}
		}
		return d.Name.Name
	case *ast.GenDecl:
		if v, ok := d.Specs[0].(*ast.ValueSpec); ok {
			return v.Names[0].Name
		}
	}
	return ""
}

// flavorsOf infers the flavours from the dialect that a method or variable belongs to.
func flavorsOf(name string) []string {
	all := series.Flavors
	if i := slices.IndexFunc(all, func(f string) bool { return strings.Contains(strings.ToLower(name), f) }); i >= 0 {
		return all[i : i+1]
	}
	return all
}
