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

// fileKind is a kind of server file that may be stored outside the datadir, such as redo logs.
type fileKind struct {
	variable string   // the server variable that sets the directory
	dir      string   // absolute, relative to the datadir, or empty for the datadir itself
	patterns []string // match the names of the files; see swap.ManagedDir.Patterns
	inClone  bool     // a clone contains such files, with more than a few bytes
}

// logNumberPattern matches the sequence number at the end of the name of a binary log or relay log.
const logNumberPattern = `\.\d{6,}`

// fileKinds returns the kinds of file, such as redo logs, that the server may store outside the datadir. It includes
// the kinds that a clone does not contain, because the old files of every kind are moved aside with the old datadir.
func fileKinds(paths map[string]string, channel string) []fileKind {
	dataHome := paths["innodb_data_home_dir"]
	// The manual gives this default, although MySQL 9.7.4 leaves the doublewrite files in the datadir.
	doublewriteDir := cmp.Or(paths["innodb_doublewrite_dir"], dataHome)

	kinds := []fileKind{
		{
			variable: "innodb_data_home_dir",
			dir:      dataHome,
			patterns: dataHomePatterns(paths),
			inClone:  true,
		},
		{
			variable: "innodb_log_group_home_dir",
			dir:      paths["innodb_log_group_home_dir"],
			patterns: []string{`#innodb_redo/`, `ib_logfile\d+`},
			inClone:  true,
		},
		{
			variable: "innodb_undo_directory",
			dir:      paths["innodb_undo_directory"],
			patterns: []string{`undo_?\d{3}`, `undo_\d+_trunc\.log`, `.+\.ibu`},
			inClone:  true,
		},
		{
			variable: "innodb_doublewrite_dir",
			dir:      doublewriteDir,
			patterns: []string{`#ib_\d+_\d+\.b?dblwr`},
		},
		{
			variable: "aria_log_dir_path",
			dir:      paths["aria_log_dir_path"],
			patterns: []string{`aria_log_control`, `aria_log\.\d{8}`},
			inClone:  true,
		},
	}

	kinds = append(kinds, logFileKinds("log_bin", paths, "")...)
	kinds = append(kinds, logFileKinds("relay_log", paths, "")...)
	if channel != "" {
		kinds = append(kinds, logFileKinds("relay_log", paths, "-"+channel)...)
	}
	return kinds
}

// dataHomePatterns returns patterns for the files in innodb_data_home_dir. These are the system tablespace, the
// temporary tablespace, and the buffer pool dump, which the server first writes with the suffix .incomplete.
func dataHomePatterns(paths map[string]string) []string {
	patterns := []string{`ib_buffer_pool`, `ib_buffer_pool\.incomplete`}
	dump := filepath.Clean(paths["innodb_buffer_pool_filename"])
	if dump != "ib_buffer_pool" && !strings.HasPrefix(dump, ".") && !strings.ContainsRune(dump, '/') {
		patterns = append(patterns, regexp.QuoteMeta(dump), regexp.QuoteMeta(dump+".incomplete"))
	}

	systemFiles := dataFileNames(paths["innodb_data_file_path"])
	temporaryFiles := dataFileNames(paths["innodb_temp_data_file_path"])
	for _, name := range append(systemFiles, temporaryFiles...) {
		if !strings.ContainsRune(name, '/') {
			patterns = append(patterns, regexp.QuoteMeta(name))
		}
	}
	return patterns
}

