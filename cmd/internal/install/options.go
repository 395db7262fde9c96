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

// option is one that a server needs, and may lack.
type option struct {
	name, value string
	current     string // the variable's value at present
	// dynamic: it can be set without a restart.
	dynamic bool
	reason  string
	// requires names an earlier option without which mysqld does not start with this one.
	requires string
}

// requiredOptions are the options that resilver needs of a server; opens says that its sidecar opens the primary.
func (s *Server) requiredOptions(opens bool) []option {
	on := func(is bool) string { return map[bool]string{true: "ON", false: "OFF"}[is] }
	out := []option{
		{name: "log_slave_updates", value: "ON", current: on(s.Observation.LogUpdates), reason: "required to act as a donor"},
		// MySQL does not change it while an applier runs (error 3747).
		{name: "binlog_format", value: "ROW", current: s.Variables["binlog_format"], dynamic: s.isMariaDB(), reason: "lets replicas detect rows that differ"},
	}
	if !s.Observation.LogBin {
		out = append(out, option{name: "log_bin", value: "binlog", current: "OFF", reason: "required to act as a donor"})
	}
	if _, has := s.Paths["ignore_db_dirs"]; has && s.datadirIsMountPoint && !strings.Contains(s.Paths["ignore_db_dirs"], datadir.NameExternalArea) {
		out = append(out, option{name: "ignore_db_dirs", value: datadir.NameExternalArea, reason: "the datadir is a mount point, so clones are stored inside it"})
	}
	if s.isNewReplica || s.joinsCluster() {
		out = append(out, s.serverIDOption()...)
	}
	if !s.isMariaDB() {
		const why = "provisioning and healing require GTIDs"
		out = append(out,
			option{name: "enforce_gtid_consistency", value: "ON", current: s.Variables["enforce_gtid_consistency"], reason: why},
			option{name: "gtid_mode", value: "ON", current: s.Variables["gtid_mode"], reason: why, requires: "enforce_gtid_consistency"})
	}
	if s.joinsCluster() {
		out = append(out, s.reportHostOption()...)
	}
	closing := option{name: "super_read_only", value: "ON", current: on(s.Observation.SuperReadOnly), dynamic: true, reason: "every server must start read-only"}
	if s.isMariaDB() {
		closing.name, closing.current = "read_only", on(s.Observation.ReadOnly)
	}
	switch {
	case s.mustBeReadOnly():
		out = append(out, closing)
	case opens && !s.IsReplica():
		closing.current = closing.value // for its next start alone
		out = append(out, closing)
	}
	return out
}

// syncBinlogOption returns the one option that managed semi-sync requires and that is not a default of both engines.
func (s *Server) syncBinlogOption() option {
	return option{name: "sync_binlog", value: "1", current: s.Variables["sync_binlog"], dynamic: true, reason: "required by policy.semi_sync"}
}

