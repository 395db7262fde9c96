package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/admin"
)

// comparedVariables are the global variables that should be equal on all nodes, each with the reason. Those that a
// clone depends on come first, then those whose difference clients or replicas would notice after a failover.
var comparedVariables = []struct{ name, why string }{
	{"version", "cloning requires the same server product and release series: finish the upgrade"},
	{"innodb_page_size", "a clone starts only with the donor's page size"},
	{"innodb_data_file_path", "a clone starts only with the donor's system tablespace sizes"},
	{"lower_case_table_names", "with a different value, a clone fails to start or to find its tables"},
	{"log_bin", "a node without binary logs cannot become the primary"},
	{"log_replica_updates", "without it, a new primary's binary logs lack the transactions that it replicated"},
	{"log_slave_updates", "without it, a new primary's binary logs lack the transactions that it replicated"},
	{"gtid_mode", "replicas need GTIDs to find their position on a new primary"},
	{"enforce_gtid_consistency", "after a failover, statements that used to work may fail or break GTID consistency"},
	{"gtid_strict_mode", "without it, a replica accepts out-of-order transactions and its GTID position is unreliable"},
	{"binlog_format", "replicas drift from a primary that logs statements"},
	{"max_allowed_packet", "after a failover, packets that the former primary accepted may be too large"},
	{"character_set_server", "after a failover, new schemas get a different character set"},
	{"collation_server", "after a failover, new schemas sort and compare differently"},
	{"sql_mode", "after a failover, the same statements may fail or store different values"},
	{"explicit_defaults_for_timestamp", "after a failover, the same CREATE TABLE defines TIMESTAMP columns differently"},
	{"time_zone", "after a failover, NOW() returns a different time"},
	{"max_connections", "after a failover, clients may be refused"},
	{"max_user_connections", "after a failover, clients may be refused"},
	{"require_secure_transport", "after a failover, clients without TLS may be refused"},
	{"skip_name_resolve", "after a failover, accounts with host names may stop working"},
	{"default_password_lifetime", "after a failover, passwords may count as expired"},
	{"wait_timeout", "after a failover, pooled connections may be closed sooner than clients expect"},
	{"autocommit", "after a failover, clients may leave their changes uncommitted"},
	{"transaction_isolation", "after a failover, transactions see and lock different rows"},
	{"tx_isolation", "after a failover, transactions see and lock different rows"},
	{"innodb_lock_wait_timeout", "after a failover, statements may give up on locks sooner"},
	{"max_execution_time", "after a failover, long statements may be killed"},
	{"max_statement_time", "after a failover, long statements may be killed"},
	{"max_prepared_stmt_count", "after a failover, preparing a statement may fail"},
	{"group_concat_max_len", "after a failover, GROUP_CONCAT may truncate its result"},
	{"sql_safe_updates", "after a failover, UPDATE and DELETE without a key may fail"},
	{"sql_require_primary_key", "after a failover, CREATE TABLE may fail"},
	{"log_bin_trust_function_creators", "after a failover, CREATE FUNCTION may fail"},
	{"local_infile", "after a failover, LOAD DATA LOCAL may fail"},
	{"auto_increment_increment", "after a failover, AUTO_INCREMENT values advance differently"},
	{"default_storage_engine", "after a failover, new tables get a different engine"},
	{"innodb_encrypt_tables", unencryptedCopy},
	{"innodb_encrypt_log", unencryptedCopy},
	{"innodb_redo_log_encrypt", unencryptedCopy},
	{"innodb_undo_log_encrypt", unencryptedCopy},
	{"encrypt_binlog", unencryptedCopy},
	{"binlog_encryption", unencryptedCopy},
	{"binlog_row_image", "after a failover, readers of the binary log get different columns"},
	{"binlog_expire_logs_seconds", "after a failover, a stopped replica may need a rebuild sooner"},
}

const unencryptedCopy = "some nodes store rows in plain text that others encrypt"

// uniqueVariables must differ between all nodes.
var uniqueVariables = []struct{ name, hint string }{
	{"server_id", "set a unique server_id in each server's option file and restart mysqld"},
	{"server_uuid", "on one of these nodes, stop mysqld, remove auto.cnf from the datadir and start mysqld to generate a new UUID"},
}

// superReadOnly is queried for localGrantSQL, but not compared between nodes.
const superReadOnly = "super_read_only"

// reportOnlyVariables are included in an [admin.Report], but not compared between nodes.
var reportOnlyVariables = []string{"binlog_row_metadata", "innodb_flush_log_at_trx_commit",
	"innodb_undo_tablespaces", "lower_case_file_system", "master_info_repository", "replica_parallel_workers", "slave_parallel_mode",
	"slave_parallel_threads", "sync_binlog", "terminology_use_previous"}

// identifyingVariables are compared between nodes, but left out of an [admin.Report] because they could identify the
// server's owner.
var identifyingVariables = []string{"time_zone", "version", "innodb_data_file_path"}

// ReportedVariables selects the server variables for an [admin.Report], the description of a tested platform that users
// can share. None of them reveals a name or a location.
func ReportedVariables(all map[string]string) map[string]string {
	out := map[string]string{}
	for _, s := range comparedVariables {
		if value, has := all[s.name]; has && !slices.Contains(identifyingVariables, s.name) {
			out[s.name] = value
		}
	}
	for _, name := range reportOnlyVariables {
		if value, has := all[name]; has {
			out[name] = value
		}
	}
	return out
}

