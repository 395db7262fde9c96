package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/healing/topology/fence"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/safefile"
	"resilver/watchdog/sys/stall"
)

// This file restarts mysqld for new options, and does not leave it down because of them.

const (
	// responseTimeout is how long a server that systemd has started may take to respond.
	responseTimeout = time.Minute
	// restartTimeout limits a restart of a server that keeps making progress but never becomes ready.
	restartTimeout = 24 * time.Hour
	// maxLogBytes is how much of mysqld's error log is read.
	maxLogBytes = 1 << 20
)

// planRestart plans a restart of mysqld if new options require one. If a restart is not allowed, it lists those options
// in p.PendingRestart instead. It returns an error if the restart could trigger a failover. Through
// refuseInvalidOptions, it also fails if mysqld would not start again, or would lose a setting that replication depends
// on.
func (p *planner) planRestart(ctx context.Context) error {
	// fence.LeaseConfigFile exists on a primary with automatic failover. A server that was standalone until this
	// installation has no replicas, so it cannot be failed over.
	mayFailOver := p.exists(filepath.Join(p.Config.StateDir, fence.LeaseConfigFile)) && !p.Server.joinsCluster()

	switch {
	case len(p.missingOptions.Restart) == 0:
		return nil
	case !p.Restart || p.NoSystemd:
		p.PendingRestart = p.missingOptions.Restart
		if p.Inspect && p.Role == RoleFirstPrimary { // `resilver setup` will ask the operator for --restart
			return p.refuseInvalidOptions(ctx)
		}
		return nil
	case mayFailOver:
		return errors.New("this node is the primary, and a slow restart would trigger a failover: run `resilver switch` first, then retry; or install without --restart, and run `resilver restart`")
	}

	p.Restarts = p.missingOptions.Restart
	p.addChange("systemctl restart "+p.Server.Unit, p.restartServer)
	return p.refuseInvalidOptions(ctx)
}

// refuseInvalidOptions returns a [checkError] if mysqld would not start with its current option files, or if a restart
// would undo a setting that replication depends on. The operator may have edited the files since mysqld's last start.
func (p *planner) refuseInvalidOptions(ctx context.Context) error {
	s := p.Server
	problems := p.lostSettingErrors()
	if _, err := mysqld.ValidateOptions(ctx, s.sql, s.commandLine(), s.Observation.Flavor); err != nil {
		problems = append(problems, fmt.Errorf("mysqld would not start again: %w. Fix: correct its option files on %s", err, p.Node))
	}

	if len(problems) == 0 {
		return nil
	}
	return &checkError{problems}
}

// lostSettingErrors returns an error for each replication setting that a restart of mysqld would undo. It counts only
// the settings that replication depends on, and assumes that the planned option lines have been written.
func (p *planner) lostSettingErrors() (problems []error) {
	s := p.Server
	next := mysqld.StartOptions{Files: slices.Clone(s.StartupOptions), Persisted: s.Persisted}
	for _, line := range p.missingOptions.Lines {
		next.Files = append(next.Files, "--"+line)
	}

	for _, lost := range next.LostSettings(s.Observation, s.Variables) {
		if lost.Fatal {
			problems = append(problems, errors.New(lost.Message(p.Node)+". Fix: "+lost.Hint(p.Node)))
		}
	}
	return problems
}

// restartServer restarts mysqld. If that fails, it removes the options that resilver has just added, and starts mysqld
// again.
func (p *planner) restartServer(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx) // an interruption must not leave mysqld down
	readNewLog := p.watchErrorLog()

	startErr := p.startServer(ctx, "restart")
	if startErr == nil {
		return nil
	}
	if reason := sandbox.FirstErrors(readNewLog(ctx)); reason != "" {
		startErr = errors.New(reason)
	}

	err := p.revertOptions(p.sidecarEnabled(ctx))
	if err == nil {
		_, _ = p.Run(ctx, "systemctl", "reset-failed", p.Server.Unit) // the failed starts may have reached the start limit
		err = p.startServer(ctx, "start")
	}
	if err != nil {
		return fmt.Errorf("mysqld did not start (%w), and IS STILL DOWN after resilver tried its previous options (%w). See `journalctl --unit %s` on %s",
			startErr, err, quote.Shell(p.Server.Unit), p.Node)
	}
	return fmt.Errorf("mysqld did not start with the new options (%w). resilver has restored the previous options, and mysqld is running again. Fix: correct that error on %s", startErr, p.Node)
}

