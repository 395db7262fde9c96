package install

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"net"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// option is a server option that resilver requires.
type option struct {
	name    string
	value   string // the required value
	current string // the value in the running server
	dynamic bool   // it can be set without a restart
	reason  string // why it is required, for the operator
	// requires names an earlier option without which mysqld does not start with this one.
	requires string
}

// requiredOptions returns the mysqld options that resilver needs on this server. autoWritable is true if the sidecar
// makes the primary writable after each start of mysqld. In that case the primary gets the read-only option too, like
// the replicas.
func (s *Server) requiredOptions(autoWritable bool) []option {
	options := s.binlogOptions()

	ignoredDirs, canIgnoreDirs := s.Paths["ignore_db_dirs"]
	if canIgnoreDirs && s.datadirIsMountPoint && !strings.Contains(ignoredDirs, datadir.NameInnerStagingArea) {
		options = append(options, option{
			name:   "ignore_db_dirs",
			value:  datadir.NameInnerStagingArea,
			reason: "the datadir is a mount point, so clones are stored inside it",
		})
	}
	if s.isNewReplica || s.joinsCluster() {
		options = append(options, s.serverIDOption()...)
	}
	if !s.isMariaDB() {
		options = append(options, s.gtidOptions()...)
	}
	if s.joinsCluster() {
		options = append(options, s.reportHostOption()...)
	}

	readOnly := s.readOnlyOption()
	switch {
	case s.mustBeReadOnly():
		options = append(options, readOnly)
	case autoWritable && !s.IsReplica():
		// The primary gets the option for its next start only, so the running server must not count as lacking it.
		readOnly.current = readOnly.value
		options = append(options, readOnly)
	}
	return options
}

// binlogOptions returns the required options for the binary log.
func (s *Server) binlogOptions() []option {
	options := []option{
		{
			name:    "log_slave_updates",
			value:   "ON",
			current: onOff(s.Observation.LogUpdates),
			reason:  "required to act as a donor",
		},
		{
			name:    "binlog_format",
			value:   "ROW",
			current: s.Variables["binlog_format"],
			dynamic: s.isMariaDB(), // MySQL refuses to change it while an applier runs (error 3747)
			reason:  "lets replicas detect rows that differ",
		},
	}

	if !s.Observation.LogBin {
		options = append(options, option{
			name:    "log_bin",
			value:   "binlog",
			current: "OFF",
			reason:  "required to act as a donor",
		})
	}
	return options
}

// gtidOptions returns the options that enable GTIDs on MySQL.
func (s *Server) gtidOptions() []option {
	const reason = "provisioning and healing require GTIDs"
	return []option{
		{
			name:    "enforce_gtid_consistency",
			value:   "ON",
			current: s.Variables["enforce_gtid_consistency"],
			reason:  reason,
		},
		{
			name:     "gtid_mode",
			value:    "ON",
			current:  s.Variables["gtid_mode"],
			reason:   reason,
			requires: "enforce_gtid_consistency",
		},
	}
}

// readOnlyOption returns the option that makes the server read-only: super_read_only on MySQL, read_only on MariaDB.
func (s *Server) readOnlyOption() option {
	readOnly := option{
		name:    "super_read_only",
		value:   "ON",
		current: onOff(s.Observation.SuperReadOnly),
		dynamic: true,
		reason:  "every server must start read-only",
	}
	if s.isMariaDB() {
		readOnly.name = "read_only"
		readOnly.current = onOff(s.Observation.ReadOnly)
	}
	return readOnly
}

func onOff(enabled bool) string {
	if enabled {
		return "ON"
	}
	return "OFF"
}

// syncBinlogOption returns the option sync_binlog=1. Of the options that resilver needs to manage semi-sync, it is the
// only one that is not the default on both MySQL and MariaDB.
func (s *Server) syncBinlogOption() option {
	return option{
		name:    "sync_binlog",
		value:   "1",
		current: s.Variables["sync_binlog"],
		dynamic: true,
		reason:  "required by policy.semi_sync",
	}
}