// SettingNames returns the names of all server variables that doctor needs from each node.
func SettingNames() []string {
	out := append([]string{"system_time_zone", "version_comment", superReadOnly}, reportOnlyVariables...)
	for _, s := range comparedVariables {
		out = append(out, s.name)
	}
	for _, s := range uniqueVariables {
		out = append(out, s.name)
	}
	for _, r := range requirements {
		out = append(out, r.names...)
	}
	for _, v := range warmUpVariables {
		out = append(out, v.name)
	}
	out = append(out, oldPluginVariables...)
	out = append(out, binlogLimits...)
	out = append(out, binlogAutoPurge)

	slices.Sort(out)
	return slices.Compact(out)
}

// compareSettings compares the server variables of the nodes. It adds a warning for each variable that should be equal
// but differs, and a failure if nodes share a server_id or server_uuid. It also notes the servers that do not warm up
// their buffer pool. nodes holds the variables by node name.
func (f *Findings) compareSettings(nodes map[string]map[string]string) {
	f.checkWarmUp(nodes)
	if len(nodes) < 2 {
		return
	}

	matching := 0
	for _, variable := range comparedVariables {
		byValue := groupNodesByValue(nodes, variable.name)
		if len(byValue) < 2 {
			matching += len(byValue)
			continue
		}

		values := slices.Sorted(maps.Keys(byValue))
		var parts []string
		for _, value := range values {
			parts = append(parts, fmt.Sprintf("%s on %s", distinctElements(value, values), joinNames(byValue[value])))
		}
		hint := "set the same value on all nodes, including in their option files (" + variable.why + ")"
		if variable.name == "version" {
			hint = variable.why
		}
		f.Warn("options", variable.name+" differs: "+strings.Join(parts, "; "), hint)
	}
	f.Pass("options", "options that match on %s: %d", joinNames(slices.Sorted(maps.Keys(nodes))), matching)

	for _, variable := range uniqueVariables {
		byValue := groupNodesByValue(nodes, variable.name)
		for _, value := range slices.Sorted(maps.Keys(byValue)) {
			if sharing := byValue[value]; len(sharing) > 1 {
				text := fmt.Sprintf("%s have the same %s, %s, so they break each other's replication", joinNames(sharing), variable.name, value)
				f.Fail("identity", text, variable.hint)
			}
		}
	}
}

// groupNodesByValue maps each value of a variable to the nodes that have it. Nodes without the variable are left out.
func groupNodesByValue(nodes map[string]map[string]string, name string) map[string][]string {
	out := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		if value, has := comparableValue(nodes[node], name); has {
			out[value] = append(out[value], node)
		}
	}
	return out
}

// comparableValue returns a variable in the form in which nodes are compared: time_zone with SYSTEM resolved, and
// version reduced to the engine and release series. It returns false if the server lacks the variable.
func comparableValue(variables map[string]string, name string) (string, bool) {
	value, has := variables[name]
	switch {
	case name == "time_zone" && value == "SYSTEM":
		value = cmp.Or(variables["system_time_zone"], value)
	case name == "version" && has:
		engine := "MySQL "
		if strings.Contains(value, "MariaDB") {
			engine = "MariaDB "
		}
		numbers := strings.SplitN(value, ".", 3)
		value = engine + strings.Join(numbers[:min(2, len(numbers))], ".")
	}
	return value, has
}

// distinctElements returns the part of one node's comma-separated value, such as its sql_mode, that differs between the
// nodes. It keeps each element that at least one of allValues lacks. allValues holds the variable's values on all
// nodes. The result is "none" if no element is kept.
func distinctElements(value string, allValues []string) string {
	var out []string
	for part := range strings.SplitSeq(value, ",") {
		shared := !slices.ContainsFunc(allValues, func(other string) bool { return !slices.Contains(strings.Split(other, ","), part) })
		if part != "" && !shared {
			out = append(out, part)
		}
	}
	return cmp.Or(strings.Join(out, ","), "none")
}

// IgnoredSetting is a cluster-wide configuration key that is not in effect on this node.
type IgnoredSetting struct {
	Path, Value, By string
	Reason          string
	LocalOnly       bool // the key can only be set in each node's own file
}

// warnIgnoredSetting warns about a configuration key that was set for the whole cluster, but that this node ignores.
// Some keys (setting.LocalOnly) could be set cluster-wide in an earlier release, and now belong in each node's
// configuration file. For such a key, the hint gives the line to add to those files.
func (f *Findings) warnIgnoredSetting(setting IgnoredSetting, facts Facts) {
	isKnownKey := slices.ContainsFunc(facts.Files, func(n admin.NodeConfig) bool {
		return n.Name == facts.Node && n.Key(setting.Path).Path != ""
	})
	var filesWithoutKey []string
	for _, n := range facts.Files {
		if n.Key(setting.Path).Line == 0 {
			filesWithoutKey = append(filesWithoutKey, cmp.Or(n.File, "the configuration file")+" on "+n.Name)
		}
	}

	hint := fmt.Sprintf("run `resilver config unset %s`", quote.Shell(setting.Path))
	switch {
	case !setting.LocalOnly:
		hint = "set another value, or " + hint
	case isKnownKey && len(filesWithoutKey) > 0:
		section, key, _ := strings.Cut(setting.Path, ".")
		hint = fmt.Sprintf("to keep the setting, add the line %s: %s under %s: in %s, and reload the sidecars; then %s",
			key, quote.YAML(setting.Value), section, joinNames(filesWithoutKey), hint)
	}

	text := fmt.Sprintf("%s set %s=%s for all nodes, but %s ignores it: %s", setting.By, setting.Path, setting.Value, facts.Node, setting.Reason)
	f.Warn("for-all-nodes", text, hint)
}