// startServer runs `systemctl VERB` on mysqld's unit, where verb is start or restart, and waits until mysqld responds.
// The exit status of systemctl is not enough: it reports success even if `resilver start-guard`, the unit's
// ExecCondition, has prevented the start.
func (p *planner) startServer(ctx context.Context, verb string) error {
	s := p.Server
	if err := p.runUnlessServerStalls(ctx, "systemctl", verb, s.Unit); err != nil {
		return err
	}

	return retry.Until(ctx, responseTimeout, responseTimeout/300, func() (bool, error) {
		seen := s.sql.Observe(ctx)
		if seen.Reachable {
			return true, nil
		}
		return false, fmt.Errorf("mysqld does not respond %s after its start: %s", responseTimeout, seen.Err)
	})
}

// runUnlessServerStalls runs a command that waits for mysqld's shutdown or recovery. It cancels the command if mysqld
// makes no progress for commandTimeout, or after restartTimeout in total.
func (p *planner) runUnlessServerStalls(ctx context.Context, argv ...string) error {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()

	mainPID := func(ctx context.Context) int {
		pid, _ := strconv.Atoi(p.unitProperty(ctx, p.Server.Unit, "MainPID"))
		return pid
	}
	opts := stall.Options{Activity: "mysqld", PID: mainPID, Timeout: commandTimeout}
	return stall.Run(ctx, opts, func(ctx context.Context) error {
		_, err := p.Run(ctx, argv...)
		return err
	})
}

// revertOptions edits resilver's option files after a failed restart, so that they again have the settings with which
// mysqld was running. The parameter sidecarRuns says whether a sidecar will make the server writable after its start.
// If no sidecar will, and the server was writable, the read-only options are removed too.
func (p *planner) revertOptions(sidecarRuns bool) error {
	s := p.Server
	location := locateOptionFiles(s.Program.Args)
	unwanted := p.missingOptions.Untried                                 // the added lines with which mysqld has never run
	if s.Observation.Writable() && !s.mustBeReadOnly() && !sidecarRuns { // nothing else would make it writable
		unwanted = slices.Concat(unwanted, readOnlyLines)
	}

	text, err := readOptionFile(p.Root + location.ownFile)
	if err == nil {
		err = p.write(file{location.ownFile, 0o644, withoutLines(string(text), unwanted)})
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the node may have no such file
		return err
	}

	if p.runningListenFile != nil {
		return p.write(*p.runningListenFile)
	}
	return nil
}

// watchErrorLog returns a function that reads what mysqld has logged since this call.
func (p *planner) watchErrorLog() func(context.Context) string {
	s := p.Server
	path := s.Paths["log_error"]
	if !filepath.IsAbs(path) {
		path = filepath.Join(s.Observation.Datadir, path)
	}

	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		return func(context.Context) string { return readLog(path, info.Size()) }
	}

	since := "@" + strconv.FormatInt(time.Now().Unix(), 10)
	return func(ctx context.Context) string {
		out, _ := p.Run(ctx, "journalctl", "--no-pager", "--output=cat", "--since", since, "--unit", s.Unit)
		return out
	}
}

// readLog returns up to maxLogBytes of a log file, starting at offset. It returns "" if the file cannot be read.
func readLog(path string, offset int64) string {
	f, err := safefile.Open(path)
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }()

	var text strings.Builder
	_, _ = io.Copy(&text, io.NewSectionReader(f, offset, maxLogBytes))
	return text.String()
}