// dataFileNames returns the file names in a list such as ibdata1:50M;ibdata2:50M:autoextend.
func dataFileNames(list string) []string {
	var names []string
	for file := range strings.SplitSeq(list, ";") {
		if name, _, _ := strings.Cut(file, ":"); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// logFileKinds returns the directories and name patterns of the binary logs or relay logs: one fileKind for the log
// files, and one for their index. It returns nil if the log is disabled. logType is "log_bin" or "relay_log".
// channelSuffix is what a named replication channel adds to the file names.
//
// MariaDB keeps the GTID state of its binary log in .state and, since 11.4, a GTID index of each file in .idx. The
// files .~rec~ and .index_crash_safe exist only briefly.
func logFileKinds(logType string, paths map[string]string, channelSuffix string) []fileKind {
	basename := paths[logType+"_basename"]
	if basename == "" {
		return nil
	}
	index := cmp.Or(paths[logType+"_index"], basename+".index")

	logStem := regexp.QuoteMeta(filepath.Base(basename) + channelSuffix)
	indexExt := filepath.Ext(index)
	indexStem := regexp.QuoteMeta(strings.TrimSuffix(filepath.Base(index), indexExt) + channelSuffix)
	return []fileKind{
		{
			variable: logType + "_basename",
			dir:      filepath.Dir(basename),
			patterns: []string{logStem + logNumberPattern + `(\.idx)?`, logStem + `\.state`},
		},
		{
			variable: logType + "_index",
			dir:      filepath.Dir(index),
			patterns: []string{indexStem + regexp.QuoteMeta(indexExt), indexStem + `\.~rec~`, indexStem + `\.index_crash_safe`},
		},
	}
}

// ChangedPath compares two readings of the server variables that locate its data and logs. It returns a message about
// the first variable that differs, or "" if none does.
func ChangedPath(before, now map[string]string) string {
	for _, variable := range []string{
		"innodb_data_home_dir", "innodb_data_file_path", "innodb_log_group_home_dir", "innodb_undo_directory",
		"innodb_doublewrite_dir", "aria_log_dir_path", "log_bin_basename", "log_bin_index", "relay_log_basename",
		"relay_log_index", "relay_log_info_file",
	} {
		if before[variable] != now[variable] {
			return fmt.Sprintf("%s is now %q (was %q)", variable, now[variable], before[variable])
		}
	}
	return ""
}

// CheckSupported returns a *datadir.LayoutError if the server stores its relay_log_info_file outside the datadir, or
// if its system tablespace cannot be identified. MariaDB does not report its master_info_file, so one outside the
// datadir goes unnoticed.
func CheckSupported(liveDatadir string, paths map[string]string) error {
	const infoFile = "relay_log_info_file"
	if !isSameDir(absolutePath(liveDatadir, filepath.Dir(paths[infoFile])), liveDatadir) {
		return &datadir.LayoutError{Reason: fmt.Sprintf("%s is stored outside the datadir, at %s", infoFile, paths[infoFile])}
	}

	const dataFiles = "innodb_data_file_path"
	for i, name := range dataFileNames(paths[dataFiles]) {
		if i == 0 && name != datadir.SystemTablespace || strings.ContainsRune(name, '/') {
			return &datadir.LayoutError{Reason: fmt.Sprintf("%s is %s: the first file must be %s, and no file name may include a directory",
				dataFiles, paths[dataFiles], datadir.SystemTablespace)}
		}
	}

	return datadir.CheckSystemTablespace(service.DataHomeDir(liveDatadir, paths))
}

// CheckTablespaceDirs returns a *datadir.LayoutError unless every tablespace is in a directory that MySQL scans for
// tablespaces. Otherwise neither the clone nor later replicated statements could use it. MariaDB has no such list of
// directories.
func CheckTablespaceDirs(flavor string, paths map[string]string, tablespaces []string) error {
	if flavor != "mysql" {
		return nil
	}

	scannedDirs := append(strings.Split(paths["innodb_directories"], ";"), paths["innodb_undo_directory"], paths["innodb_data_home_dir"])
	for _, path := range tablespaces {
		containsPath := func(dir string) bool {
			dir = strings.Trim(strings.TrimSpace(dir), `"'`)
			return filepath.IsAbs(dir) && strings.HasPrefix(path, strings.TrimSuffix(filepath.Clean(dir), "/")+"/")
		}
		if !slices.ContainsFunc(scannedDirs, containsPath) {
			return &datadir.LayoutError{Reason: fmt.Sprintf("%s is outside the directories in the recipient's innodb_directories", path)}
		}
	}
	return nil
}

// plainChannelName matches the channel names that the server puts into file names unchanged.
var plainChannelName = regexp.MustCompile(`^[a-z0-9_]*$`)

// ExternalDirs returns the directories in which a rebuild must replace the server's files one by one. These are the
// directories outside the datadir that hold some of its data or logs. If the datadir is a mount point, it is included
// too, as the first element. paths holds the server's path variables, and channel is the name of its replication
// channel. The error is a *datadir.LayoutError if the server's files cannot be identified or moved.
func ExternalDirs(staging datadir.StagingArea, paths map[string]string, channel string) ([]swap.ManagedDir, error) {
	if err := CheckSupported(staging.Live.Path, paths); err != nil {
		return nil, err
	}

	var dirs []swap.ManagedDir
	if staging.IsInsideDatadir() {
		if err := checkStagingAreaIgnored(paths); err != nil {
			return nil, err
		}
		dirs = append(dirs, swap.DatadirAsManagedDir(staging))
	}

	for _, kind := range fileKinds(paths, channel) {
		path := absolutePath(staging.Live.Path, kind.dir)
		if isSameDir(path, staging.Live.Path) {
			continue
		}
		if !plainChannelName.MatchString(channel) {
			return nil, &datadir.LayoutError{Reason: fmt.Sprintf("%s points outside the datadir, to %s, where resilver cannot identify the files of replication channel %q",
				kind.variable, path, channel)}
		}

		dir, err := swap.InspectExternalDir(staging, path, kind.patterns)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", kind.variable, err)
		}
		if dirs, err = mergeDir(dirs, dir); err != nil {
			return nil, err
		}
	}
	return dirs, nil
}

// checkStagingAreaIgnored returns a *datadir.LayoutError if MariaDB would treat a staging area inside its datadir as a
// schema, because ignore_db_dirs does not list it. mariadb-upgrade would fail on that schema, and backups would include
// it. MySQL always passes: it has no ignore_db_dirs, and ignores all hidden directories.
func checkStagingAreaIgnored(paths map[string]string) error {
	const variable = "ignore_db_dirs"
	ignored, hasVariable := paths[variable]
	if hasVariable && !slices.Contains(strings.Split(ignored, ","), datadir.NameInnerStagingArea) {
		return &datadir.LayoutError{Reason: fmt.Sprintf("the datadir is a mount point, so clones are staged in its subdirectory %s, which mysqld would treat as a schema: add %s=%s to the option file and restart mysqld",
			datadir.NameInnerStagingArea, variable, datadir.NameInnerStagingArea)}
	}
	return nil
}

// mergeDir appends newDir to dirs. If dirs already has that directory, mergeDir instead adds newDir's patterns to the
// existing element. It fails if dirs has the same directory under another path.
func mergeDir(dirs []swap.ManagedDir, newDir swap.ManagedDir) ([]swap.ManagedDir, error) {
	for i := range dirs {
		known := dirs[i].Dir
		switch {
		case known == newDir.Dir:
			dirs[i].Patterns = append(dirs[i].Patterns, newDir.Patterns...)
			return dirs, nil
		case known.Same(newDir.Dir):
			return nil, &datadir.LayoutError{Reason: fmt.Sprintf("%s and %s are the same directory", known.Path, newDir.Dir.Path)}
		}
	}
	return append(dirs, newDir), nil
}

// absolutePath cleans the value of a path variable, and resolves a relative one against the datadir.
func absolutePath(liveDatadir, path string) string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(liveDatadir, path)
	}
	return filepath.Clean(path)
}

