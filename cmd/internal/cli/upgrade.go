package cli

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	sddbus "github.com/coreos/go-systemd/v22/dbus"

	"resilver/config/quote"
	"resilver/healing/clone/tool"
	"resilver/watchdog/sys/retry"
)

const (
	// restartCheckInterval is how often the sidecar looks for a new binary, or retries a postponed restart. A binary
	// that is unchanged for this long counts as completely written.
	restartCheckInterval = 5 * time.Second
	// upgradeCheckTimeout limits each run of the new binary, and the query to systemd.
	upgradeCheckTimeout = 30 * time.Second
)

// upgradeWatcher detects that a package or `make install` has replaced the running binary. Neither restarts the
// sidecar, because that would interrupt a clone from or to this node. Instead the sidecar exits as soon as it is idle,
// and systemd starts the new binary.
//
// `resilver supervise` keeps running the old binary, because its mysqld would stop with it.
type upgradeWatcher struct {
	path               string                      // where the binary is installed
	runningFile        os.FileInfo                 // the file that this process was started from
	configFile         string                      // the configuration that the new binary must accept
	checkRestartPolicy func(context.Context) error // fails unless systemd restarts this process after it exits
	process            restartable
	logger             *slog.Logger
}

// restartable is a running service that can be asked whether now is a safe time to stop it.
type restartable interface {
	// Busy returns the reason why the service should not stop now, or "" if it may.
	Busy() string
	// Retire is like Busy, but once it has returned "", the service starts no new work.
	Retire() string
}

// cancelOnUpgrade returns a child of ctx that is cancelled when this process should exit for an upgrade. The process
// should exit once its binary has been replaced on disk and systemd can safely start the new one. If this process does
// not run under systemd, cancelOnUpgrade returns ctx unchanged. The caller must call stop.
func cancelOnUpgrade(
	ctx context.Context, process restartable, configFile string, logger *slog.Logger,
) (_ context.Context, stop func()) {
	path, pathErr := os.Executable()
	runningFile, statErr := os.Stat("/proc/self/exe") // the running binary, even if path has been replaced already
	if os.Getenv("NOTIFY_SOCKET") == "" || pathErr != nil || statErr != nil {
		return ctx, func() {}
	}

	watcher := upgradeWatcher{
		path:               path,
		runningFile:        runningFile,
		configFile:         configFile,
		checkRestartPolicy: checkRestartAlways,
		process:            process,
		logger:             logger,
	}
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		if watcher.awaitUpgrade(ctx) {
			cancel()
		}
	})

	return ctx, func() {
		cancel()
		watching.Wait()
	}
}

// awaitUpgrade polls w.path until a new binary has been completely written there, and this process can safely exit for
// it. It then returns true, and the process must exit. It returns false when ctx is cancelled. While the upgrade has to
// wait, it logs each new reason.
func (w *upgradeWatcher) awaitUpgrade(ctx context.Context) bool {
	var previous os.FileInfo
	lastLogged := ""
	for retry.Wait(ctx, restartCheckInterval) == nil {
		// Compare inodes, because packages may give both versions the same time and size.
		current, err := os.Stat(w.path)
		if err != nil || os.SameFile(current, w.runningFile) {
			previous = nil
			continue
		}

		// A file that is still being written changes between two checks.
		isComplete := previous != nil && os.SameFile(current, previous) &&
			current.Size() == previous.Size() && current.ModTime().Equal(previous.ModTime())
		previous = current
		if !isComplete {
			continue
		}

		version, waitReason := w.tryRetire(ctx)
		if waitReason == "" {
			w.logger.Info("exiting so that systemd starts the new binary", "path", w.path, "new", version)
			return true
		}
		if ctx.Err() == nil && quote.Changed(&lastLogged, waitReason) {
			w.logger.Info("postponing the restart into the new binary", "path", w.path, "for", waitReason)
		}
	}
	return false
}

// tryRetire prepares this process to exit for an upgrade, if that is safe now. It is safe if w.process is idle, the new
// binary accepts the configuration, and systemd is set to restart the unit. tryRetire then tells w.process to start no
// new work, and returns the new binary's version. The process must then exit. If it is not safe, waitReason says why.
func (w *upgradeWatcher) tryRetire(ctx context.Context) (version, waitReason string) {
	if busyReason := w.process.Busy(); busyReason != "" {
		return "", busyReason
	}

	version, err := w.runNewBinary(ctx, "version")
	if err != nil {
		return "", err.Error()
	}
	if !strings.HasPrefix(version, "resilver ") {
		return "", "the new binary is not resilver"
	}
	if _, err := w.runNewBinary(ctx, "check-config", w.configFile); err != nil {
		return "", err.Error()
	}
	if err := w.checkRestartPolicy(ctx); err != nil {
		return "", err.Error()
	}

	return strings.TrimSpace(version), w.process.Retire()
}

// runNewBinary runs the new resilver binary, which an upgrade has put at w.path, and returns its output. The binary
// runs as the current user.
func (w *upgradeWatcher) runNewBinary(ctx context.Context, args ...string) (string, error) {
	command := tool.Command{
		Argv: append([]string{w.path}, args...),
		UID:  uint32(os.Geteuid()),
		GID:  uint32(os.Getegid()),
	}
	return command.Output(ctx, upgradeCheckTimeout)
}

// checkRestartAlways returns an error unless this process's systemd unit has Restart=always, which restarts it even
// after a successful exit.
func checkRestartAlways(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, upgradeCheckTimeout)
	defer cancel()

	conn, err := sddbus.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer conn.Close()

	unit, err := conn.GetUnitNameByPID(ctx, uint32(os.Getpid()))
	if err != nil {
		return fmt.Errorf("ask systemd for this unit: %w", err)
	}
	restart, err := conn.GetUnitTypePropertyContext(ctx, unit, "Service", "Restart")
	if err != nil {
		return fmt.Errorf("ask systemd for Restart= of %s: %w", unit, err)
	}

	if restart.Value.Value() != "always" {
		return fmt.Errorf("%s must be restarted manually because it does not have Restart=always", unit)
	}
	return nil
}
