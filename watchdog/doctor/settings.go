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

// comparedVariables are the global variables in which nodes should not differ, and why.
// First those that a copy brings along or depends on, then those that clients, or
// replicas, would notice after a failover.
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
	{"binlog_row_image", "after a failover, readers of the binary log get different columns"},
	{"binlog_expire_logs_seconds", "after a failover, a stopped replica may need a rebuild sooner"},
}

// uniqueVariables are the variables in which no two nodes may agree.
var uniqueVariables = []struct{ name, cure string }{
	{"server_id", "set a unique server_id in each server's option file and restart mysqld"},
	{"server_uuid", "on one of these nodes, stop mysqld, remove auto.cnf from the datadir and start mysqld to generate a new UUID"},
}

// superReadOnly is not compared, but asked for: see grant.
const superReadOnly = "super_read_only"

// reportOnlyVariables are the variables that only a report has.
var reportOnlyVariables = []string{"binlog_row_metadata", "innodb_flush_log_at_trx_commit",
	"innodb_undo_tablespaces", "lower_case_file_system", "master_info_repository", "replica_parallel_workers", "slave_parallel_mode",
	"slave_parallel_threads", "sync_binlog", "terminology_use_previous"}

// identifyingVariables are those that are compared, and may say whose server it is.
var identifyingVariables = []string{"time_zone", "version", "innodb_data_file_path"}

// ReportedVariables are the variables of a server that a report has: none tells a name or a place.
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

// SettingNames are the variables that a node is asked for.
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

// compareSettings compares the variables of the nodes, by name.
func (f *Findings) compareSettings(nodes map[string]map[string]string) {
	f.checkWarmUp(nodes)
	if len(nodes) < 2 {
		return
	}
	same := 0
	for _, s := range comparedVariables {
		byValue := groupNodesByValue(nodes, s.name)
		if len(byValue) < 2 {
			same += len(byValue)
			continue
		}
		values := slices.Sorted(maps.Keys(byValue))
		var parts []string
		for _, value := range values {
			parts = append(parts, fmt.Sprintf("%s on %s", distinctElements(value, values), joinNames(byValue[value])))
		}
		cure := "set the same value on all nodes, including in their option files (" + s.why + ")"
		if s.name == "version" {
			cure = s.why
		}
		f.Warn("options", s.name+" differs: "+strings.Join(parts, "; "), cure)
	}
	f.Pass("options", "options that match on %s: %d", joinNames(slices.Sorted(maps.Keys(nodes))), same)
	for _, s := range uniqueVariables {
		byValue := groupNodesByValue(nodes, s.name)
		for _, value := range slices.Sorted(maps.Keys(byValue)) {
			if twins := byValue[value]; len(twins) > 1 {
				f.Fail("identity", fmt.Sprintf("%s have the same %s, %s, so they break each other's replication", joinNames(twins), s.name, value), s.cure)
			}
		}
	}
}

// groupNodesByValue has the names of the nodes by a variable's value; those without it are in
// no group.
func groupNodesByValue(nodes map[string]map[string]string, name string) map[string][]string {
	out := map[string][]string{}
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		if value, has := comparableValue(nodes[node], name); has {
			out[value] = append(out[value], node)
		}
	}
	return out
}

// comparableValue is the variable as it counts here.
func comparableValue(of map[string]string, name string) (string, bool) {
	value, has := of[name]
	switch {
	case name == "time_zone" && value == "SYSTEM":
		value = cmp.Or(of["system_time_zone"], value)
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

// distinctElements is what a value has beyond the others: of lists, such as sql_mode, the
// members that not all of them have.
func distinctElements(value string, all []string) string {
	var out []string
	for part := range strings.SplitSeq(value, ",") {
		shared := !slices.ContainsFunc(all, func(other string) bool { return !slices.Contains(strings.Split(other, ","), part) })
		if part != "" && !shared {
			out = append(out, part)
		}
	}
	return cmp.Or(strings.Join(out, ","), "none")
}

// IgnoredSetting is a setting of the sidecars for all nodes that does not hold on this one.
type IgnoredSetting struct {
	Path, Value, By string
	Reason          string
	LocalOnly       bool // each node's own file alone can say it
}

// warnIgnoredSetting names it. A key that an earlier release let be set so has its line for each file.
func (f *Findings) warnIgnoredSetting(k IgnoredSetting, facts Facts) {
	cure := fmt.Sprintf("run `resilver config unset %s`", quote.Shell(k.Path))
	section, key, _ := strings.Cut(k.Path, ".")
	listed := slices.ContainsFunc(facts.Files, func(n admin.NodeConfig) bool { return n.Name == facts.Node && n.Key(k.Path).Path != "" })
	var files []string
	for _, n := range facts.Files {
		if n.Key(k.Path).Line == 0 {
			files = append(files, cmp.Or(n.File, "the configuration file")+" on "+n.Name)
		}
	}
	switch {
	case !k.LocalOnly:
		cure = "set another value, or " + cure
	case listed && len(files) > 0:
		cure = fmt.Sprintf("to keep the setting, add the line %s: %s under %s: in %s, and reload the sidecars; then %s",
			key, quote.YAML(k.Value), section, joinNames(files), cure)
	}
	f.Warn("for-all-nodes", fmt.Sprintf("%s set %s=%s for all nodes, but %s ignores it: %s", k.By, k.Path, k.Value, facts.Node, k.Reason), cure)
}
