package houses

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// offers is the package that has class, reason and health.
const offers = "resilver/watchdog/state"

// mayAsk are the sources that may go by a class, a reason or a word of health. None of them
// decides by these what is done to data, or where clients are sent; but the breaker knows a fault
// that comes back by its record (Cause.Same).
var mayAsk = []string{
	// They make these of conditions, or conditions of them.
	"watchdog/state/conditiontable.go", "watchdog/state/assess.go", "watchdog/state/fault.go",
	"watchdog/state/diagnosis.go", "watchdog/state/told.go",
	// They speak.
	"watchdog/outlook.go", "watchdog/events/", "watchdog/admin/", "cmd/internal/cli/", "cmd/internal/sidecar/status.go", "cmd/internal/sidecar/metrics.go",
	// It waits until status has seen the server.
	"cmd/internal/container/firststart.go",
}

// TestNobodyDecidesByClassOrReason: these tell of one condition each, and hide the others. Who
// decides asks the state what it forbids; class and reason may only be printed, or handed on.
func TestNobodyDecidesByClassOrReason(t *testing.T) {
	c := newChecker(t)
	for _, house := range c.program {
		for _, found := range c.asks(house) {
			if !slices.ContainsFunc(mayAsk, func(path string) bool { return strings.HasPrefix(found, path) }) {
				t.Errorf("%s: ask the state, by May or by a trait", found)
			}
		}
	}
	for code, asks := range map[string]bool{
		`_ = r.Class == "healthy"`: true, `_ = r.Class.Curable()`: true, `switch r.Reason {}`: true, `_ = string(r.Health) != ""`: true,
		`c := r.Class; _ = c`: true, `_ = r.Reason.Is(0)`: true, `_ = s.Cause().Reason == ""`: true, `_ = s.Health() == ""`: true, `_ = map[string]bool{}[string(r.Doubt)]`: true,
		`_ = "it is " + string(r.Class)`: false, `func(...any) {}(r.Reason)`: false, `_ = w.Cause{Class: r.Class}`: false, `_ = s.Fault().ID == ""`: false,
	} {
		text := fmt.Sprintf("package p\nimport w %q\nfunc _(r w.Report, s w.State) { %s }", offers, code)
		if found := c.asks(c.check(t, "p", text)); len(found) > 0 != asks {
			t.Errorf("%s: found %v", code, found)
		}
	}
}

// asks finds where a package does more with a class, a reason or a word of health than to print it
// or hand it on.
func (c checker) asks(p checked) (found []string) {
	info := p.info
	for _, file := range p.files {
		ast.PreorderStack(file, nil, func(n ast.Node, above []ast.Node) bool {
			e, is := n.(ast.Expr)
			if is && offered(info, e) && !onlySaid(info, e, above) {
				found = append(found, fmt.Sprintf("%s: %s", c.files.Position(e.Pos()), types.ExprString(e)))
			}
			return true
		})
	}
	return found
}

// offered says that an expression is a class, a reason or a word of health.
func offered(info *types.Info, e ast.Expr) bool {
	is := info.Types[e]
	if !is.IsValue() {
		return false
	}
	field, _ := e.(*ast.SelectorExpr)
	switch is.Type.String() {
	case offers + ".Class", offers + ".Health":
		return true
	case offers + ".ID":
		return field != nil && (field.Sel.Name == "Reason" || field.Sel.Name == "Doubt")
	}
	return false
}

// onlySaid says that it goes into a field of another value, or into a text that is not looked at
// on the spot.
func onlySaid(info *types.Info, e ast.Expr, above []ast.Node) bool {
	switch parent := above[len(above)-1].(type) {
	case *ast.KeyValueExpr:
		return parent.Value == e
	case *ast.CallExpr:
		if function, is := info.Types[parent.Fun].Type.(*types.Signature); is {
			return function.Variadic() && function.Params().At(function.Params().Len()-1).Type().String() == "[]any"
		}
		switch next := above[len(above)-2].(type) { // it is converted
		case *ast.BinaryExpr:
			return next.Op == token.ADD
		case *ast.SwitchStmt, *ast.CaseClause, *ast.IndexExpr:
			return false
		}
		return true
	}
	return false
}
