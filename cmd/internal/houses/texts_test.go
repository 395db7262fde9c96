package houses

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// mayRead are the functions that look into a text in which words of ours can be, by what they are
// after. None goes by our words.
var mayRead = map[string]string{
	"whether it is the same as what was said before, by no word of it":                                     "quote.News cli.more checkup.guards",
	"its form: line breaks, blanks, places for arguments, links, and the parts that an error is joined of": "cli.parts cli.show quote.shellWord survey.oneLine state.fill watchdog.unlinked",
	"a password, to take it out":                                                   "replica.scrub",
	"what an operator has given as his reason":                                     "lease.joined watchdog.Same",
	"what earlier releases have stored, or say, at the door":                       "install.removeUnits lease.translate transfer.donorError",
	"words of a server, a tool, a library or the kernel, which have no other form": "cli.showAt checkup.lastWords checkup.opens checkup.why gossip.Write gossip.exchange lease.absent rebuild.named service.resetFailed state.Gist state.rowOfError tool.Succeeded tool.askVersion tool.line tool.reason",
	"a file that has comments":                                                     "install.endOf install.hasPassword install.load install.same install.set install.setMode install.withLines mysqld.Run witness.change",
	"sets of GTIDs and names, which share a field or a function with a sentence":   "archive.Effects archive.noneMissing binlog.add binlog.eachOf census.Missing census.tell mysqld.unfit rebuild.spareFound replica.Reissuable replica.parseGTID replica.parseGTIDs replica.systemTables replica.wholeSet state.StillAttached state.spans survey.OnlyHere survey.confirmed survey.trace watchdog.errant watchdog.role",
}

// TestNoTextOfOursIsRead: a sentence is for people. Whoever goes by one breaks when it is worded
// better, and between two releases. Ours is a text that a constant with several words, or the message
// of an error, has gone into, by whatever variables, fields and functions.
func TestNoTextOfOursIsRead(t *testing.T) {
	c := newChecker(t)
	may, used := strings.Fields(strings.Join(slices.Collect(maps.Values(mayRead)), " ")), map[string]bool{}
	for _, found := range readings(c.files, c.program) {
		if used[found.function] = true; !slices.Contains(may, found.function) {
			t.Errorf("%s: %s reads %s: keep what it is after in a value", found.at, found.function, found.text)
		}
	}
	for _, function := range may {
		if !used[function] {
			t.Errorf("%s reads no such text any more", function)
		}
	}
	for code, reads := range map[string]bool{
		`_ = why == "it is late"`: true, `_ = strings.Contains(err.Error(), "late")`: true, `switch r.why { case "late": }`: true, `_ = map[string]bool{}[words()]`: true,
		`_ = regexp.MustCompile("late").MatchString(fmt.Sprint(words()))`: true, `_ = has(words())`: true, `_ = slices.Contains([]string{why}, name)`: true,
		`_ = strings.Count(name, "it is")`: true, `_ = strings.Count(name, "not found")`: false, `_ = why == ""`: false, `_ = strings.HasPrefix(name, "db")`: false, `_ = has(name)`: false, `_ = same(words()) + same(name); _ = same(name) == "db1"`: false,
	} {
		text := `package p; import ("fmt"; "regexp"; "slices"; "strings"); var _, _, _ = fmt.Sprint, regexp.Compile, slices.Equal[[]int]
			type report struct{ why string }
			func words() string { return "it is late" }
			func same(s string) string { return s }
			func has(s string) bool { return strings.Contains(s, "late") }
			func _(name string, err error) { why := name + " is late"; r := report{why: why}; _ = r; ` + code + ` }`
		if found := readings(c.files, []checked{c.check(t, "p", text)}); len(found) > 0 != reads {
			t.Errorf("%s: found %v", code, found)
		}
	}
}

// reading is a place where a text of ours is compared or searched.
type reading struct{ at, function, text string }

var (
	prose = regexp.MustCompile(`[a-z]{2,}[,:;]? [a-z]{2,}`)
	sql   = regexp.MustCompile(`^\s*[A-Z]{2,} |\b(SELECT|FROM|WHERE|AS) `)
	// searches are functions of the standard library, by what they look into: all their arguments.
	searches = regexp.MustCompile(`^strings\.(Contains|Count|Cut|CutPrefix|CutSuffix|EqualFold|HasPrefix|HasSuffix|Index|LastIndex|Replace|ReplaceAll|Split|SplitN|SplitSeq|TrimPrefix|TrimSuffix)$|` +
		`^slices\.(Contains|Index)$|^\(\*regexp\.Regexp\)\.(Match|Find|Replace)`)
)

// flow knows what texts of ours get into. What a function returns does not count as ours for the
// arguments of other callers: that is found in a pass without them.
type flow struct {
	files  *token.FileSet
	info   *types.Info
	passed bool            // arguments count
	ours   map[string]bool // variables, fields and results, by key
	keys   map[types.Object]string
	said   map[ast.Expr]bool // constants
}

