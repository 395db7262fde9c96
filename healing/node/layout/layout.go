package layout

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/service"
	"resilver/healing/node/swap"
	"resilver/watchdog/state"
)

// fileKind is a kind of the server's files that may lie outside the datadir.
type fileKind struct {
	variable string
	dir      string   // empty, or relative to the datadir, or anywhere
	patterns []string // names of entries that are the server's, as swap.ManagedDir has them
	inClone  bool     // a copy brings them along, more than a few bytes
}

// logNumberPattern is how log files are numbered.
const logNumberPattern = `\.\d{6,}`

// fileKinds are those of a server, by its variables. The old entries of each go
// with the old datadir, also where a copy brings none.
func fileKinds(paths map[string]string, channel string) []fileKind {
	home, doublewrite := paths["innodb_data_home_dir"], paths["innodb_doublewrite_dir"]
	if doublewrite == "" {
		doublewrite = home // by the manual; 9.7.4 leaves them in the datadir
	}
	out := []fileKind{
		{"innodb_data_home_dir", home, dataHomePatterns(paths), true},
		{"innodb_log_group_home_dir", paths["innodb_log_group_home_dir"], []string{`#innodb_redo/`, `ib_logfile\d+`}, true},
		{"innodb_undo_directory", paths["innodb_undo_directory"], []string{`undo_?\d{3}`, `undo_\d+_trunc\.log`, `.+\.ibu`}, true},
		{"innodb_doublewrite_dir", doublewrite, []string{`#ib_\d+_\d+\.b?dblwr`}, false},
		{"aria_log_dir_path", paths["aria_log_dir_path"], []string{`aria_log_control`, `aria_log\.\d{8}`}, true},
	}
	out = append(out, logFileKinds("log_bin", paths, "")...)
	out = append(out, logFileKinds("relay_log", paths, "")...)
	if channel != "" {
		out = append(out, logFileKinds("relay_log", paths, "-"+channel)...)
	}
	return out
}

// dataHomePatterns are what lies in innodb_data_home_dir: the system and the
// temporary tablespace, and the dump of the buffer pool, which is written under
// another name first.
func dataHomePatterns(paths map[string]string) []string {
	out := []string{`ib_buffer_pool`, `ib_buffer_pool\.incomplete`}
	if name := filepath.Clean(paths["innodb_buffer_pool_filename"]); name != "ib_buffer_pool" && !strings.HasPrefix(name, ".") && !strings.ContainsRune(name, '/') {
		out = append(out, regexp.QuoteMeta(name), regexp.QuoteMeta(name+".incomplete"))
	}
	for _, name := range append(dataFileNames(paths["innodb_data_file_path"]), dataFileNames(paths["innodb_temp_data_file_path"])...) {
		if !strings.ContainsRune(name, '/') {
			out = append(out, regexp.QuoteMeta(name))
		}
	}
	return out
}

// dataFileNames are the names in a list such as ibdata1:50M;ibdata2:50M:autoextend.
func dataFileNames(list string) []string {
	var out []string
	for file := range strings.SplitSeq(list, ";") {
		if name, _, _ := strings.Cut(file, ":"); name != "" {
			out = append(out, name)
		}
	}
	return out
}

// logFileKinds are the files of a binary or relay log and of its index. Of MariaDB's
// binary log .state holds the GTID state, and from 11.4 on .idx of each file
// where its GTIDs are; .~rec~ and .index_crash_safe exist for moments.
func logFileKinds(kind string, paths map[string]string, suffix string) []fileKind {
	base, index := paths[kind+"_basename"], paths[kind+"_index"]
	if base == "" {
		return nil
	}
	if index == "" {
		index = base + ".index"
	}
	name := regexp.QuoteMeta(filepath.Base(base) + suffix)
	ext := filepath.Ext(index)
	stem := regexp.QuoteMeta(strings.TrimSuffix(filepath.Base(index), ext) + suffix)
	return []fileKind{
		{kind + "_basename", filepath.Dir(base), []string{name + logNumberPattern + `(\.idx)?`, name + `\.state`}, false},
		{kind + "_index", filepath.Dir(index), []string{stem + regexp.QuoteMeta(ext), stem + `\.~rec~`, stem + `\.index_crash_safe`}, false},
	}
}

// ChangedPath names a place of the data or the logs that is another now, empty for
// none.
func ChangedPath(was, now map[string]string) string {
	for _, name := range []string{"innodb_data_home_dir", "innodb_data_file_path", "innodb_log_group_home_dir", "innodb_undo_directory", "innodb_doublewrite_dir",
		"aria_log_dir_path", "log_bin_basename", "log_bin_index", "relay_log_basename", "relay_log_index", "relay_log_info_file"} {
		if was[name] != now[name] {
			return fmt.Sprintf("%s is now %q (was %q)", name, now[name], was[name])
		}
	}
	return ""
}

