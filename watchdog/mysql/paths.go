package mysql

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
)

// Paths returns every global variable that names a place on disk, as the
// server writes it: those known to, and any other whose value has an absolute
// path in it. Relative ones are relative to datadir. What a server without
// such options does not say is filled in, see FillDefaultPaths.
func (s *Server) Paths(ctx context.Context) (map[string]string, error) {
	return in(ctx, s, func(ss *session) (map[string]string, error) {
		rows, err := ss.query(ctx, "read path variables", "SHOW GLOBAL VARIABLES")
		if err != nil {
			return nil, err
		}
		out := map[string]string{}
		for _, r := range rows {
			name, value := r.text("Variable_name"), r.text("Value")
			if slices.Contains(ss.version.words().paths, name) || hasAbsolutePath(value) {
				out[name] = value
			}
		}
		FillDefaultPaths(out)
		return out, rows.err()
	})
}

// FillDefaultPaths names the files that a server has by default, where its variables
// do not. (Tried on MySQL 9.7.4, MariaDB 10.11.18 and 11.8.9.)
//   - MariaDB without relay_log says nothing of its relay logs: they lie in the
//     datadir, named after the pid file as far as its first dot.
//   - MySQL shows a relative pid_file as it was given.
//
// MariaDB does not tell a relay_log_index that is set without relay_log: it is taken to be the usual one.
func FillDefaultPaths(paths map[string]string) {
	datadir, pidFile := paths["datadir"], paths["pid_file"]
	if base, known := paths["relay_log_basename"]; known && base == "" && pidFile != "" {
		name, _, _ := strings.Cut(filepath.Base(pidFile), ".")
		base = filepath.Join(datadir, name+"-relay-bin")
		paths["relay_log_basename"], paths["relay_log_index"] = base, base+".index"
	}
	if pidFile != "" && !filepath.IsAbs(pidFile) {
		paths["pid_file"] = filepath.Join(datadir, pidFile)
	}
}

// hasAbsolutePath looks at each part of a list: tmpdir is separated by colons,
// innodb_directories by semicolons, innodb_redo_log_archive_dirs labels its.
func hasAbsolutePath(value string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(":;, ", r) }), filepath.IsAbs)
}
