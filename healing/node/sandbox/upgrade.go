package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"resilver/config/secret"
	"resilver/watchdog/sys/stall"
)

// UpgradeError means that mariadb-upgrade has run, and has failed.
type UpgradeError struct {
	Output string // the end of what it has printed
	Err    error
}

func (e *UpgradeError) Error() string {
	lines := strings.Split(strings.TrimSpace(e.Output), "\n")
	return fmt.Sprintf("mariadb-upgrade has failed (%v): %s", e.Err, strings.Join(lines[max(0, len(lines)-maxErrorLines):], "; "))
}

func (e *UpgradeError) Unwrap() error { return e.Err }

// UpgradeClone upgrades a backup of an earlier release series that is unpacked in the staging area. The temporary mysqld
// gets the live server's options, as it would in a package upgrade.
//
// On success the data has been shut down cleanly, has the same GTIDs, and is like a backup of the server's series.
func UpgradeClone(ctx context.Context, opts Options, datadir string) error {
	engine := detectEngine(opts.Paths)
	return engine.upgrade(ctx, opts.CommandLine, func() (*Server, error) {
		// A script would run before the tables that it changes are upgraded.
		opts.noInitFile, opts.replayOptions = true, engine.upgradeOptions()
		return StartOnClone(ctx, opts, datadir)
	})
}

// UpgradeInDirectory is [UpgradeClone] for a backup in any directory. Like [Serve], it reads no option file and needs no
// live server. After a [ServerError], the log that it names is kept.
func UpgradeInDirectory(ctx context.Context, opts ServeOptions, datadir string) error {
	home, err := newServeHome(opts)
	if err != nil {
		return err
	}
	options, err := home.writingOptions(datadir, home.replayMemory(datadir))
	if err == nil {
		err = home.engine().upgrade(ctx, opts.CommandLine, func() (*Server, error) {
			return home.start(ctx, datadir, secret.Secret{}, append(options, home.engine().upgradeOptions()...)...)
		})
	}
	return home.finish(ctx, err)
}

// upgradeOptions returns the options of a server that upgrades its data, and logs no transaction for that.
func (e *engine) upgradeOptions() []string {
	common := []string{"--skip-log-bin", "--read-only=OFF", "--transaction-read-only=OFF"}
	if e.flavor == mariaDB.flavor {
		// No account can be created before its tables are upgraded. Other users cannot reach the socket.
		return append(common, "--skip-grant-tables", "--log-slave-updates=OFF")
	}
	return append(common, "--upgrade=AUTO", "--log-replica-updates=OFF")
}

// upgrade upgrades the data of the server that start starts. MySQL does all of that before it accepts connections.
func (e *engine) upgrade(ctx context.Context, commandLine CommandLine, start func() (*Server, error)) (err error) {
	var tool string
	if e.flavor == mariaDB.flavor {
		if tool, err = FindUpgradeTool(commandLine); err != nil {
			return err
		}
	}

	server, err := start()
	if err != nil {
		return err
	}
	if tool != "" {
		err = server.whileRunning(ctx, func(ctx context.Context) error {
			watch := stall.Options{Activity: "the upgrade", PID: stall.Process(server.child.PID), Timeout: server.stallTimeout}
			return stall.Run(ctx, watch, func(ctx context.Context) error { return server.runUpgradeTool(ctx, tool) })
		})
	}
	if err == nil {
		err = server.Shutdown(ctx)
	}
	return errors.Join(err, server.Kill())
}

// upgradeToolOptions returns the options of mariadb-upgrade. --force makes it ignore which version the datadir says it has.
func upgradeToolOptions(paths WritablePaths) []string {
	return []string{"--no-defaults", "--force", "--silent", "--protocol=socket", "--socket=" + paths.Socket, "--user=root", "--tmpdir=" + paths.tmpDir()}
}

// runUpgradeTool runs mariadb-upgrade as mysqld's user.
func (s *Server) runUpgradeTool(ctx context.Context, tool string) error {
	commandLine := s.work.commandLine
	commandLine.Prefix = []string{tool}
	cmd := commandLine.command(ctx, upgradeToolOptions(s.work.paths))
	cmd.Env = append(cmd.Env, "PATH="+systemPath)
	output := &tailBuffer{}
	cmd.Stdout, cmd.Stderr = output, output

	exitErr, err := commandLine.runConfined(cmd, s.work.writableDirs()...)
	if _, failed := errors.AsType[*exec.ExitError](exitErr); failed && ctx.Err() == nil {
		return &UpgradeError{Output: output.String(), Err: exitErr}
	}
	return errors.Join(context.Cause(ctx), err, exitErr)
}
