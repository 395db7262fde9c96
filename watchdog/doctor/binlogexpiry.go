package doctor

import (
	"maps"
	"slices"
	"strconv"
)

// binlogLimits are the variables that make a server purge its binary logs. No version has all of them.
var binlogLimits = []string{"binlog_expire_logs_seconds", "expire_logs_days", "max_binlog_total_size", "binlog_space_limit"}

// binlogAutoPurge turns MySQL's expiry off, whatever its period is.
const binlogAutoPurge = "binlog_expire_logs_auto_purge"

// checkBinlogExpiry warns about servers that keep their binary logs until the disk is full. MariaDB does so by default,
// and resilver turns the binary log on but never purges it. nodes holds the server variables by node name.
func (f *Findings) checkBinlogExpiry(nodes map[string]map[string]string) {
	var unlimited []string
	setting := "binlog_expire_logs_seconds=2592000 (30 days)"
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		if keepsAllBinlogs(nodes[node]) {
			unlimited = append(unlimited, node)
		}
	}
	if len(unlimited) == 0 {
		return
	}

	if slices.ContainsFunc(unlimited, func(node string) bool { return nodes[node][binlogAutoPurge] == "OFF" }) {
		setting += " and " + binlogAutoPurge + "=ON"
	}
	f.Warn("binlog-expiry", "the binary logs of "+joinNames(unlimited)+" never expire, so they will fill the disk",
		"unless a job of yours purges them, set "+setting+" on "+joinNames(unlimited)+", with SET GLOBAL and in the option file")
}

// keepsAllBinlogs reports whether a server never purges its binary logs. It returns false if the limits are unknown.
func keepsAllBinlogs(variables map[string]string) bool {
	if _, known := variables[binlogLimits[0]]; !known || variables["log_bin"] != "ON" {
		return false
	}
	if variables[binlogAutoPurge] == "OFF" {
		return true
	}
	return !slices.ContainsFunc(binlogLimits, func(name string) bool {
		limit, _ := strconv.ParseFloat(variables[name], 64)
		return limit > 0
	})
}
