package sandbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/asuser"
)

// Options of every private server.
type Options struct {
	// CommandLine is how the live server is run.
	CommandLine CommandLine
	// Paths are the variables of the live server that name places on disk
	// (mysql.Paths).
	Paths map[string]string
	// StagingArea is the staging area beside the live datadir.
	StagingArea string
	// BindMounts are in the place of live directories for the server.
	BindMounts []BindMount
	// ReplicaServerID, where it is not 0, lets a rehearsal replicate from elsewhere, as
	// the server of that id, which no other server has.
	ReplicaServerID uint32
	// Extensions, where it is set, is what a rehearsal writes into schema mysql of the copy.
	Extensions mysql.Extensions
	// Maintenance, if set, is the host's maintenance login, which a test-start writes into the clone.
	Maintenance mysql.MaintenanceLogin
	// BootTimeout is how long a server may make no progress while it starts or shuts down.
	BootTimeout time.Duration
	// SpareMemory, if set, lets a test-start use a larger buffer pool for crash recovery; see [RecoveryMemory].
	SpareMemory func() int64
	Logger      *slog.Logger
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

// installDirVariables are the paths that a server without option files must be told to
// find its messages, character sets and plugins.
var installDirVariables = []string{"basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir"}

// pageSizeVariable is the one setting of a scratch server that its datadir is made
// with; 16384 is the server's default.
const pageSizeVariable = "innodb_page_size"

// StartScratch boots an empty server with the clone plugin, as root@localhost
// without a password on its socket. It reads no option file, and its datadir
// is gone when it is. Settings are variables that it must share with the
// donor. None is started that CheckScratch refuses. The server is ended by the
// caller, not by ctx.
func StartScratch(ctx context.Context, o Options, settings map[string]string) (*Server, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	version, err := VersionOf(ctx, o.CommandLine)
	if err == nil {
		err = CheckScratch(VersionNumber(version))
	}
	if err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	area, err := asuser.Open(o.StagingArea)
	if err != nil {
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	from, err := ensureTemplate(ctx, area, o, version, settings[pageSizeVariable])
	if err == nil {
		err = area.Remove(scratchDirName)
	}
	if err == nil {
		err = area.Copy(ctx, from, asuser.CopyOptions{To: area, As: scratchDirName})
	}
	if err != nil {
		defer area.Close()
		return nil, errors.Join(fmt.Errorf("temporary mysqld for CLONE: %w", err), area.Remove(scratchDirName))
	}
	remove := func() {
		defer area.Close()
		if err := area.Remove(scratchDirName); err != nil {
			o.Logger.Warn("cannot remove the temporary mysqld's datadir", "error", err)
		}
	}
	w, err := openWorkDir(o.StagingArea, roleScratch, filepath.Join(o.StagingArea, scratchDirName), o.CommandLine)
	if err != nil {
		remove()
		return nil, fmt.Errorf("temporary mysqld for CLONE: %w", err)
	}
	argv := o.CommandLine.argv(o.noDefaultsOptions(w.paths), scratchOptions(), innodbDirectoriesOption(o.BindMounts), formatOptions(settings))
	return startAndWait(ctx, launchSpec{role: roleScratch, work: w, argv: argv, stallTimeout: o.BootTimeout,
		logger: o.Logger, afterExit: remove, bindMounts: o.BindMounts})
}

// noDefaultsOptions are the options of a server without option files.
func (o *Options) noDefaultsOptions(p WritablePaths) []string {
	out := []string{"--no-defaults"}
	for _, name := range installDirVariables {
		if v := o.Paths[name]; v != "" {
			out = append(out, formatOption(name, v))
		}
	}
	for _, name := range []string{"datadir", "socket", "pid_file", "log_error", "tmpdir"} {
		out = append(out, formatOption(name, p.resolve(mySQL.outputPaths[name])))
	}
	return append(append(out, "--persisted-globals-load=OFF"), mySQLIsolationOptions()...)
}

func formatOptions(settings map[string]string) []string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		out = append(out, formatOption(name, settings[name]))
	}
	return out
}
