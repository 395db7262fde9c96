package archtest

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	replicationOwner = "healing/node/replication"
	sqlPackage       = "watchdog/mysql"
)

// otherServers are the calls outside replicationOwner, by file. None of them is a running sidecar's change of its replica.
var otherServers = map[string]string{
	"healing/node/sandbox/teststart.go":           "ResetSource",       // a temporary mysqld
	"healing/node/sandbox/replay.go":              "NewReplayer",       // a temporary mysqld
	"healing/rebuild/copy_checksum.go":            "ConfigureSource",   // a temporary mysqld
	"healing/rows/scan/clone.go":                  "ReplicateUntil",    // a temporary mysqld
	"healing/topology/semisync/controller.go":     "SetSemiSyncSource", // the primary
	"healing/topology/role/semisync_primary.go":   "SetSemiSyncSource", // the primary
	"cmd/internal/install/replicationpassword.go": "SetSourcePassword", // `resilver install`, which stops the sidecar for it
}

// TestOnePackageChangesAReplica finds every method of watchdog/mysql that can change a server's source, threads or
// acknowledgements, and checks who uses it, directly or through an interface.
func TestOnePackageChangesAReplica(t *testing.T) {
	files, info := loadProduct(t)
	changes := methodsThatChangeReplication(files, info)
	for _, known := range []string{"Attach", "Repoint", "ApplyUntil", "QuiesceApplier", "SetSemiSyncReplica"} {
		if changes[known] == "" {
			t.Fatalf("%s is not among %v", known, slices.Sorted(maps.Keys(changes)))
		}
	}

	unused := maps.Clone(otherServers)
	for path, file := range files {
		if dir := filepath.Dir(path); dir == replicationOwner || dir == sqlPackage {
			continue
		}
		for _, fn := range functionsUsed(file, info) {
			switch isServers := isAbstract(fn) || fn.Pkg().Path() == "resilver/"+sqlPackage; {
			case fn.Pkg().Path() == "database/sql" && hasStatement(file):
				t.Errorf("%s may run a replication statement itself: ask %s", path, replicationOwner)
			case !isServers || changes[fn.Name()] != parametersOf(fn):
			case otherServers[path] == fn.Name():
				delete(unused, path)
			default:
				t.Errorf("%s uses %s: ask %s", path, fn.Name(), replicationOwner)
			}
		}
	}
	if len(unused) > 0 {
		t.Errorf("these exceptions are out of date: %v", unused)
	}
}

// loadProduct returns the source files of the binary resilver by path, with their types.
func loadProduct(t *testing.T) (map[string]*ast.File, *types.Info) {
	t.Helper()
	list, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export", "-json=ImportPath,Dir,GoFiles,Export", "resilver/cmd/resilver").Output()
	if err != nil {
		t.Fatal(err)
	}

	fset, exports := token.NewFileSet(), map[string]string{}
	config := types.Config{Importer: importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })}
	files, info := map[string]*ast.File{}, &types.Info{Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	for packages := json.NewDecoder(bytes.NewReader(list)); packages.More(); { // dependencies come first
		var p struct {
			ImportPath, Dir, Export string
			GoFiles                 []string
		}
		if err := packages.Decode(&p); err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		dir, isOurs := strings.CutPrefix(p.ImportPath, "resilver/")
		if !isOurs {
			continue
		}

		var parsed []*ast.File
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files[dir+"/"+name], parsed = file, append(parsed, file)
		}
		if _, err := config.Check(p.ImportPath, fset, parsed, info); err != nil {
			t.Fatal(err)
		}
	}
	return files, info
}

var (
	// statementText matches a string that is one statement. Hints for operators have other words in front, or a semicolon.
	statementText = regexp.MustCompile("^[\"`]((START|STOP|RESET) (REPLICA|SLAVE|ALL SLAVES)|CHANGE (MASTER|REPLICATION))[^;]*$")
	// syntaxField matches the names of the statements that differ between the engines.
	syntaxField = regexp.MustCompile(`^((start|stop)(Receiver|Replica|Channel)|discardRelayLogs|restoreDelay)$`)
)

// methodsThatChangeReplication returns the methods of mysql.Server that lead to such a statement, with their
// parameters. A call through an interface counts for every method of that name.
func methodsThatChangeReplication(files map[string]*ast.File, info *types.Info) map[string]string {
	changes, uses := map[*types.Func]bool{}, map[*types.Func][]*types.Func{}
	for path, file := range files {
		for _, decl := range file.Decls {
			if decl, isFunc := decl.(*ast.FuncDecl); isFunc && filepath.Dir(path) == sqlPackage {
				fn, names := info.Defs[decl.Name].(*types.Func), namesIn(decl.Body)
				setsReplicaSide := slices.Contains(names, "replicaSide") && (slices.Contains(names, "setEnabled") || slices.Contains(names, "set"))
				changes[fn] = setsReplicaSide || hasStatement(decl) || slices.ContainsFunc(names, syntaxField.MatchString)
				uses[fn] = functionsUsed(decl.Body, info)
			}
		}
	}

	byName := map[string]bool{}
	leadsThere := func(used *types.Func) bool { return changes[used] || isAbstract(used) && byName[used.Name()] }
	for grown := true; grown; {
		grown = false
		for fn, used := range uses {
			if changes[fn] || slices.ContainsFunc(used, leadsThere) {
				changes[fn], byName[fn.Name()], grown = true, true, true
				delete(uses, fn)
			}
		}
	}

	methods := map[string]string{}
	for fn, does := range changes {
		if does && fn.Exported() && strings.Contains(fn.FullName(), ".Server).") {
			methods[fn.Name()] = parametersOf(fn)
		}
	}
	return methods
}

func functionsUsed(node ast.Node, info *types.Info) (used []*types.Func) {
	for n := range ast.Preorder(node) {
		if name, isName := n.(*ast.Ident); isName {
			if fn, isFunc := info.Uses[name].(*types.Func); isFunc && fn.Pkg() != nil {
				used = append(used, fn.Origin())
			}
		}
	}
	return used
}

func isAbstract(fn *types.Func) bool {
	receiver := fn.Signature().Recv()
	return receiver != nil && types.IsInterface(receiver.Type())
}

func parametersOf(fn *types.Func) string {
	list := "("
	for parameter := range fn.Signature().Params().Variables() {
		list += parameter.Type().String() + ","
	}
	return list
}

func namesIn(node ast.Node) (names []string) {
	for n := range ast.Preorder(node) {
		if name, isName := n.(*ast.Ident); isName {
			names = append(names, name.Name)
		}
	}
	return names
}

func hasStatement(node ast.Node) bool {
	for n := range ast.Preorder(node) {
		if text, isLiteral := n.(*ast.BasicLit); isLiteral && statementText.MatchString(text.Value) {
			return true
		}
	}
	return false
}
