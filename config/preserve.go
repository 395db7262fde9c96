package config

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// dataFileSamples are typical names of files that belong to one particular datadir: tablespaces, redo, undo and binary
// logs, and positions in them.
var dataFileSamples = []string{
	"ibdata1", "ibtmp1", "mysql.ibd", "ib_logfile0", "ib_logfile1", "#ib_redo1", "#ib_16384_0.dblwr", "undo001", "undo_001",
	"aria_log.00000001", "aria_log_control", "binlog.000001", "binlog.index", "mysql-bin.000001", "relay-bin.000001", "relay-bin.index",
	"master.info", "relay-log.info", "multi-master.info", "gtid_slave_pos.frm", "tc.log", "ib_buffer_pool",
}

var (
	// logOrTablespaceSuffix matches a binary or relay log with any base name, and a tablespace.
	logOrTablespaceSuffix = regexp.MustCompile(`\.([0-9]{6,}|index|ibd|state)$`)
	// logBaseSuffix matches the customary base names of such logs.
	logBaseSuffix = regexp.MustCompile(`(bin|log)$`)
)

// matchingDataFile returns the name of a typical mysqld data file that pattern would match, or "" if there is none.
// pattern is an entry of the configuration key rebuild.preserve, which lists the files that a rebuild keeps.
func matchingDataFile(pattern string) string {
	if logOrTablespaceSuffix.MatchString(pattern) {
		return pattern
	}

	prefix := pattern
	if i := strings.IndexAny(prefix, `*?[\`); i >= 0 {
		prefix = prefix[:i]
	}
	names := dataFileSamples
	if base, endsWithDot := strings.CutSuffix(prefix, "."); endsWithDot || logBaseSuffix.MatchString(base) {
		names = append(slices.Clip(names), base+".000001", base+".index")
	}

	for _, name := range names {
		if ok, _ := filepath.Match(pattern, name); ok {
			return name
		}
	}
	return ""
}
