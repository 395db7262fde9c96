package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// source is a Go file and the edits to it. An edit of an existing file adds no line before its end, so that stack
// traces stay right.
type source struct {
	syntax *ast.File
	file   *token.File
	text   []byte
	edits  []edit
}

type edit struct {
	from, to int
	text     string
}

func parseSource(name string, text []byte) (*source, error) {
	files := token.NewFileSet()
	syntax, err := parser.ParseFile(files, name, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	return &source{syntax: syntax, file: files.File(syntax.Pos()), text: text}, nil
}

func (s *source) replace(from, to token.Pos, text string) {
	s.edits = append(s.edits, edit{s.file.Offset(from), s.file.Offset(to), text})
}

func (s *source) insert(at token.Pos, text string) { s.replace(at, at, text) }

func (s *source) textOf(node ast.Node) string {
	return string(s.text[s.file.Offset(node.Pos()):s.file.Offset(node.End())])
}

func (s *source) edited() []byte {
	slices.SortStableFunc(s.edits, func(a, b edit) int { return cmp.Compare(a.from, b.from) })
	var text []byte
	done := 0
	for _, e := range s.edits {
		text = append(append(text, s.text[done:e.from]...), e.text...)
		done = e.to
	}
	return append(text, s.text[done:]...)
}

// patchedPackage is a package that the overlay changes.
type patchedPackage struct {
	importPath, dir string
	sources         map[string]*source // by file name
	patch           *source            // nil if it has none
	hooks           []string
}

func parsePackage(importPath, dir string, names []string) (*patchedPackage, error) {
	p := &patchedPackage{importPath: importPath, dir: dir, sources: map[string]*source{}}
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if p.sources[name], err = parseSource(name, text); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// declaration is a function or a type of a package.
type declaration struct {
	*source
	node ast.Node
}

// declarations returns a file's types and functions, by NAME or TYPE.METHOD.
func (s *source) declarations() map[string]declaration {
	found := map[string]declaration{}
	for _, decl := range s.syntax.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			if decl.Recv != nil {
				name = strings.TrimPrefix(s.textOf(decl.Recv.List[0].Type), "*") + "." + name
			}
			found[name] = declaration{s, decl}
		case *ast.GenDecl:
			if decl.Tok == token.TYPE && len(decl.Specs) == 1 {
				found[decl.Specs[0].(*ast.TypeSpec).Name.Name] = declaration{s, decl}
			}
		}
	}
	return found
}

func (p *patchedPackage) find(name string) (declaration, bool) {
	for _, s := range p.sources {
		if decl, found := s.declarations()[name]; found {
			return decl, true
		}
	}
	return declaration{}, false
}

// addPatch adds a file whose functions replace, and whose structs extend, those of the same name. Anything else in it
// must be named sim..., so that a function that the toolchain has renamed does not go unnoticed.
func (p *patchedPackage) addPatch(name string, text []byte) (err error) {
	if p.patch, err = parseSource(name, text); err != nil {
		return err
	}
	for declared, decl := range p.patch.declarations() {
		if declared == "init" || strings.Contains(strings.ToLower(declared), "sim") {
			continue
		}
		original, found := p.find(declared)
		if !found {
			return fmt.Errorf("%s replaces %s, which package %s of this Go release does not have", name, declared, p.importPath)
		}
		switch node := original.node.(type) {
		case *ast.FuncDecl:
			original.insert(node.Name.Pos(), "real_")
		case *ast.GenDecl:
			for _, field := range fieldsOf(decl.node).List {
				original.insert(fieldsOf(node).Closing, decl.textOf(field)+"; ")
			}
			decl.replace(decl.node.Pos(), decl.node.End(), "")
		}
	}
	return nil
}

func fieldsOf(structType ast.Node) *ast.FieldList {
	return structType.(*ast.GenDecl).Specs[0].(*ast.TypeSpec).Type.(*ast.StructType).Fields
}

// addHook renames a function, and adds one of its name that calls a variable. The variable holds the original until
// machine.Intercept changes it.
func (p *patchedPackage) addHook(name string) error {
	decl, _ := p.find(name)
	function, found := decl.node.(*ast.FuncDecl)
	if !found {
		return fmt.Errorf("the simulation intercepts %s.%s, which does not exist", p.importPath, name)
	}

	var types []string
	original, receivers := "real_"+function.Name.Name, 0
	if function.Recv != nil {
		types = append(types, decl.textOf(function.Recv.List[0].Type))
		original, receivers = "("+types[0]+")."+original, 1
	}
	for _, field := range function.Type.Params.List {
		types = append(types, slices.Repeat([]string{decl.textOf(field.Type)}, max(1, len(field.Names)))...)
	}
	var params, args []string
	for i, typ := range types {
		params = append(params, fmt.Sprintf("arg%d %s", i, typ))
		args = append(args, fmt.Sprintf("arg%d", i))
		if strings.HasPrefix(typ, "...") {
			args[i] += "..."
		}
	}

	receiver, results, returns := "", "", ""
	if receivers > 0 {
		receiver = "(" + params[0] + ")"
	}
	if function.Type.Results != nil {
		results, returns = decl.textOf(function.Type.Results), "return"
	}
	hook := "simHook_" + strings.ReplaceAll(name, ".", "_")

	// The hook is nil while the package's variables are initialised.
	decl.insert(function.Name.Pos(), "real_")
	decl.insert(decl.syntax.FileEnd, fmt.Sprintf(
		"\nvar %[1]s func(%[2]s) %[3]s\n"+
			"func %[4]s %[5]s(%[6]s) %[3]s { if %[1]s == nil { %[7]s %[8]s(%[9]s) } else { %[7]s %[1]s(%[9]s) } }\n",
		hook, strings.Join(types, ", "), results, receiver, function.Name.Name, strings.Join(params[receivers:], ", "),
		returns, original, strings.Join(args, ", ")))
	p.hooks = append(p.hooks, fmt.Sprintf("%s = %s; simRegister(%q, &%[1]s)", hook, original, p.importPath+"."+name))
	return nil
}

// render adds the package's changed and new files to files, by path.
func (p *patchedPackage) render(files map[string][]byte) {
	packageName := ""
	for name, s := range p.sources {
		packageName = s.syntax.Name.Name
		if len(s.edits) > 0 {
			files[filepath.Join(p.dir, name)] = s.edited()
		}
	}
	if p.patch != nil {
		files[filepath.Join(p.dir, "simulation_patch.go")] = p.patch.edited()
	}
	if len(p.hooks) > 0 {
		files[filepath.Join(p.dir, "simulation_hooks.go")] = fmt.Appendf(nil,
			"package %s\n\nimport _ \"unsafe\"\n\n//go:linkname simRegister runtime.simRegister\nfunc simRegister(string, any)\n\nfunc init() {\n%s\n}\n",
			packageName, strings.Join(p.hooks, "\n"))
	}
}