// isSameDir reports whether both paths exist, and are equal after resolving symbolic links.
func isSameDir(a, b string) bool {
	resolvedA, errA := filepath.EvalSymlinks(a)
	resolvedB, errB := filepath.EvalSymlinks(b)
	return errA == nil && errB == nil && resolvedA == resolvedB
}

// ChannelOf returns the name of the server's replication channel, or "" for the default channel or none.
func ChannelOf(obs state.Observation) string {
	if source := obs.Source(); source != nil {
		return source.Channel
	}
	return ""
}

// ExternalBinlogDir returns the directory of the binary logs and the file name of their index. Both are empty if the
// binary logs are in the datadir or disabled.
func ExternalBinlogDir(staging datadir.StagingArea, paths map[string]string) (dir, index string) {
	basename := paths["log_bin_basename"]
	if basename == "" || isSameDir(filepath.Dir(basename), staging.Live.Path) {
		return "", ""
	}
	return filepath.Dir(basename), filepath.Base(cmp.Or(paths["log_bin_index"], basename+".index"))
}

// SpaceRequirement is the free space that a clone needs in a directory on another file system than the datadir's.
type SpaceRequirement struct {
	Dir   datadir.Ref
	Bytes int64
}

// SpaceRequirements estimates the space that a clone needs on file systems other than the datadir's. Old and new files
// will exist there side by side. The donor does not report the size of its files, so the estimate is the size of the
// local ones. The space is checked again before any file is copied there. paths holds the server's path variables, and
// channel is the name of its replication channel.
func SpaceRequirements(staging datadir.StagingArea, paths map[string]string, channel string) ([]SpaceRequirement, error) {
	var requirements []SpaceRequirement
	for _, kind := range fileKinds(paths, channel) {
		path := absolutePath(staging.Live.Path, kind.dir)
		if !kind.inClone || isSameDir(path, staging.Live.Path) {
			continue
		}

		dir, err := swap.InspectExternalDir(staging, path, kind.patterns)
		if err != nil {
			return nil, err
		}
		if requirements, err = AddSpaceRequirement(requirements, staging, dir); err != nil {
			return nil, err
		}
	}
	return requirements, nil
}

// AddSpaceRequirement appends the size of the server's files in dir, unless dir is on the datadir's file system.
func AddSpaceRequirement(requirements []SpaceRequirement, staging datadir.StagingArea, dir swap.ManagedDir) ([]SpaceRequirement, error) {
	if dir.Dir.Dev == staging.Live.Dev {
		return requirements, nil
	}
	size, err := dir.TotalSize(datadir.CopySize)
	return append(requirements, SpaceRequirement{dir.Dir, size}), err
}
