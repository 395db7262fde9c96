package layout

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
)

// ConfiguredEntries returns the entries in the datadir that the server's configuration refers to and that a clone
// would lack, such as certificates, keys, and directories for logs and temporary files. The result is a list of
// file name patterns, with which datadir.ApplyOwnership copies those entries into the clone.
//
// paths holds the running server's variables. options holds the current content of its option files, which applies at
// the next start. isOutputPath reports whether the server only writes to the path in a variable.
func ConfiguredEntries(liveDatadir string, paths map[string]string, options []string, isOutputPath func(variable string) bool) []string {
	patterns := map[string]bool{}
	isSeparator := func(r rune) bool { return strings.ContainsRune(":;,", r) }
	addPatterns := func(variable, value string, isPathVariable bool) {
		if variable == "ignore_db_dirs" {
			return // these directories are not schemas, and may include resilver's staging area
		}
		for _, path := range strings.FieldsFunc(value, isSeparator) {
			relative := relativeToDatadir(liveDatadir, paths["datadir"], path, isPathVariable)
			if relative == "" {
				continue
			}
			for _, pattern := range preservePatterns(liveDatadir, relative, isOutputPath(variable)) {
				patterns[pattern] = true
			}
		}
	}

	for variable, value := range paths {
		addPatterns(variable, value, true)
	}
	for _, option := range options {
		variable, value := splitOption(option)
		_, isPathVariable := paths[variable]
		addPatterns(variable, value, isPathVariable)
	}
	return slices.Sorted(maps.Keys(patterns))
}

// splitOption converts an option such as --loose-log-error=x to the name of its variable, log_error, and its value.
func splitOption(option string) (variable, value string) {
	name, value, _ := strings.Cut(strings.TrimPrefix(option, "--"), "=")
	return strings.TrimPrefix(strings.ReplaceAll(name, "-", "_"), "loose_"), value
}

// relativeToDatadir converts path, the value of a server variable, to a path relative to the datadir. It returns "" if
// path is not below the datadir. It tries two spellings of the datadir: liveDatadir, which has its symbolic links
// resolved, and reportedDatadir, which is @@datadir. A relative value counts as a path only if the parameter
// isPathVariable is true. The result is also "" for a name that begins with #, because the server creates those itself.
func relativeToDatadir(liveDatadir, reportedDatadir, path string, isPathVariable bool) string {
	if !filepath.IsAbs(path) {
		if !isPathVariable {
			return ""
		}
		path = filepath.Join(liveDatadir, path)
	}

	for _, root := range []string{liveDatadir, filepath.Clean(reportedDatadir)} {
		relative, err := filepath.Rel(root, path)
		isBelowRoot := err == nil && relative != "." && relative != ".." && !strings.HasPrefix(relative, "../")
		if isBelowRoot && !strings.HasPrefix(relative, "#") {
			return relative
		}
	}
	return ""
}

// preservePatterns returns the file name patterns of what a rebuild must carry over into a clone for one path in
// mysqld's configuration. relativePath is that path, relative to the datadir. If it is for the server's output
// (isOutput), the clone needs only an empty directory. Otherwise the clone needs the file, or the directory with all
// its files.
func preservePatterns(liveDatadir, relativePath string, isOutput bool) []string {
	info, err := os.Lstat(filepath.Join(liveDatadir, relativePath))
	isDir := err == nil && info.IsDir()

	switch {
	case isDir && isOutput:
		return []string{relativePath + "/"}
	case isDir:
		return []string{relativePath + "/", relativePath + "/*"}
	case isOutput && strings.ContainsRune(relativePath, '/'):
		return []string{filepath.Dir(relativePath) + "/"}
	case isOutput, err != nil, info.Mode()&os.ModeSocket != 0:
		return nil
	}
	return []string{filepath.Join(filepath.Dir(relativePath), quote.Glob(filepath.Base(relativePath)))}
}

// uncheckableDirs may have other contents for the sidecar than for mysqld. The sidecar's systemd unit hides some of
// them (PrivateTmp=, ProtectHome=). In the others, mysqld's unit creates directories only when it starts.
var uncheckableDirs = []string{"/tmp/", "/var/tmp/", "/home/", "/root/", "/run/", "/var/run/"}

// CheckConfiguredDirs returns a *datadir.LayoutError if mysqld's next start would fail because a directory outside the
// datadir is missing. It checks the output paths that have been changed in the option files since the server started.
// The temporary mysqld that validates a clone does not detect this problem, because it writes elsewhere. The parameter
// paths holds the running server's variables. The parameter options holds the current content of its option files.
// isOutputPath reports whether a variable names a path that the server writes to.
func CheckConfiguredDirs(liveDatadir string, paths map[string]string, options []string, isOutputPath func(variable string) bool) error {
	for _, option := range options {
		variable, value := splitOption(option)
		runningValue, isPathVariable := paths[variable]
		if !isPathVariable || value == runningValue || !isOutputPath(variable) {
			continue
		}
		if !filepath.IsAbs(value) || relativeToDatadir(liveDatadir, paths["datadir"], value, true) != "" {
			continue
		}

		for dir := range strings.SplitSeq(value, ":") {
			if slices.ContainsFunc(uncheckableDirs, func(prefix string) bool { return strings.HasPrefix(dir+"/", prefix) }) {
				continue
			}
			if !strings.HasSuffix(variable, "dir") {
				dir = filepath.Dir(dir) // the variable names a file
			}
			if _, err := os.Stat(dir); err != nil {
				return &datadir.LayoutError{Reason: fmt.Sprintf("the option files set %s, but %s does not exist, so mysqld would not start: create the directory or correct the option", option, dir)}
			}
		}
	}
	return nil
}
