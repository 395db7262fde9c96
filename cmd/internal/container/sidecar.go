package container

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/internal/sidecar"
	"resilver/healing/node/service"
	"resilver/watchdog/sys/retry"
)

const (
	sidecarRestartDelay = 2 * time.Second // between an exit of the sidecar and its next start
	sidecarStopTimeout  = 8 * time.Second // between SIGTERM and SIGKILL when the container stops
	reapInterval        = 5 * time.Second
)

// runSidecar keeps the sidecar running until ctx is cancelled. The sidecar is a separate process, so that its crash
// cannot affect mysqld.
func (n *node) runSidecar(ctx context.Context) {
	for ctx.Err() == nil {
		cmd := exec.CommandContext(ctx, n.opts.Binary, "run", "--container", "--config", ConfigPath)
		cmd.Env = n.opts.Environ
		cmd.Stdout, cmd.Stderr = n.opts.Stdout, n.opts.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = sidecarStopTimeout

		err := cmd.Start()
		if err == nil {
			n.sidecarPID.Store(int64(cmd.Process.Pid))
			err = cmd.Wait()
			n.sidecarPID.Store(0)
		}

		if ctx.Err() == nil {
			n.opts.Logger.Error("the sidecar exited; restarting it", "error", err)
		}
		_ = retry.Wait(ctx, sidecarRestartDelay)
	}
}

// forwardSIGHUP passes each SIGHUP on to the sidecar, which reloads its files, and to mysqld, which flushes its logs.
func (n *node) forwardSIGHUP(ctx context.Context) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)

	for {
		select {
		case <-ctx.Done():
			return
		case <-hangups:
			if pid := n.sidecarPID.Load(); pid > 0 {
				_ = syscall.Kill(int(pid), syscall.SIGHUP)
			}

			server, err := service.Supervised{Socket: sidecar.SuperviseSocket(n.cfg.StateDir)}.Status(ctx)
			if err == nil && server.PID > 0 {
				_ = syscall.Kill(server.PID, syscall.SIGHUP)
			}
		}
	}
}

// reapOrphans periodically reaps zombies whose parents have exited, which is the duty of process 1, until ctx is
// cancelled. It must not reap the children that this process has started, because other code waits for those. That code
// reaps them as soon as they exit. So a zombie counts as an orphan only if two consecutive scans find it.
func reapOrphans(ctx context.Context) {
	previousZombies := map[int]bool{}
	for retry.Wait(ctx, reapInterval) == nil {
		zombies := map[int]bool{}
		procs, _ := procfs.AllProcs()
		for _, p := range procs {
			if stat, err := p.Stat(); err == nil && stat.PPID == 1 && stat.State == "Z" {
				zombies[p.PID] = true
			}
		}

		for pid := range zombies {
			if previousZombies[pid] {
				_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
			}
		}
		previousZombies = zombies
	}
}