// serverIDOption returns the option that gives a new node a unique server_id, unless its options have one.
func (s *Server) serverIDOption() []option {
	id := option{name: "server_id", value: strconv.FormatUint(uint64(s.plannedServerID), 10), current: s.Variables["server_id"], dynamic: true, reason: "must be unique in the cluster"}
	// A first primary that has logged transactions keeps the id under which it logged them.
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

// ServerID derives a server_id from a node's address, so that it differs from those of the other nodes.
func ServerID(address string) uint32 {
	if ip := net.ParseIP(address).To4(); ip != nil {
		return binary.BigEndian.Uint32(ip)
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(address))
	return max(h.Sum32(), 2)
}

// mustBeReadOnly says that nobody but replication is to write here. A server that can be
// written to, and that others follow or that follows nobody at this moment, may have
// been promoted: it stays open.
func (s *Server) mustBeReadOnly() bool {
	follows := len(s.Observation.Attached) == 0
	for _, source := range s.Observation.Sources {
		follows = follows && source.Receiver.Running != state.ThreadStopped && source.Applier.Running == state.ThreadRunning
	}
	return s.isNewReplica || s.IsReplica() && (s.Observation.ReadOnly || follows)
}

// readOnlyWarnings are what an operator should know of a server's options, and that install
// leaves alone.
func (s *Server) readOnlyWarnings(given map[string]string, opens bool) (out []string) {
	closed := given["read_only"] == "ON" || given["super_read_only"] == "ON"
	switch {
	case s.IsReplica() && !s.mustBeReadOnly():
		out = append(out, "this server is writable although it has a replication source: if it is now the primary, run RESET REPLICA ALL; otherwise set read_only=ON and run this command again")
	case !s.IsReplica() && !s.isNewReplica && closed && !opens:
		out = append(out, "this server has no replication source, but its option files set read_only=ON, so it will be read-only after a restart; set policy.open_primary: auto to have the sidecar make the primary writable")
	}
	return out
}

// pluginOptions returns the options that load the plugins that MySQL lacks. MariaDB needs none.
func (s *Server) pluginOptions() []string {
	if s.isMariaDB() {
		return nil
	}
	return mysql.PluginOptions(s.InactivePlugins)
}

// MissingOptions is what becomes of the options that a server needs.
type MissingOptions struct {
	Lines       []string          // for an option file
	Globals     map[string]string // to be set now
	Restart     []string          // that wait for a restart, with why they are needed
	Untried     []string          // the lines of resilver's option file with which mysqld has not run yet
	Conflicting []string          // set to something else by somebody: left alone
}

// findMissingOptions compares the wanted options with those of the server's next start. It leaves alone what an operator has set.
func (s *Server) findMissingOptions(wanted []option) MissingOptions {
	out := MissingOptions{Globals: map[string]string{}}
	inFiles, next := sandbox.ParseOptions(s.StartupOptions), s.nextStartOptions()
	for _, line := range s.pluginOptions() {
		if !strings.Contains(inFiles["plugin_load_add"]+inFiles["plugin_load"], strings.TrimPrefix(line, "plugin_load_add=")) {
			out.Lines = append(out.Lines, line)
		}
	}

	conflicts := map[string]bool{}
	for _, o := range wanted {
		if value, isSet := next[o.name]; isSet && o.conflictsWith(value) {
			conflicts[o.name] = true
			out.Conflicting = append(out.Conflicting, s.describeConflict(o, value))

			// A persisted value is about the next start. A replica must be read-only now.
			if _, inFile := inFiles[o.name]; !inFile && strings.HasSuffix(o.name, "read_only") && o.current != o.value {
				out.Globals[o.name] = o.value
			}
			continue
		}
		if conflicts[o.requires] {
			continue
		}

		// A running value may come from SET GLOBAL, which a restart undoes, or from SET PERSIST, which a rebuild undoes.
		line := o.name + "=" + o.value
		inEffect := strings.EqualFold(o.current, o.value)
		if !o.isIn(inFiles) && (!inEffect || !s.hasByDefault(o)) {
			out.Lines = append(out.Lines, line)
		}

		switch {
		case inEffect:
		case o.dynamic:
			out.Globals[o.name] = o.value
		default:
			out.Restart = append(out.Restart, line+": "+o.reason)
			out.Untried = append(out.Untried, line)
		}
	}
	return out
}

func (s *Server) describeConflict(o option, value string) string {
	text := fmt.Sprintf("%s=%s is set in the server's options and was left unchanged; resilver needs %s: %s", o.name, value, o.value, o.reason)
	if _, persisted := sandbox.ParseOptions(s.Persisted)[o.name]; persisted {
		text += ". Fix: run `RESET PERSIST " + quote.Line(o.name) + "`, and then `sudo resilver install`"
	}
	return text
}

// conflictsWith reports whether the option cannot take effect beside an operator's value.
func (o option) conflictsWith(value string) bool {
	switch {
	case slices.Contains(sandbox.CumulativeOptions, o.name):
		return false
	case o.name == "log_bin": // any other value is the name of the log
		return value == "OFF"
	}
	return !strings.EqualFold(value, sandbox.ParseValue(o.value))
}

func (o option) isIn(options map[string]string) bool {
	value, isSet := options[o.name]
	if slices.Contains(sandbox.CumulativeOptions, o.name) {
		return strings.Contains(value, o.value)
	}
	return isSet
}

// hasByDefault reports whether the option needs no line. The two GTID options always get one: their default depends on
// the version, and mysqld does not start with only one of them.
func (s *Server) hasByDefault(o option) bool {
	return !strings.Contains(o.name, "gtid") && mysqld.Defaults(s.Observation)[o.name] == sandbox.ParseValue(o.value)
}
