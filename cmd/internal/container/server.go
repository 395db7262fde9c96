package container

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"resilver/cmd/internal/install"
	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/series"
)

const (
	flavorMySQL   = "mysql"
	flavorMariaDB = "mariadb"
	// mysqlUser is whom images run the server as, and defaultDatadir where its data are.
	mysqlUser      = "mysql"
	defaultDatadir = "/var/lib/mysql"
	defaultSocket  = "/run/mysqld/mysqld.sock"
)

// server is the mysqld of the image, and how it is to be run.
type server struct {
	sandbox.CommandLine
	flavor          string
	version         int // of its series: its newest release
	datadir, socket string
	relayLog        string // as it was set
	pidFile         string // likewise
	otherAuthPlugin bool   // new accounts on MySQL do not get caching_sha2_password
	// addedOptions are the options that a member of a cluster needs and nobody has set, plugins those
	// that load what MySQL needs.
	addedOptions, pluginOptions []string
}

// findServer finds the server that a container's command names, or the image's own.
func findServer(ctx context.Context, command []string, node string) (*server, error) {
	word, args := splitCommand(command)
	path, err := exec.LookPath(word)
	if err != nil {
		return nil, fmt.Errorf("find the server: %w; the image must have mysqld or mariadbd", err)
	}
	if i := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "--defaults-") || arg == "--no-defaults" }); i >= 0 {
		return nil, fmt.Errorf("%s is not supported in containers: mount option files into the directory that the image reads, such as /etc/mysql/conf.d", args[i])
	}
	uid, gid, err := lookupUserIDs(mysqlUser)
	if err != nil {
		return nil, err
	}
	s := &server{CommandLine: sandbox.CommandLine{Prefix: []string{path}, Args: args, UID: uid, GID: gid}, flavor: flavorMySQL}
	text, err := sandbox.VersionOf(ctx, s.CommandLine)
	if err != nil {
		return nil, err
	}
	if strings.Contains(text, "MariaDB") {
		s.flavor = flavorMariaDB
	}
	number, err := series.Parse(strings.Join(strings.Split(text, ".")[:2], "."))
	if s.version = number*100 + 99; err != nil || !series.Supported(s.flavor, s.version) {
		return nil, fmt.Errorf("%s %s is not supported; see docs/limits.md for the supported versions", series.Engine(s.flavor), text)
	}
	files, err := sandbox.OptionFiles(ctx, s.CommandLine)
	if err != nil {
		return nil, err
	}
	s.addMissingOptions(sandbox.ParseOptions(slices.Concat(files, args)), node)
	return s, nil
}

// splitCommand splits a container's command, which may be options alone, or nothing.
func splitCommand(command []string) (word string, args []string) {
	if len(command) > 0 && !strings.HasPrefix(command[0], "-") {
		return command[0], command[1:]
	}
	if _, err := exec.LookPath("mariadbd"); err == nil {
		return "mariadbd", command
	}
	return "mysqld", command
}

func lookupUserIDs(name string) (uid, gid uint32, err error) {
	u, err := user.Lookup(name)
	if err != nil {
		return 0, 0, fmt.Errorf("find the server's user: %w", err)
	}
	id, err := strconv.ParseUint(u.Uid, 10, 32)
	group, groupErr := strconv.ParseUint(u.Gid, 10, 32)
	return uint32(id), uint32(group), errors.Join(err, groupErr)
}

// addMissingOptions adds the options that are missing. One that somebody has set stays, but for what
// packages mean for a whole machine: an address that nobody outside the container reaches, and
// a log that nobody finds there.
func (s *server) addMissingOptions(given map[string]string, node string) {
	if s.datadir = given["datadir"]; !filepath.IsAbs(s.datadir) {
		s.datadir = defaultDatadir
	}
	s.relayLog, s.pidFile = given["relay_log"], given["pid_file"]
	s.otherAuthPlugin = slices.ContainsFunc([]string{"default_authentication_plugin", "authentication_policy"}, func(option string) bool {
		firstFactor, _, _ := strings.Cut(given[option], ",")
		plugin := strings.TrimLeft(firstFactor, "*:")
		return plugin != "" && plugin != "caching_sha2_password"
	})
	if s.socket = given["socket"]; !filepath.IsAbs(s.socket) {
		s.socket = defaultSocket
		s.addedOptions = append(s.addedOptions, "--socket="+s.socket)
	}
	wanted := [][2]string{{"server_id", strconv.FormatUint(uint64(install.ServerID(node)), 10)}, {"report_host", node}}
	if s.flavor == flavorMariaDB {
		wanted = append(wanted, [][2]string{{"log_bin", "binlog"}, {"log_slave_updates", "ON"}, {"binlog_format", "ROW"}, {"sync_binlog", "1"}}...)
		s.addedOptions = append(s.addedOptions, "--ignore-db-dirs="+datadir.NameExternalArea)
	} else {
		wanted = append(wanted, [][2]string{{"enforce_gtid_consistency", "ON"}, {"gtid_mode", "ON"}}...)
		for _, line := range mysql.PluginOptions([]string{"auth_socket", "clone"}) {
			if _, file, _ := strings.Cut(line, "="); !strings.Contains(given["plugin_load_add"]+given["plugin_load"], file) {
				s.pluginOptions = append(s.pluginOptions, "--"+line)
			}
		}
	}
	for _, option := range wanted {
		if _, set := given[option[0]]; !set {
			s.addedOptions = append(s.addedOptions, "--"+option[0]+"="+option[1])
		}
	}
	if ip := net.ParseIP(given["bind_address"]); given["bind_address"] == "localhost" || ip != nil && ip.IsLoopback() {
		s.addedOptions = append(s.addedOptions, "--bind-address=*")
	}
	if given["log_error"] != "" {
		s.addedOptions = append(s.addedOptions, "--skip-log-error") // which leaves the container's
	}
}

// command returns mysqld's command line once the datadir exists. optionFile determines whether mysqld starts read-only.
// The account statements come from standard input, because accounts with the FILE privilege could read the passwords in
// a file, whereas a pipe is empty by the time mysqld accepts connections.
func (s *server) command(optionFile string) []string {
	return slices.Concat(s.Prefix, []string{"--defaults-extra-file=" + optionFile}, s.Args, s.addedOptions, s.pluginOptions,
		[]string{"--datadir=" + s.datadir, "--init-file=/dev/stdin", "--user=" + mysqlUser})
}