// serverIDOption returns the server_id option that gives a new node a unique id, as a list of one element. It returns
// nil if the option files or the command line already set an id. A server that has logged transactions keeps its
// current id, unless it is a new replica. If that kept id is mysqld's default, no option is needed, and the result is
// nil too.
func (s *Server) serverIDOption() []option {
	id := option{
		name:    "server_id",
		value:   strconv.FormatUint(uint64(s.plannedServerID), 10),
		current: s.Variables["server_id"],
		dynamic: true,
		reason:  "must be unique in the cluster",
	}
	// The server that becomes a new cluster's primary keeps the id under which it has logged transactions.
	keepsID := !s.isNewReplica && s.Observation.Executed != ""

	switch {
	case sandbox.ParseOptions(s.StartupOptions)["server_id"] != "":
		return nil
	case keepsID && id.current == defaultServerID:
		return nil
	case keepsID, s.nextStartOptions()["server_id"] != "": // only SET GLOBAL or SET PERSIST has set it
		id.value = id.current
	}
	return []option{id}
}

const defaultServerID = "1"

// nextStartOptions returns the options that take effect at the next start, persisted ones included.
func (s *Server) nextStartOptions() map[string]string {
	return sandbox.ParseOptions(slices.Concat(s.StartupOptions, s.Persisted))
}

// ServerIDFromAddress derives a server_id from a node's address, so that it differs from those of the other nodes.
func ServerIDFromAddress(address string) uint32 {
	if ip := net.ParseIP(address).To4(); ip != nil {
		return binary.BigEndian.Uint32(ip)
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(address))
	return max(h.Sum32(), 2)
}

// mustBeReadOnly reports whether only replication may write to this server. That is true for a replica, including a new
// one, with one exception. A writable replica that has replicas of its own, or whose replication is stopped, may have
// been promoted. It is left writable.
func (s *Server) mustBeReadOnly() bool {
	if s.isNewReplica {
		return true
	}

	isStopped := func(source state.SourceStatus) bool {
		return source.Receiver.Running == state.ThreadStopped || source.Applier.Running != state.ThreadRunning
	}
	mayBePromoted := len(s.Observation.Attached) > 0 || slices.ContainsFunc(s.Observation.Sources, isStopped)
	return s.IsReplica() && (s.Observation.ReadOnly || !mayBePromoted)
}

// readOnlyWarnings returns a note if the server's read-only setting does not match its role, and the installation will
// not correct it. The map configured holds the options of mysqld's next start. autoWritable means that the sidecar
// makes the primary writable after it starts.
func (s *Server) readOnlyWarnings(configured map[string]string, autoWritable bool) []string {
	startsReadOnly := configured["read_only"] == "ON" || configured["super_read_only"] == "ON"
	switch {
	case s.IsReplica() && !s.mustBeReadOnly():
		return []string{"this server is writable although it has a replication source: if it is now the primary, run RESET REPLICA ALL; otherwise set read_only=ON and run this command again"}
	case !s.IsReplica() && !s.isNewReplica && startsReadOnly && !autoWritable:
		return []string{"this server has no replication source, but its option files set read_only=ON, so it will be read-only after a restart; set policy.open_primary: auto to have the sidecar make the primary writable"}
	}
	return nil
}

// pluginOptions returns the options that load the plugins that MySQL lacks. MariaDB needs none.
func (s *Server) pluginOptions() []string {
	if s.isMariaDB() {
		return nil
	}
	return mysql.PluginOptions(s.InactivePlugins)
}

// MissingOptions lists the required options that a server lacks, by what must be done about them.
type MissingOptions struct {
	Lines       []string          // lines to add to resilver's option file
	Globals     map[string]string // variables to set in the running server
	Restart     []string          // options that need a restart, each with the reason why it is required
	Untried     []string          // the lines of resilver's option file with which mysqld has not run yet
	Conflicting []string          // notes about options that an operator has set differently, which are left unchanged
}

