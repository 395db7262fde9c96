package sandbox

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"resilver/config/secret"
	"resilver/healing/node/keystore"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// Options configures a temporary mysqld.
type Options struct {
	// CommandLine describes how the live server is run.
	CommandLine CommandLine
	// Paths are the live server's variables that name file system paths (mysql.Paths).
	Paths map[string]string
	// StagingArea is the directory, next to the live datadir, that holds clones and the files of temporary servers.
	StagingArea string
	// BindMounts hide directories of the live server from the temporary one.
	BindMounts []BindMount
	// ReplicaServerID, if not 0, lets a test-start replicate with this server_id. No other server may have that id.
	ReplicaServerID uint32
	// Extensions, if set, are this node's plugins and similar entries, which a test-start writes into the clone's mysql
	// schema.
	Extensions mysql.Extensions
	// Maintenance, if set, is the host's maintenance login, which a test-start writes into the clone.
	Maintenance mysql.MaintenanceLogin
	// Keys, if set, are the live server's encryption keys. A scratch server encrypts its clone with them.
	Keys keystore.Keys
	// BootTimeout is how long a server may make no progress while it starts or shuts down.
	BootTimeout time.Duration
	// SpareMemory, if set, lets a test-start use a larger buffer pool for crash recovery; see [RecoveryMemory].
	SpareMemory func() int64
	Logger      *slog.Logger

	// firstSQL, if set, is run before the rest of the init file.
	firstSQL secret.Secret
	// noInitFile loads Extensions' plugins without writing them, or anything else, into the clone.
	noInitFile bool
	// replayOptions, if set, make the server one that upgrades a backup or replays archived transactions. They override
	// all other options.
	replayOptions []string
	// settings, if set, override the option files.
	settings *model.DataSettings
	// timeZone, if set, is the server's TZ, unless settings have a zone.
	timeZone string
}

func (o *Options) validate() error {
	switch {
	case !filepath.IsAbs(o.StagingArea):
		return fmt.Errorf("staging area %q is not an absolute path", o.StagingArea)
	case o.BootTimeout <= 0:
		return errors.New("boot timeout must be positive")
	case o.Logger == nil:
		return errors.New("no logger")
	}
	return o.CommandLine.validate()
}

// installDirVariables tell a server without option files where its messages, character sets and plugins are.
var installDirVariables = []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"}

// minimalOptions returns the options that make mysqld read no option file, but still find its messages, character sets
// and plugins.
func (o *Options) minimalOptions() []string {
	options := []string{"--no-defaults"}
	for _, name := range installDirVariables {
		if dir := o.Paths[name]; dir != "" {
			options = append(options, formatOption(name, dir))
		}
	}
	return options
}

// noDefaultsOptions returns the options of an isolated MySQL server that reads no option file.
func (o *Options) noDefaultsOptions(writable WritablePaths) []string {
	options := o.minimalOptions()
	for _, name := range []string{"datadir", "socket", "pid_file", "log_error", "tmpdir"} {
		options = append(options, formatOption(name, writable.resolve(mySQL.outputPaths[name])))
	}
	options = append(options, "--persisted-globals-load=OFF")
	return append(options, mySQLIsolationOptions()...)
}

// formatOptions returns the command-line options that set these server variables, sorted by name.
func formatOptions(settings map[string]string) []string {
	var options []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		options = append(options, formatOption(name, settings[name]))
	}
	return options
}
