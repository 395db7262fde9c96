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
	sidecarRestartDelay = 2 * time.Second // before it is started again
	sidecarStopTimeout  = 8 * time.Second // after which it is killed when the container stops
	reapInterval        = 5 * time.Second
)

// runSidecar keeps the sidecar running until ctx ends. It is a process of its own, so that
// nothing that happens to it happens to the server.
func (n *node) runSidecar(ctx context.Context) {
	for ctx.Err() == nil {
		cmd := exec.CommandContext(ctx, n.opts.Binary, "run", "--container", "--config", configPath)
		cmd.Env, cmd.Stdout, cmd.Stderr = n.opts.Environ, n.opts.Stdout, n.opts.Stderr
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

// forwardSIGHUP gives a signal that asks for no end to both programs: the sidecar reads its files anew,
// and the server begins new logs.
func (n *node) forwardSIGHUP(ctx context.Context) {
	told := make(chan os.Signal, 1)
	signal.Notify(told, syscall.SIGHUP)
	defer signal.Stop(told)
	for {
		select {
		case <-ctx.Done():
			return
		case <-told:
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

// reapOrphans collects processes whose own parents have ended, which is up to process 1. Its
// own children are collected at once by those who have started them: what is found dead twice
// is nobody's.
func reapOrphans(ctx context.Context) {
	dead := map[int]bool{}
	for retry.Wait(ctx, reapInterval) == nil {
		now := map[int]bool{}
		all, _ := procfs.AllProcs()
		for _, p := range all {
			if stat, err := p.Stat(); err == nil && stat.PPID == 1 && stat.State == "Z" {
				now[p.PID] = true
			}
		}
		for pid := range now {
			if dead[pid] {
				_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil)
			}
		}
		dead = now
	}
}
