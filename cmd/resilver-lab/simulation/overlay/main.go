// Command overlay writes the build overlay with which the simulation is compiled, and prints its path for
// `go test -overlay`. Its argument is the directory to write to. It must run in the module's root.
//
// The overlay changes no file of the toolchain or the product. It has two kinds of changes:
//   - A file in patches/ is added to its package. A function in it replaces the package's function of that name, which
//     stays available as real_NAME. A struct in it adds fields to the package's struct of that name, if there is one.
//   - Each function that the simulation names in a call of machine.Intercept gets a hook.
//
// If a Go release renames one of these functions, this command or the compiler says which.
package main

import (
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

//go:embed patches
var patches embed.FS

const (
	simulationDir = "cmd/resilver-lab/simulation"
	sysModule     = "golang.org/x/sys"
)

// interceptCall captures the import path and the function, which is NAME or TYPE.METHOD.
var interceptCall = regexp.MustCompile(`Intercept\("((?:[\w.]+/)*\w+)\.([\w.]+)"`)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: overlay DIR")
		os.Exit(2)
	}
	path, err := write(os.Args[1])
	if err != nil {
		fmt.Fprintln(os.Stderr, "overlay:", err)
		os.Exit(1)
	}
	fmt.Println(path)
}

// overlay collects the changed packages.
type overlay struct {
	dir      string
	sysDir   string // where sysModule is in the module cache
	packages map[string]*patchedPackage
}

func write(dir string) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	o := &overlay{dir: dir, packages: map[string]*patchedPackage{}}
	goMod, err := o.linkSysModule()
	if err != nil {
		return "", err
	}
	if err := errors.Join(o.addPatches(), o.addHooks()); err != nil {
		return "", err
	}

	files := map[string][]byte{"go.mod": goMod}
	for _, pkg := range o.packages {
		pkg.render(files)
	}
	return o.save(files)
}

// linkSysModule links sysModule into o.dir, and returns a go.mod that takes it from there. The go command allows no
// overlay for a path in the module cache.
func (o *overlay) linkSysModule() (goMod []byte, err error) {
	if _, err := goCommand("mod", "download", sysModule); err != nil {
		return nil, err
	}
	if o.sysDir, err = goCommand("list", "-m", "-f", "{{.Dir}}", sysModule); err != nil {
		return nil, err
	}
	link := filepath.Join(o.dir, "sys")
	if err := errors.Join(os.MkdirAll(o.dir, 0o755), os.RemoveAll(link), os.Symlink(o.sysDir, link)); err != nil {
		return nil, err
	}
	goMod, err = os.ReadFile("go.mod")
	if err != nil {
		return nil, err
	}
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	relative, err := filepath.Rel(root, link) // so that two checkouts share the build cache
	return fmt.Appendf(goMod, "\nreplace %s => ./%s\n", sysModule, relative), err
}

func (o *overlay) addPatches() error {
	names, err := fs.Glob(patches, "patches/*.go.txt")
	if err != nil {
		return err
	}
	for _, name := range names {
		text, err := patches.ReadFile(name)
		if err != nil {
			return err
		}
		pkg, err := o.load(strings.TrimSuffix(filepath.Base(name), ".go.txt"))
		if err != nil {
			return err
		}
		if err := pkg.addPatch(name, text); err != nil {
			return err
		}
	}
	return nil
}

func (o *overlay) addHooks() error {
	own, _ := filepath.Glob(simulationDir + "/*.go") // the patterns are valid
	machine, _ := filepath.Glob(simulationDir + "/machine/*.go")
	if len(machine) == 0 {
		return fmt.Errorf("found no file in %s: run this command in the module's root", simulationDir)
	}
	for _, name := range append(own, machine...) {
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		for _, match := range interceptCall.FindAllStringSubmatch(string(text), -1) {
			pkg, err := o.load(match[1])
			if err != nil {
				return err
			}
			if err := pkg.addHook(match[2]); err != nil {
				return err
			}
		}
	}
	return nil
}

// load parses a package once.
func (o *overlay) load(importPath string) (*patchedPackage, error) {
	if pkg := o.packages[importPath]; pkg != nil {
		return pkg, nil
	}
	listing, err := goCommand("list", "-f", "{{.Dir}}{{range .GoFiles}}\n{{.}}{{end}}", importPath)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(listing, "\n")
	dir := strings.Replace(lines[0], o.sysDir, filepath.Join(o.dir, "sys"), 1)
	o.packages[importPath], err = parsePackage(importPath, dir, lines[1:])
	return o.packages[importPath], err
}

// save writes the files, which are keyed by the paths that they replace, and the overlay's index.
func (o *overlay) save(files map[string][]byte) (index string, err error) {
	replace := map[string]string{}
	for path, text := range files {
		replace[path] = filepath.Join(o.dir, filepath.Base(filepath.Dir(path))+"_"+filepath.Base(path)+".txt")
		if err := os.WriteFile(replace[path], text, 0o644); err != nil {
			return "", err
		}
	}
	text, err := json.MarshalIndent(map[string]any{"Replace": replace}, "", "  ")
	if err != nil {
		return "", err
	}
	index = filepath.Join(o.dir, "overlay.json")
	return index, os.WriteFile(index, text, 0o644)
}

func goCommand(args ...string) (string, error) {
	cmd := exec.Command("go", args...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w", strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}
