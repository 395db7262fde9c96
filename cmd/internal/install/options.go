package install

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"net"
	"slices"
	"strconv"
	"strings"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// option is one that a server needs, and may lack.
type option struct {
	name, value string
	now         string // the variable's value at present
	// live: it can be set without a restart.
	live bool
	why  string
}

// wanted are the options that resilver needs of a server; opens says that its sidecar opens the primary.
func (s *Server) wanted(opens bool) []option {
	on := func(is bool) string { return map[bool]string{true: "ON", false: "OFF"}[is] }
	out := []option{
		{"log_slave_updates", "ON", on(s.Observation.LogUpdates), false, "required to act as a donor"},
		// MySQL does not change it while an applier runs (error 3747).
		{"binlog_format", "ROW", s.Variables["binlog_format"], s.mariadb(), "lets replicas detect rows that differ"},
	}
	if !s.Observation.LogBin {
		out = append(out, option{"log_bin", "binlog", "OFF", false, "required to act as a donor"})
	}
	if _, has := s.Paths["ignore_db_dirs"]; has && s.mounted && !strings.Contains(s.Paths["ignore_db_dirs"], datadir.NameExternalArea) {
		out = append(out, option{"ignore_db_dirs", datadir.NameExternalArea, "", false, "the datadir is a mount point, so clones are stored inside it"})
	}
	if s.bare || s.joinsCluster() {
		out = append(out, s.joining()...)
	}
	if s.joinsCluster() {
		out = append(out, s.reportHost()...)
	}
	closing := option{"super_read_only", "ON", on(s.Observation.SuperReadOnly), true, "every server must start read-only"}
	if s.mariadb() {
		closing.name, closing.now = "read_only", on(s.Observation.ReadOnly)
	}
	switch {
	case s.closes():
		out = append(out, closing)
	case opens && !s.IsReplica():
		closing.now = closing.value // for its next start alone
		out = append(out, closing)
	}
	return out
}

// durableBinlog is the one requirement of managed semi-sync that is not a default of both engines.
func (s *Server) durableBinlog() option {
	return option{name: "sync_binlog", value: "1", now: s.Variables["sync_binlog"], live: true, why: "required by policy.semi_sync"}
}

// asParsed returns an option's value as [sandbox.ParseOptions] does, which turns 1 into ON.
func asParsed(value string) string {
	return sandbox.ParseOptions([]string{"--option=" + value})["option"]
}

// joining returns the options that replication needs, and that the packages of a standalone server do not set.
func (s *Server) joining() (out []option) {
	// A first primary that has logged transactions keeps the id under which it logged them.
	keepsID := !s.bare && s.Observation.Executed != ""
	if sandbox.ParseOptions(s.StartupOptions)["server_id"] == "" && !keepsID {
		out = append(out, option{"server_id", strconv.FormatUint(uint64(s.id), 10), s.Variables["server_id"], true, "must be unique in the cluster"})
	}
	if s.mariadb() {
		return out
	}
	const why = "provisioning and healing require GTIDs"
	return append(out, option{"enforce_gtid_consistency", "ON", s.Variables["enforce_gtid_consistency"], false, why},
		option{"gtid_mode", "ON", s.Variables["gtid_mode"], false, why})
}

// ServerID is a server_id that no other machine of a cluster has, made of its address.
func ServerID(address string) uint32 {
	if ip := net.ParseIP(address).To4(); ip != nil {
		return binary.BigEndian.Uint32(ip)
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(address))
	return max(h.Sum32(), 2)
}

// closes says that nobody but replication is to write here. A server that can be
// written to, and that others follow or that follows nobody at this moment, may have
// been promoted: it stays open.
func (s *Server) closes() bool {
	follows := len(s.Observation.Attached) == 0
	for _, source := range s.Observation.Sources {
		follows = follows && source.Receiver.Running != state.ThreadStopped && source.Applier.Running == state.ThreadRunning
	}
	return s.bare || s.IsReplica() && (s.Observation.ReadOnly || follows)
}

// doubts are what an operator should know of a server's options, and that install
// leaves alone.
func (s *Server) doubts(given map[string]string, opens bool) (out []string) {
	closed := given["read_only"] == "ON" || given["super_read_only"] == "ON"
	switch {
	case s.IsReplica() && !s.closes():
		out = append(out, "this server is writable although it has a replication source: if it is now the primary, run RESET REPLICA ALL; otherwise set read_only=ON and run this command again")
	case !s.IsReplica() && !s.bare && closed && !opens:
		out = append(out, "this server has no replication source, but its option files set read_only=ON, so it will be read-only after a restart; set policy.open_primary: auto to have the sidecar make the primary writable")
	}
	return out
}

// plugins are the options that load what MySQL needs.
func (s *Server) plugins() []string {
	if s.mariadb() {
		return nil
	}
	return mysql.PluginOptions(s.InactivePlugins)
}

// MissingOptions is what becomes of the options that a server needs.
type MissingOptions struct {
	Lines       []string          // for an option file
	Globals     map[string]string // to be set now
	Restart     []string          // that wait for a restart, with why they are needed
	Conflicting []string          // set to something else by somebody: left alone
}

// lacking compares what is wanted with what is given. Options that somebody has set
// are left as they are, whatever they say.
func lacking(wanted []option, given map[string]string, plugins []string) MissingOptions {
	out := MissingOptions{Globals: map[string]string{}}
	for _, line := range plugins {
		if !strings.Contains(given["plugin_load_add"]+given["plugin_load"], strings.TrimPrefix(line, "plugin_load_add=")) {
			out.Lines = append(out.Lines, line)
		}
	}
	for _, o := range wanted {
		set, is := given[o.name]
		fits := strings.EqualFold(o.now, o.value)
		if slices.Contains(sandbox.CumulativeOptions, o.name) {
			set, is = o.value, is && strings.Contains(set, o.value)
		}
		if o.name == "log_bin" && is && set != "OFF" {
			set = o.value // whatever name the log has
		}
		if is && !strings.EqualFold(set, asParsed(o.value)) {
			out.Conflicting = append(out.Conflicting, fmt.Sprintf("%s=%s is set in the server's options and was left unchanged; resilver needs %s: %s", o.name, set, o.value, o.why))
			continue
		}
		// What must hold at the next start has to be in a file, whatever it is now.
		if !is && (!fits || strings.HasSuffix(o.name, "read_only")) {
			out.Lines = append(out.Lines, o.name+"="+o.value)
		}
		switch {
		case fits:
		case o.live:
			out.Globals[o.name] = o.value
		default:
			out.Restart = append(out.Restart, fmt.Sprintf("%s=%s: %s", o.name, o.value, o.why))
		}
	}
	return out
}
