package sandbox

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// WritablePaths is where a sealed server may write, and nowhere else.
type WritablePaths struct {
	Datadir string // its data
	Work    string // its log, pid file and temporary files
	Socket  string // its socket, in Work unless that path would be too long
}

// tmpDir is where its temporary files go.
func (p WritablePaths) tmpDir() string { return filepath.Join(p.Work, "tmp") }

func (p WritablePaths) errorLog() string { return filepath.Join(p.Work, "mysqld.err") }

// PathError is a path of the live server that a private one might write to;
// it is what guard staging-place shows.
type PathError struct{ Variable, Value string }

func (e *PathError) Error() string {
	return fmt.Sprintf("option %s is %s: the test-start of a clone could write to this path of the live mysqld, because no kernel sandbox is available (Landlock, Linux 5.19); set the option to a relative path inside the datadir and restart mysqld", e.Variable, e.Value)
}

// pathWords are in the names of options that are places on disk. Others may
// hold what looks like a path, and is text: version_comment, or the subject of
// a certificate.
var pathWords = []string{"basename", "datadir", "dir", "directories", "directory", "dirs", "file", "filename", "files", "home", "path", "paths", "socket", "tmpdir"}

// isPathVariable says that a variable is a place on disk, by its name.
func isPathVariable(variable string) bool {
	words := strings.FieldsFunc(variable, func(r rune) bool { return r == '_' || r == '.' })
	return slices.ContainsFunc(words, func(w string) bool { return slices.Contains(pathWords, w) })
}

// requiredVariables must be known: a list of variables without them is not a server's.
var requiredVariables = []string{"datadir", "socket", "tmpdir", "log_error", "innodb_log_group_home_dir", "innodb_undo_directory"}

// IsolationArgs returns the options that point every path mysqld writes to into p. Paths
// are the live server's own variables that name places on disk (mysql.Paths).
func IsolationArgs(paths map[string]string, p WritablePaths) ([]string, error) {
	e := detectEngine(paths)
	for _, name := range requiredVariables {
		if _, ok := paths[name]; !ok {
			return nil, fmt.Errorf("isolate the temporary mysqld: variable %s of the live server is unknown", name)
		}
	}
	var out []string
	for _, name := range slices.Sorted(maps.Keys(e.outputPaths)) {
		out = append(out, formatOption(name, p.resolve(e.outputPaths[name])))
	}
	for _, name := range slices.Sorted(maps.Keys(e.pluginOutputPaths)) {
		if _, there := paths[name]; there {
			out = append(out, formatOption("loose_"+name, p.resolve(e.pluginOutputPaths[name])))
		}
	}
	return append(out, e.binlogOptions(paths, p)...), nil
}

// CheckIsolation says whether a private server could be kept from writing to the live
// server's paths. The kernel does that, whatever they are; where it cannot, each
// of them must be one that Seal moves.
func CheckIsolation(paths map[string]string) error {
	if _, err := IsolationArgs(paths, WritablePaths{Datadir: "/datadir", Work: "/rehearse", Socket: "/rehearse/mysqld.sock"}); err != nil {
		return err
	}
	if CheckConfined() == nil {
		return nil
	}
	return checkUnknownPaths(paths)
}

// checkUnknownPaths is a *PathError of a variable that is not known here, is a place by its
// name, and holds an absolute path.
func checkUnknownPaths(paths map[string]string) error {
	e := detectEngine(paths)
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		if value := paths[name]; isPathVariable(name) && containsAbsolutePath(value) && !e.knowsVariable(name) {
			return fmt.Errorf("isolate the temporary mysqld: %w", &PathError{name, value})
		}
	}
	return nil
}

func (p WritablePaths) resolve(place string) string {
	switch head, rest, _ := strings.Cut(place, "/"); head {
	case "D":
		return p.Datadir
	case "S":
		return p.Socket
	case "T":
		return p.tmpDir()
	case "W":
		return filepath.Join(p.Work, rest)
	}
	return place
}

// formatOption writes a variable as an option.
func formatOption(name, value string) string {
	return "--" + strings.ReplaceAll(name, "_", "-") + "=" + value
}

// containsAbsolutePath says that a value is an absolute path, or a list that holds one:
// tmpdir is separated by colons, innodb_directories by semicolons,
// innodb_redo_log_archive_dirs labels its directories.
func containsAbsolutePath(value string) bool {
	parts := strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(":;, ", r) })
	return slices.ContainsFunc(parts, filepath.IsAbs)
}
