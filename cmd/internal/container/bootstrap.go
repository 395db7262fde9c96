package container

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"resilver/healing/node/sandbox"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/sys/proc"
	"resilver/watchdog/sys/retry"
)

// entrypointVariable names the image's own entrypoint, for images in which it is not found automatically. The value
// "none" means that there is no entrypoint.
const entrypointVariable = "RESILVER_ENTRYPOINT"

// findEntrypoint is the program of the image that makes a first datadir, with the accounts and
// data that its variables ask for; empty where it has none.
// It is run as root, and must read its _FILE variables before it becomes another user: they are root's alone.
func findEntrypoint(environ envLookup) string {
	if path := environ(entrypointVariable); path != "" {
		return strings.TrimSuffix(path, "none")
	}
	for _, name := range []string{"docker-entrypoint.sh", "/docker-entrypoint.sh", "/entrypoint.sh"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// bootstrapCluster makes the first data of the cluster.
func (n *node) bootstrapCluster(ctx context.Context) error {
	if err := n.claimEmptyDatadir(boot.PhaseBootstrapping); err != nil {
		return err
	}
	make := n.createDatadir
	if entrypoint := findEntrypoint(n.environ); entrypoint != "" {
		make = func(ctx context.Context) error { return n.runEntrypoint(ctx, entrypoint) }
	}
	if err := make(ctx); err != nil {
		return err
	}
	return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseBootstrapped)
}

// runEntrypoint has the image make the data, and ends the server that its entrypoint becomes
// then. Nobody reaches that one: its accounts are not complete.
// It is run at no later start, so that what it would do then, as for MARIADB_AUTO_UPGRADE, is not done.
func (n *node) runEntrypoint(ctx context.Context, entrypoint string) error {
	s := n.server
	args := slices.Concat([]string{filepath.Base(s.Prefix[0])}, s.Args, s.addedOptions, []string{"--skip-networking"})
	if s.flavor == flavorMySQL { // Percona's entrypoint stays who it is, and mysqld refuses to be root
		args = append(args, "--user="+mysqlUser)
	}
	cmd := exec.Command(entrypoint, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = n.opts.ServerEnviron, n.opts.Stdout, n.opts.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("run the image's entrypoint: %w", err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	for {
		select {
		case err := <-ended:
			if err == nil {
				err = errors.New("exited before mysqld started")
			}
			return fmt.Errorf("the image's entrypoint %s: %w", entrypoint, err)
		default:
		}
		if isRunningProgram(cmd.Process.Pid, s.Prefix[0]) && sandbox.ProbeSocket(ctx, s.socket) {
			_ = cmd.Process.Signal(syscall.SIGTERM)
			return <-ended
		}
		if err := retry.Wait(ctx, pollInterval); err != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
			return errors.Join(err, <-ended)
		}
	}
}

const pollInterval = 200 * time.Millisecond

// isRunningProgram reports whether the process currently runs the program. An entrypoint replaces itself with mysqld
// when it has finished.
func isRunningProgram(pid int, program string) bool {
	args, err := proc.Args(pid)
	return err == nil && filepath.Base(args[0]) == filepath.Base(program)
}