func readings(files *token.FileSet, program []checked) (found []reading) {
	f := flow{files: files, ours: map[string]bool{}, keys: map[types.Object]string{}, said: map[ast.Expr]bool{}}
	each := func(visit func(function *ast.FuncDecl, n ast.Node)) {
		for _, p := range program {
			f.info = p.info
			for _, file := range p.files {
				for _, d := range file.Decls {
					function, _ := d.(*ast.FuncDecl)
					for n := range ast.Preorder(d) {
						visit(function, n)
					}
				}
			}
		}
	}
	for known := -1; known != len(f.ours); {
		known = len(f.ours)
		for _, f.passed = range []bool{false, true} {
			each(f.follow)
		}
	}
	// Words that are looked for in what a file or another process says are ours where we say them, too.
	var all []string
	each(func(_ *ast.FuncDecl, n ast.Node) {
		if literal, is := n.(*ast.BasicLit); is && f.is(literal) {
			all = append(all, constant.StringVal(f.info.Types[literal].Value))
		}
	})
	isPart := func(e ast.Expr) bool {
		part := constant.StringVal(f.info.Types[e].Value)
		return slices.ContainsFunc(all, func(said string) bool { return said != part && strings.Contains(said, part) })
	}
	each(func(function *ast.FuncDecl, n ast.Node) {
		for _, e := range f.read(n) {
			if function != nil && f.is(e) && (f.info.Types[e].Value == nil || isPart(e)) {
				name := f.info.Defs[function.Name].Pkg().Name() + "." + function.Name.Name
				found = append(found, reading{files.Position(e.Pos()).String(), name, types.ExprString(e)})
			}
		}
	})
	return found
}

// key is the same for an object in its own package and in those that import it.
func (f *flow) key(o types.Object) string {
	if f.keys[o] == "" {
		at := f.files.Position(o.Pos())
		f.keys[o] = fmt.Sprint(o.Pkg(), filepath.Base(at.Filename), at.Line, o.Name(), " ")
	}
	if v, is := o.(*types.Var); is && f.passed && !v.IsField() && v.Parent() != v.Pkg().Scope() {
		return f.keys[o] + "passed"
	}
	return f.keys[o]
}

// object is the variable, field or function that an expression names, or is a part of; nil for none.
func (f *flow) object(e ast.Expr) types.Object {
	switch e := e.(type) {
	case *ast.Ident:
		return f.info.ObjectOf(e)
	case *ast.SelectorExpr:
		return f.object(e.Sel)
	case *ast.IndexExpr:
		return f.object(e.X)
	case *ast.StarExpr:
		return f.object(e.X)
	}
	return nil
}

// text says that a type is a plain string, or a list of these.
func text(t types.Type) bool {
	switch t := t.(type) {
	case *types.Slice:
		return text(t.Elem())
	case *types.Basic:
		return t.Info()&types.IsString != 0
	}
	return false
}

// is says that an expression is a text of ours.
func (f *flow) is(e ast.Expr) bool {
	of := f.info.Types[e]
	if !text(of.Type) {
		return false
	}
	if of.Value != nil {
		if _, known := f.said[e]; !known {
			f.said[e] = prose.MatchString(constant.StringVal(of.Value)) && !sql.MatchString(constant.StringVal(of.Value))
		}
		return f.said[e]
	}
	switch e := ast.Unparen(e).(type) {
	case *ast.BinaryExpr:
		return f.is(e.X) || f.is(e.Y)
	case *ast.CompositeLit:
		return slices.ContainsFunc(e.Elts, f.is)
	case *ast.SliceExpr:
		return f.is(e.X)
	case *ast.CallExpr:
		called := f.object(e.Fun)
		return called != nil && (called.Name() == "Error" || f.ours[f.key(called)+"0"]) || slices.ContainsFunc(e.Args, f.is)
	}
	o := f.object(e)
	return o != nil && f.ours[f.key(o)]
}

// follow notes where a statement or an expression puts a text of ours.
func (f *flow) follow(function *ast.FuncDecl, n ast.Node) {
	put := func(o types.Object, ours bool) {
		if o != nil && o.Pkg() != nil && ours {
			f.ours[f.key(o)] = true
		}
	}
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, to := range n.Lhs {
			if len(n.Lhs) == len(n.Rhs) {
				put(f.object(to), f.is(n.Rhs[i]))
			} else if call, is := n.Rhs[0].(*ast.CallExpr); is && f.object(call.Fun) != nil {
				put(f.object(to), f.ours[fmt.Sprint(f.key(f.object(call.Fun)), i)])
			}
		}
	case *ast.RangeStmt:
		put(f.object(n.Value), f.is(n.X))
	case *ast.CompositeLit:
		fields, _ := f.info.TypeOf(n).Underlying().(*types.Struct)
		for i, e := range n.Elts {
			if pair, named := e.(*ast.KeyValueExpr); named && fields != nil {
				put(f.object(pair.Key), f.is(pair.Value))
			} else if fields != nil {
				put(fields.Field(i), f.is(e))
			}
		}
	case *ast.ReturnStmt:
		for i, e := range n.Results {
			if function != nil && !f.passed && f.is(e) {
				f.ours[fmt.Sprint(f.key(f.info.Defs[function.Name]), i)] = true
			}
		}
	case *ast.CallExpr:
		called, _ := f.object(n.Fun).(*types.Func)
		for i := 0; f.passed && called != nil && i < min(len(n.Args), called.Signature().Params().Len()); i++ {
			put(called.Signature().Params().At(i), f.is(n.Args[i]))
		}
	}
}

// read are the texts that an expression or a statement compares or searches. Whether there is one at
// all may be asked.
func (f *flow) read(n ast.Node) []ast.Expr {
	empty := func(e ast.Expr) bool { v := f.info.Types[e].Value; return v != nil && v.ExactString() == `""` }
	switch n := n.(type) {
	case *ast.BinaryExpr:
		if (n.Op == token.EQL || n.Op == token.NEQ) && !empty(n.X) && !empty(n.Y) {
			return []ast.Expr{n.X, n.Y}
		}
	case *ast.SwitchStmt:
		if n.Tag != nil {
			return []ast.Expr{n.Tag}
		}
	case *ast.IndexExpr:
		return []ast.Expr{n.Index}
	case *ast.CallExpr:
		if called, is := f.object(n.Fun).(*types.Func); is && searches.MatchString(called.FullName()) {
			return n.Args
		}
	}
	return nil
}
