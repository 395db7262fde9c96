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

// ConfiguredEntries are the entries inside the datadir that the server's options name and that
// a copy would lack, as datadir.ApplyOwnership takes them: directories for logs and
// temporary files, certificates, keys. Paths are the live server's variables, and
// options what its option files say now, which the next start goes by. written
// tells of a variable that the server only writes there.
func ConfiguredEntries(live string, paths map[string]string, options []string, written func(variable string) bool) []string {
	found := map[string]bool{}
	look := func(variable, value string, known bool) {
		if variable == "ignore_db_dirs" { // which are no schemas, and maybe resilver's
			return
		}
		for _, part := range strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(":;,", r) }) {
			if rel := relativeToDatadir(live, paths["datadir"], part, known); rel != "" {
				for _, entry := range preservePatterns(live, rel, written(variable)) {
					found[entry] = true
				}
			}
		}
	}
	for variable, value := range paths {
		look(variable, value, true)
	}
	for _, option := range options {
		name, value, _ := strings.Cut(strings.TrimPrefix(option, "--"), "=")
		variable := strings.TrimPrefix(strings.ReplaceAll(name, "-", "_"), "loose_")
		_, known := paths[variable]
		look(variable, value, known)
	}
	return slices.Sorted(maps.Keys(found))
}

// relativeToDatadir is a path relative to the datadir, empty where it does not lead into it. A
// relative one counts only of a variable that is known to be a path.
func relativeToDatadir(live, named, path string, known bool) string {
	if !filepath.IsAbs(path) {
		if !known {
			return ""
		}
		path = filepath.Join(live, path)
	}
	for _, root := range []string{live, filepath.Clean(named)} {
		rel, err := filepath.Rel(root, path)
		// The server makes what begins with # itself.
		if err == nil && rel != "." && rel != ".." && !strings.HasPrefix(rel, "../") && !strings.HasPrefix(rel, "#") {
			return rel
		}
	}
	return ""
}

// preservePatterns are what a copy needs of one: the directory to write to, or a file, or
// all files of a directory.
func preservePatterns(live, rel string, written bool) []string {
	info, err := os.Lstat(filepath.Join(live, rel))
	isDir := err == nil && info.IsDir()
	switch {
	case isDir && written:
		return []string{rel + "/"}
	case isDir:
		return []string{rel + "/", rel + "/*"}
	case written && strings.ContainsRune(rel, '/'):
		return []string{filepath.Dir(rel) + "/"}
	case written, err != nil, info.Mode()&os.ModeSocket != 0:
		return nil
	}
	return []string{filepath.Join(filepath.Dir(rel), quote.Glob(filepath.Base(rel)))}
}

// uncheckableDirs are directories that look otherwise from within the sidecar's unit
// (PrivateTmp=, ProtectHome=), or that only the server's unit makes at its start.
var uncheckableDirs = []string{"/tmp/", "/var/tmp/", "/home/", "/root/", "/run/", "/var/run/"}

// CheckConfiguredDirs names an option that was changed in the option files since the server was
// started, and sends it to a directory outside the datadir that is not there: the
// next start would fail, though a rehearsal, which writes elsewhere, would not. It
// is a *datadir.LayoutError.
func CheckConfiguredDirs(live string, paths map[string]string, options []string, written func(variable string) bool) error {
	for _, option := range options {
		name, value, _ := strings.Cut(strings.TrimPrefix(option, "--"), "=")
		variable := strings.TrimPrefix(strings.ReplaceAll(name, "-", "_"), "loose_")
		now, known := paths[variable]
		if !known || value == now || !written(variable) || !filepath.IsAbs(value) || relativeToDatadir(live, paths["datadir"], value, true) != "" {
			continue
		}
		for dir := range strings.SplitSeq(value, ":") {
			if slices.ContainsFunc(uncheckableDirs, func(top string) bool { return strings.HasPrefix(dir+"/", top) }) {
				continue
			}
			if !strings.HasSuffix(variable, "dir") {
				dir = filepath.Dir(dir)
			}
			if _, err := os.Stat(dir); err != nil {
				return &datadir.LayoutError{Reason: fmt.Sprintf("the option files set %s, but %s does not exist, so mysqld would not start: create the directory or correct the option", option, dir)}
			}
		}
	}
	return nil
}
