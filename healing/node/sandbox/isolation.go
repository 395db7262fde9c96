package sandbox

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// WritablePaths are the only paths to which a temporary mysqld may write.
type WritablePaths struct {
	Datadir string
	Work    string // the directory for the error log, the pid file and temporary files
	Socket  string // inside Work, unless that path would be too long
}

func (p WritablePaths) tmpDir() string { return filepath.Join(p.Work, "tmp") }

func (p WritablePaths) errorLog() string { return filepath.Join(p.Work, "mysqld.err") }

// PathError names a path of the live server to which a temporary mysqld might write. The safety check staging-place
// shows it.
type PathError struct{ Variable, Value string }

func (e *PathError) Error() string {
	return fmt.Sprintf("option %s is %s: the test-start of a clone could write to this path of the live mysqld, because no kernel sandbox is available (Landlock, Linux 5.19); set the option to a relative path inside the datadir and restart mysqld", e.Variable, e.Value)
}

// pathWords occur in the names of variables that are file system paths. Other variables may hold text that only looks
// like a path, such as version_comment or the subject of a certificate.
var pathWords = []string{
	"basename", "datadir", "dir", "directories", "directory", "dirs", "file", "filename", "files", "home", "path",
	"paths", "socket", "tmpdir",
}

// hasPathLikeName reports whether the name of a server variable suggests that its value is a file system path.
func hasPathLikeName(variable string) bool {
	words := strings.FieldsFunc(variable, func(r rune) bool { return r == '_' || r == '.' })
	return slices.ContainsFunc(words, func(w string) bool { return slices.Contains(pathWords, w) })
}

// requiredVariables exist in every server. A list of path variables that lacks one is incomplete.
var requiredVariables = []string{"datadir", "socket", "tmpdir", "log_error", "innodb_log_group_home_dir", "innodb_undo_directory"}

// IsolationArgs returns the options that keep a temporary mysqld from writing to the live server's files. They redirect
// each of mysqld's output paths to a location that the parameter writable names. paths holds the live server's path
// variables (mysql.Paths).
func IsolationArgs(paths map[string]string, writable WritablePaths) ([]string, error) {
	engine := detectEngine(paths)
	for _, name := range requiredVariables {
		if _, ok := paths[name]; !ok {
			return nil, fmt.Errorf("isolate the temporary mysqld: variable %s of the live server is unknown", name)
		}
	}

	var args []string
	for _, name := range slices.Sorted(maps.Keys(engine.outputPaths)) {
		args = append(args, formatOption(name, writable.resolve(engine.outputPaths[name])))
	}
	for _, name := range slices.Sorted(maps.Keys(engine.pluginOutputPaths)) {
		if _, hasPlugin := paths[name]; hasPlugin {
			args = append(args, formatOption("loose_"+name, writable.resolve(engine.pluginOutputPaths[name])))
		}
	}
	return append(args, engine.binlogOptions(paths, writable)...), nil
}

// CheckIsolation returns nil if a temporary mysqld can be kept from writing to the live server's files. paths holds the
// live server's path variables. Landlock, the Linux file system sandbox, protects any path. If it is unavailable, every
// absolute path in those variables must be either redirected by [IsolationArgs] or known to be only read.
func CheckIsolation(paths map[string]string) error {
	example := WritablePaths{Datadir: "/datadir", Work: "/rehearse", Socket: "/rehearse/mysqld.sock"}
	if _, err := IsolationArgs(paths, example); err != nil {
		return err
	}
	if CheckLandlock() == nil {
		return nil
	}
	return checkUnknownPaths(paths)
}

// checkUnknownPaths returns a [PathError] if one of the live server's variables (paths) holds an absolute path that a
// temporary mysqld might write to. That is assumed of every variable that is named like a path, but is in none of this
// package's lists of path variables.
func checkUnknownPaths(paths map[string]string) error {
	engine := detectEngine(paths)
	for _, name := range slices.Sorted(maps.Keys(paths)) {
		value := paths[name]
		if hasPathLikeName(name) && containsAbsolutePath(value) && !engine.knowsPathVariable(name) {
			return fmt.Errorf("isolate the temporary mysqld: %w", &PathError{name, value})
		}
	}
	return nil
}

// resolve replaces a leading $DATADIR, $SOCKET, $TMPDIR or $WORK in value with the corresponding path of the temporary
// mysqld. Only $WORK may be followed by a file name. Any other value is returned unchanged.
func (p WritablePaths) resolve(value string) string {
	placeholder, rest, _ := strings.Cut(value, "/")
	switch placeholder {
	case "$DATADIR":
		return p.Datadir
	case "$SOCKET":
		return p.Socket
	case "$TMPDIR":
		return p.tmpDir()
	case "$WORK":
		return filepath.Join(p.Work, rest)
	}
	return value
}

// formatOption returns the command-line option that sets a server variable.
func formatOption(name, value string) string {
	return "--" + strings.ReplaceAll(name, "_", "-") + "=" + value
}

// containsAbsolutePath reports whether value is an absolute path, or a list that contains one. Colons separate the
// entries of tmpdir, semicolons those of innodb_directories, and innodb_redo_log_archive_dirs has label:path entries.
func containsAbsolutePath(value string) bool {
	parts := strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(":;, ", r) })
	return slices.ContainsFunc(parts, filepath.IsAbs)
}
