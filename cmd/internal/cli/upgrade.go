package cli

import (
	"context"
	"errors"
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
	// restartCheckInterval is how often a new program is looked for: one that is being
	// written is not the same file twice.
	restartCheckInterval = 5 * time.Second
	upgradeCheckTimeout  = 30 * time.Second // for one answer
)

// upgradeWatcher is the program that a package, or make install, puts in the place of
// the one that runs. Nothing restarts a sidecar for it, as that would end a copy
// from or to its node: the sidecar itself ends in a quiet moment, and systemd
// starts the new program.
// `resilver supervise` runs on as the program that it was: its mysqld would end with it.
type upgradeWatcher struct {
	path               string      // of the program that runs
	runningFile        os.FileInfo // its file
	configFile         string      // what the new program must be able to run by
	checkRestartPolicy func(context.Context) error
	process            restartable
	logger             *slog.Logger
}

// restartable is the sidecar that runs. Both say why it should not end now, nothing
// where it may; after an empty answer of Retire nothing begins there any more.
type restartable interface {
	Busy() string
	Retire() string
}

// cancelOnUpgrade is ctx, which then also ends when a new program is to take over.
// It is ctx itself where no service manager started this process. The caller calls
// done in the end.
func cancelOnUpgrade(ctx context.Context, old restartable, config string, logger *slog.Logger) (_ context.Context, done func()) {
	path, err := os.Executable()
	runs, statErr := os.Stat("/proc/self/exe") // whatever lies at its path by now
	if os.Getenv("NOTIFY_SOCKET") == "" || err != nil || statErr != nil {
		return ctx, func() {}
	}
	s := upgradeWatcher{path: path, runningFile: runs, configFile: config, checkRestartPolicy: checkRestartAlways, process: old, logger: logger}
	ctx, end := context.WithCancel(ctx)
	var wait sync.WaitGroup
	wait.Go(func() {
		if s.awaitUpgrade(ctx) {
			end()
		}
	})
	return ctx, func() { end(); wait.Wait() }
}

// awaitUpgrade returns true once this process is to end for the new program, and false
// when ctx ends. What it waits for is logged when that changes.
func (s *upgradeWatcher) awaitUpgrade(ctx context.Context) bool {
	var seen os.FileInfo
	for said := ""; retry.Wait(ctx, restartCheckInterval) == nil; {
		now, err := os.Stat(s.path)
		if err != nil || os.SameFile(now, s.runningFile) { // packages may set equal times and sizes
			seen = nil
			continue
		}
		whole := seen != nil && os.SameFile(now, seen) && now.Size() == seen.Size() && now.ModTime().Equal(seen.ModTime())
		if seen = now; !whole {
			continue
		}
		version, why := s.tryRetire(ctx)
		if why == "" {
			s.logger.Info("exiting so that systemd starts the new binary", "path", s.path, "new", version)
			return true
		}
		if ctx.Err() == nil && quote.Changed(&said, why) {
			s.logger.Info("postponing the restart into the new binary", "path", s.path, "for", why)
		}
	}
	return false
}

// tryRetire says why the new program cannot take over yet; empty: it must now.
func (s *upgradeWatcher) tryRetire(ctx context.Context) (version, why string) {
	if why := s.process.Busy(); why != "" {
		return "", why
	}
	version, err := s.runNewBinary(ctx, "version")
	if err == nil && !strings.HasPrefix(version, "resilver ") {
		err = errors.New("the new binary is not resilver")
	}
	if err == nil {
		_, err = s.runNewBinary(ctx, "check-config", s.configFile)
	}
	if err == nil {
		err = s.checkRestartPolicy(ctx)
	}
	if err != nil {
		return "", err.Error()
	}
	return strings.TrimSpace(version), s.process.Retire()
}

func (s *upgradeWatcher) runNewBinary(ctx context.Context, args ...string) (string, error) {
	return tool.Command{Argv: append([]string{s.path}, args...), UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}.Output(ctx, upgradeCheckTimeout)
}

// checkRestartAlways asks systemd whether this process's unit is started again after
// it has ended well; nil is yes.
func checkRestartAlways(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, upgradeCheckTimeout)
	defer cancel()
	c, err := sddbus.NewWithContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer c.Close()
	unit, err := c.GetUnitNameByPID(ctx, uint32(os.Getpid()))
	if err != nil {
		return fmt.Errorf("ask systemd for this unit: %w", err)
	}
	p, err := c.GetUnitTypePropertyContext(ctx, unit, "Service", "Restart")
	if err != nil {
		return fmt.Errorf("ask systemd for Restart= of %s: %w", unit, err)
	}
	if p.Value.Value() != "always" {
		return fmt.Errorf("%s must be restarted manually because it does not have Restart=always", unit)
	}
	return nil
}