// CheckSupported refuses a server that has elsewhere what must lie in its datadir, or a
// system tablespace that cannot be told.
// MariaDB does not tell its master_info_file, so one that lies elsewhere is not noticed.
func CheckSupported(live string, paths map[string]string) error {
	const info, list = "relay_log_info_file", "innodb_data_file_path"
	if !isSameDir(absolutePath(live, filepath.Dir(paths[info])), live) {
		return &datadir.LayoutError{Reason: fmt.Sprintf("%s is stored outside the datadir, at %s", info, paths[info])}
	}
	for i, name := range dataFileNames(paths[list]) {
		if i == 0 && name != datadir.SystemTablespace || strings.ContainsRune(name, '/') {
			return &datadir.LayoutError{Reason: fmt.Sprintf("%s is %s: the first file must be %s, and no file name may include a directory", list, paths[list], datadir.SystemTablespace)}
		}
	}
	return datadir.CheckSystemTablespace(service.DataHomeDir(live, paths))
}

// plainChannelName is a channel's name that file names hold as it is.
var plainChannelName = regexp.MustCompile(`^[a-z0-9_]*$`)

// ExternalDirs finds the directories outside the datadir that hold some of the
// server's data or logs; the datadir comes first where it is moved like them.
// What cannot be told apart or moved is a *datadir.LayoutError.
func ExternalDirs(p datadir.StagingArea, paths map[string]string, channel string) ([]swap.ManagedDir, error) {
	if err := CheckSupported(p.Live.Path, paths); err != nil {
		return nil, err
	}
	var out []swap.ManagedDir
	if p.Inside() {
		if err := checkStagingAreaIgnored(paths); err != nil {
			return nil, err
		}
		out = append(out, swap.WholeDatadir(p))
	}
	for _, r := range fileKinds(paths, channel) {
		dir := absolutePath(p.Live.Path, r.dir)
		if isSameDir(dir, p.Live.Path) {
			continue
		}
		if !plainChannelName.MatchString(channel) {
			return nil, &datadir.LayoutError{Reason: fmt.Sprintf("%s points outside the datadir, to %s, where resilver cannot identify the files of replication channel %q", r.variable, dir, channel)}
		}
		o, err := swap.Find(p, dir, r.patterns)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", r.variable, err)
		}
		if out, err = mergeDir(out, o); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// checkStagingAreaIgnored wants MariaDB to take no directory of resilver's in its datadir for a
// schema: mariadb-upgrade fails at one, and a backup carries it along. MySQL
// has no such variable, and takes no hidden directory for anything.
func checkStagingAreaIgnored(paths map[string]string) error {
	const variable = "ignore_db_dirs"
	names, is := paths[variable]
	if is && !slices.Contains(strings.Split(names, ","), datadir.NameExternalArea) {
		return &datadir.LayoutError{Reason: fmt.Sprintf("the datadir is a mount point, so clones are staged in its subdirectory %s, which mysqld would treat as a schema: add %s=%s to the option file and restart mysqld", datadir.NameExternalArea, variable, datadir.NameExternalArea)}
	}
	return nil
}

// mergeDir adds a directory, or what is the server's in one that is known.
func mergeDir(all []swap.ManagedDir, o swap.ManagedDir) ([]swap.ManagedDir, error) {
	for i := range all {
		switch known := all[i].Dir; {
		case known == o.Dir:
			all[i].Patterns = append(all[i].Patterns, o.Patterns...)
			return all, nil
		case known.Same(o.Dir):
			return nil, &datadir.LayoutError{Reason: fmt.Sprintf("%s and %s are the same directory", known.Path, o.Dir.Path)}
		}
	}
	return append(all, o), nil
}

// absolutePath makes a path of the server's absolute.
func absolutePath(live, path string) string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(live, path)
	}
	return filepath.Clean(path)
}

// isSameDir says whether both paths lead to one directory, links or not.
func isSameDir(a, b string) bool {
	realA, errA := filepath.EvalSymlinks(a)
	realB, errB := filepath.EvalSymlinks(b)
	return errA == nil && errB == nil && realA == realB
}

// ChannelOf is the channel that the server replicates through.
func ChannelOf(obs state.Observation) string {
	if src := obs.Source(); src != nil {
		return src.Channel
	}
	return ""
}

// ExternalBinlogDir is the directory of the binary logs where that is not the datadir, and the
// name of their index.
func ExternalBinlogDir(p datadir.StagingArea, paths map[string]string) (dir, index string) {
	base := paths["log_bin_basename"]
	if base == "" || isSameDir(filepath.Dir(base), p.Live.Path) {
		return "", ""
	}
	return filepath.Dir(base), filepath.Base(cmp.Or(paths["log_bin_index"], base+".index"))
}
