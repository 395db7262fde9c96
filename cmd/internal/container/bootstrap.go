package container

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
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

// findEntrypoint returns the path of the image's entrypoint, or "" if it has none. The entrypoint initializes the first
// datadir with the accounts and data that the container's variables ask for. It is run as root. Only root can read the
// files that variables such as MYSQL_ROOT_PASSWORD_FILE name, so the entrypoint must read them before it switches to
// another user.
func findEntrypoint(environ envLookup) string {
	configured := environ(entrypointVariable)
	if configured == "none" {
		return ""
	}
	if configured != "" {
		return configured
	}

	for _, name := range []string{"docker-entrypoint.sh", "/docker-entrypoint.sh", "/entrypoint.sh"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// bootstrapCluster creates the initial datadir of a new cluster, on the node that is to be its primary. It uses the
// image's entrypoint script if there is one. It saves the node's progress before and after, so that an interruption can
// be detected.
func (n *node) bootstrapCluster(ctx context.Context) error {
	if err := n.claimEmptyDatadir(boot.PhaseBootstrapping); err != nil {
		return err
	}

	var err error
	if entrypoint := findEntrypoint(n.environ); entrypoint != "" {
		err = n.runEntrypoint(ctx, entrypoint)
	} else {
		err = n.createDatadir(ctx)
	}
	if err != nil {
		return err
	}

	return boot.SaveFirstStart(n.cfg.StateDir, boot.PhaseBootstrapped)
}

// runEntrypoint lets the image's entrypoint initialize the datadir, and stops the mysqld that the entrypoint finally
// executes. That mysqld runs without networking, because its accounts are not complete yet.
//
// The entrypoint is not run at later starts, so features such as MARIADB_AUTO_UPGRADE have no effect.
func (n *node) runEntrypoint(ctx context.Context, entrypoint string) error {
	s := n.server
	args := slices.Concat([]string{filepath.Base(s.Prefix[0])}, s.Args, s.addedOptions, []string{"--skip-networking"})
	if s.flavor == flavorMySQL { // Percona's entrypoint does not switch users, and mysqld refuses to run as root
		args = append(args, "--user="+mysqlUser)
	}

	cmd := exec.Command(entrypoint, args...)
	cmd.Env = n.opts.ServerEnviron
	cmd.Stdout, cmd.Stderr = n.opts.Stdout, n.opts.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("run the image's entrypoint: %w", err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	for {
		select {
		case err := <-exited:
			if err == nil {
				err = errors.New("exited before mysqld started")
			}
			return fmt.Errorf("the image's entrypoint %s: %w", entrypoint, err)
		default:
		}

		if isRunningProgram(cmd.Process.Pid, s.Prefix[0]) && sandbox.ProbeSocket(ctx, s.socket) {
			_ = cmd.Process.Signal(syscall.SIGTERM)
			return <-exited
		}

		if err := retry.Wait(ctx, pollInterval); err != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM)
			return errors.Join(err, <-exited)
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