// findMissingOptions compares the required options with those of the server's next start. It never overrides an option
// that an operator has set.
func (s *Server) findMissingOptions(required []option) MissingOptions {
	missing := MissingOptions{Globals: map[string]string{}}
	inFiles, nextStart := sandbox.ParseOptions(s.StartupOptions), s.nextStartOptions()

	configuredPlugins := inFiles["plugin_load_add"] + inFiles["plugin_load"]
	for _, line := range s.pluginOptions() {
		if !strings.Contains(configuredPlugins, strings.TrimPrefix(line, "plugin_load_add=")) {
			missing.Lines = append(missing.Lines, line)
		}
	}

	conflicts := map[string]bool{}
	for _, opt := range required {
		if value, isSet := nextStart[opt.name]; isSet && opt.conflictsWith(value) {
			conflicts[opt.name] = true
			missing.Conflicting = append(missing.Conflicting, s.describeConflict(opt, value))

			// Exception: if only SET PERSIST turns a read-only option off, the plan still turns it on with SET GLOBAL.
			// The persisted value concerns only the next start, and a replica must be read-only now.
			_, inFile := inFiles[opt.name]
			if !inFile && strings.HasSuffix(opt.name, "read_only") && opt.current != opt.value {
				missing.Globals[opt.name] = opt.value
			}
			continue
		}
		if conflicts[opt.requires] {
			continue
		}

		// An option that is already in effect still needs a line, unless it is the default. The running value may come
		// from SET GLOBAL, which a restart undoes, or from SET PERSIST, which a rebuild undoes.
		line := opt.name + "=" + opt.value
		inEffect := strings.EqualFold(opt.current, opt.value)
		if !opt.isIn(inFiles) && (!inEffect || !s.hasByDefault(opt)) {
			missing.Lines = append(missing.Lines, line)
		}
		if inEffect {
			continue
		}

		if opt.dynamic {
			missing.Globals[opt.name] = opt.value
		} else {
			missing.Restart = append(missing.Restart, line+": "+opt.reason)
			missing.Untried = append(missing.Untried, line)
		}
	}
	return missing
}

// describeConflict returns the note for a required option that the operator has set to another value.
func (s *Server) describeConflict(opt option, value string) string {
	text := fmt.Sprintf("%s=%s is set in the server's options and was left unchanged; resilver needs %s: %s", opt.name, value, opt.value, opt.reason)
	if _, persisted := sandbox.ParseOptions(s.Persisted)[opt.name]; persisted {
		text += ". Fix: run `RESET PERSIST " + quote.Line(opt.name) + "`, and then `sudo resilver install`"
	}
	return text
}

// conflictsWith reports whether value, which the operator has set for this option, differs from the required one. An
// option whose values add up, such as ignore_db_dirs, never conflicts.
func (o option) conflictsWith(value string) bool {
	switch {
	case slices.Contains(sandbox.CumulativeOptions, o.name):
		return false
	case o.name == "log_bin": // any other value is the name of the log
		return value == "OFF"
	}
	return !strings.EqualFold(value, sandbox.ParseValue(o.value))
}

// isIn reports whether valuesByName, a set of parsed mysqld options, sets o to any value. An option that may be
// repeated, such as ignore_db_dirs, counts only if its values include o.value.
func (o option) isIn(valuesByName map[string]string) bool {
	value, isSet := valuesByName[o.name]
	if slices.Contains(sandbox.CumulativeOptions, o.name) {
		return strings.Contains(value, o.value)
	}
	return isSet
}

// hasByDefault reports whether the required value is the server's default, so that the option file needs no line for
// it. It is always false for gtid_mode and enforce_gtid_consistency: their defaults depend on the version, and mysqld
// does not start with only one of them.
func (s *Server) hasByDefault(opt option) bool {
	return !strings.Contains(opt.name, "gtid") && mysqld.ServerDefaults(s.Observation)[opt.name] == sandbox.ParseValue(opt.value)
}
