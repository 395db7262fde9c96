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

	// The official images run mysqld as this user, and with these paths.
	mysqlUser      = "mysql"
	defaultDatadir = "/var/lib/mysql"
	defaultSocket  = "/run/mysqld/mysqld.sock"
)

// server describes the image's mysqld, and how to run it.
type server struct {
	sandbox.CommandLine
	flavor          string
	version         int // the highest possible version of its release series, such as 80499 for 8.4
	datadir         string
	socket          string
	relayLog        string   // the relay_log option, if it is set
	pidFile         string   // the pid_file option, if it is set
	otherAuthPlugin bool     // new accounts on MySQL do not get caching_sha2_password
	addedOptions    []string // options that a cluster node needs and that the operator has not set
	pluginOptions   []string // options that load the plugins that resilver needs on MySQL
}

// findServer inspects the mysqld that the container's command names, or else the image's default one.
func findServer(ctx context.Context, command []string, node string) (*server, error) {
	program, args := splitCommand(command)
	path, err := exec.LookPath(program)
	if err != nil {
		return nil, fmt.Errorf("find the server: %w; the image must have mysqld or mariadbd", err)
	}
	for _, arg := range args {
		if strings.HasPrefix(arg, "--defaults-") || arg == "--no-defaults" {
			return nil, fmt.Errorf("%s is not supported in containers: mount option files into the directory that the image reads, such as /etc/mysql/conf.d", arg)
		}
	}

	uid, gid, err := lookupUserIDs(mysqlUser)
	if err != nil {
		return nil, err
	}
	s := &server{CommandLine: sandbox.CommandLine{Prefix: []string{path}, Args: args, UID: uid, GID: gid}}
	if err := s.detectVersion(ctx); err != nil {
		return nil, err
	}

	fileOptions, err := sandbox.ReadOptionFiles(ctx, s.CommandLine)
	if err != nil {
		return nil, err
	}
	s.addMissingOptions(sandbox.ParseOptions(slices.Concat(fileOptions, args)), node)
	return s, nil
}

// detectVersion sets s.flavor and s.version from the version that the mysqld binary prints. s.version has only the
// major and minor numbers, with 99 as the patch level. It returns an error for an unsupported version.
func (s *server) detectVersion(ctx context.Context) error {
	versionText, err := sandbox.VersionOf(ctx, s.CommandLine)
	if err != nil {
		return err
	}

	s.flavor = flavorMySQL
	if strings.Contains(versionText, "MariaDB") {
		s.flavor = flavorMariaDB
	}

	seriesNumber, err := series.Parse(strings.Join(strings.Split(versionText, ".")[:2], "."))
	s.version = seriesNumber*100 + 99
	if err != nil || !series.Supported(s.flavor, s.version) {
		return fmt.Errorf("%s %s is not supported; see docs/limits.md for the supported versions", series.Engine(s.flavor), versionText)
	}
	return nil
}

// splitCommand splits a container's command into the program and its arguments. If the command is empty or starts with
// an option, the program is the image's server.
func splitCommand(command []string) (program string, args []string) {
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

	userID, userErr := strconv.ParseUint(u.Uid, 10, 32)
	groupID, groupErr := strconv.ParseUint(u.Gid, 10, 32)
	return uint32(userID), uint32(groupID), errors.Join(userErr, groupErr)
}

// addMissingOptions adds to s the mysqld options that a cluster node needs and that the operator has not set. The map
// configured holds the options from the option files and the command line. The paths among them are stored in s, with
// defaults for a missing or relative datadir or socket. Two settings that packages make for an ordinary host are
// overridden. A loopback bind_address would be unreachable from outside the container, and log_error would hide the log
// in a file.
func (s *server) addMissingOptions(configured map[string]string, node string) {
	s.relayLog = configured["relay_log"]
	s.pidFile = configured["pid_file"]
	s.otherAuthPlugin = hasOtherAuthPlugin(configured)

	s.datadir = configured["datadir"]
	if !filepath.IsAbs(s.datadir) {
		s.datadir = defaultDatadir
	}
	s.socket = configured["socket"]
	if !filepath.IsAbs(s.socket) {
		s.socket = defaultSocket
		s.addedOptions = append(s.addedOptions, "--socket="+s.socket)
	}

	if s.flavor == flavorMariaDB {
		s.addedOptions = append(s.addedOptions, "--ignore-db-dirs="+datadir.NameInnerStagingArea)
	} else {
		s.addMissingPlugins(configured)
	}
	s.addReplicationOptions(configured, node)

	if bindAddress := configured["bind_address"]; bindAddress == "localhost" || net.ParseIP(bindAddress).IsLoopback() {
		s.addedOptions = append(s.addedOptions, "--bind-address=*")
	}
	if configured["log_error"] != "" {
		s.addedOptions = append(s.addedOptions, "--skip-log-error") // mysqld then logs to the container's output
	}
}

// addMissingPlugins adds to s.pluginOptions the options that load MySQL's auth_socket and clone plugins. It skips a
// plugin that the configured options already load.
func (s *server) addMissingPlugins(configured map[string]string) {
	configuredPlugins := configured["plugin_load_add"] + configured["plugin_load"]
	for _, option := range mysql.PluginOptions([]string{"auth_socket", "clone"}) {
		_, library, _ := strings.Cut(option, "=")
		if !strings.Contains(configuredPlugins, library) {
			s.pluginOptions = append(s.pluginOptions, "--"+option)
		}
	}
}

// addReplicationOptions adds the options that replication needs, unless they are configured.
func (s *server) addReplicationOptions(configured map[string]string, node string) {
	addDefault := func(name, value string) {
		if _, isSet := configured[name]; !isSet {
			s.addedOptions = append(s.addedOptions, "--"+name+"="+value)
		}
	}

	addDefault("server_id", strconv.FormatUint(uint64(install.ServerIDFromAddress(node)), 10))
	addDefault("report_host", node)
	if s.flavor == flavorMariaDB {
		addDefault("log_bin", "binlog")
		addDefault("log_slave_updates", "ON")
		addDefault("binlog_format", "ROW")
		addDefault("sync_binlog", "1")
	} else {
		addDefault("enforce_gtid_consistency", "ON")
		addDefault("gtid_mode", "ON")
	}
}

// hasOtherAuthPlugin reports whether the options give new accounts another plugin than caching_sha2_password.
func hasOtherAuthPlugin(configured map[string]string) bool {
	return slices.ContainsFunc([]string{"default_authentication_plugin", "authentication_policy"}, func(option string) bool {
		firstFactor, _, _ := strings.Cut(configured[option], ",")
		plugin := strings.TrimLeft(firstFactor, "*:")
		return plugin != "" && plugin != "caching_sha2_password"
	})
}

// command returns the command line that runs mysqld on an initialized datadir. optionFile is the path of an extra
// option file, which can make mysqld start read-only. mysqld reads its init file, the SQL that creates the accounts,
// from standard input. That SQL contains passwords, and accounts with the FILE privilege could read a file on disk. The
// pipe is already empty when mysqld accepts connections.
func (s *server) command(optionFile string) []string {
	return slices.Concat(s.Prefix, []string{"--defaults-extra-file=" + optionFile}, s.Args, s.addedOptions, s.pluginOptions,
		[]string{"--datadir=" + s.datadir, "--init-file=/dev/stdin", "--user=" + mysqlUser})
}
