package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"slices"
	"testing"
)

const sidecarPackage = "cmd/internal/sidecar"

// remainingCycles are the references to a component that is built later, as "method uses field". None of these methods
// is called before the sidecar runs.
var remainingCycles = []string{
	// The loop's report and its verdict on writes depend on the role, as of the moment of the call. The role sends that
	// report to its peers, and syncs the virtual IP with that verdict. Those of the last pass could show a demoted primary
	// as writable.
	"selfAsPeer uses loop",
	"virtualIPRole uses loop",
	"virtualIPRole uses virtualIP",
}

// TestBuildStepsUseOnlyEarlierComponents follows each statement of each build step through the package's functions, even
// if it only passes them on. It must not reach a field that is first assigned by that statement or a later one.
func TestBuildStepsUseOnlyEarlierComponents(t *testing.T) {
	files, info := loadProduct(t)
	root := compositionRoot{info: info, functions: map[types.Object]*ast.FuncDecl{}}
	for path, file := range files {
		for _, decl := range file.Decls {
			if decl, isFunc := decl.(*ast.FuncDecl); isFunc && filepath.Dir(path) == sidecarPackage {
				root.functions[info.Defs[decl.Name]] = decl
			}
		}
	}

	found := map[string]bool{}
	for _, constructor := range []string{"newSidecar", "newArbiter"} {
		statements := root.buildStatements(constructor)
		if len(statements) == 0 {
			t.Fatalf("%s has no build steps", constructor)
		}

		builtAt := map[string]int{}
		for i, statement := range slices.Backward(statements) {
			for _, access := range statement {
				if access.assigns && access.field != "teardowns" {
					builtAt[access.field] = i
				}
			}
		}
		for i, statement := range statements {
			for _, access := range statement {
				if at, isBuilt := builtAt[access.field]; !access.assigns && (isBuilt && at >= i || access.field == everyField) {
					found[access.function+" uses "+access.field] = true
				}
			}
		}
	}

	for _, use := range slices.Sorted(maps.Keys(found)) {
		if !slices.Contains(remainingCycles, use) {
			t.Errorf("%s before it is built: reorder the steps, build the shared state first, or pass it to Run", use)
		}
	}
	for _, use := range remainingCycles {
		if !found[use] {
			t.Errorf("this exception is out of date: %s", use)
		}
	}
}

// everyField is what a function uses if it passes the whole Sidecar, Arbiter or member on.
const everyField = "every component"

// fieldAccess is a function's use of a field of Sidecar, Arbiter or member.
type fieldAccess struct {
	function, field string
	assigns         bool
}

// compositionRoot is the source of sidecarPackage.
type compositionRoot struct {
	info      *types.Info
	functions map[types.Object]*ast.FuncDecl
}

// buildStatements returns what each statement accesses, in the steps that the constructor passes to build.
func (r compositionRoot) buildStatements(constructor string) (statements [][]fieldAccess) {
	for _, decl := range r.functions {
		if decl.Name.Name != constructor {
			continue
		}
		for node := range ast.Preorder(decl) {
			call, isCall := node.(*ast.CallExpr)
			if !isCall || !slices.Contains(namesIn(call.Fun), "build") {
				continue
			}
			for _, arg := range call.Args {
				step := r.functions[r.info.Uses[arg.(*ast.SelectorExpr).Sel]]
				for _, statement := range step.Body.List {
					statements = append(statements, r.accesses(step.Name.Name, statement, map[*ast.FuncDecl]bool{}))
				}
			}
		}
	}
	return statements
}

// accesses returns the accesses in a part of the named function, and in all functions that it leads to.
func (r compositionRoot) accesses(function string, part ast.Node, seen map[*ast.FuncDecl]bool) (found []fieldAccess) {
	assigned, selected := map[ast.Expr]bool{}, map[ast.Expr]bool{}
	for node := range ast.Preorder(part) {
		switch node := node.(type) {
		case *ast.AssignStmt:
			for _, target := range node.Lhs {
				assigned[target] = node.Tok == token.ASSIGN
			}
		case *ast.SelectorExpr:
			selected[node.X] = true
			if _, isField := r.info.Uses[node.Sel].(*types.Var); isField && r.isProcess(node.X) {
				found = append(found, fieldAccess{function, node.Sel.Name, assigned[node]})
			}
		case *ast.Ident:
			if r.isProcess(node) && !selected[node] {
				found = append(found, fieldAccess{function: function, field: everyField})
			}
			if next := r.functions[r.info.Uses[node]]; next != nil && !seen[next] {
				seen[next] = true
				found = append(found, r.accesses(next.Name.Name, next.Body, seen)...)
			}
		}
	}
	return found
}

// isProcess reports whether expr is a variable that points to a Sidecar, an Arbiter or a member.
func (r compositionRoot) isProcess(expr ast.Expr) bool {
	name, _ := expr.(*ast.Ident)
	variable, isVariable := r.info.Uses[name].(*types.Var)
	const prefix = "*resilver/" + sidecarPackage + "."
	return isVariable && slices.Contains([]string{prefix + "Sidecar", prefix + "Arbiter", prefix + "member"}, variable.Type().String())
}
