package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/internal/container"
	"resilver/config"
)

// containerFlag has supervise be that of a container.
const containerFlag = "container"

// runContainerInit is the init process of a data node's or an arbiter's container. If the container is asked to run another
// program, that program replaces this process.
func (a *app) runContainerInit(ctx context.Context, command []string, stop time.Duration) error {
	if argv, other := container.Passthrough(command); other {
		path, err := exec.LookPath(argv[0])
		if err != nil {
			return &usageError{err}
		}
		return fmt.Errorf("run %s: %w", path, syscall.Exec(path, argv, a.Environ))
	}
	if container.IsArbiter(a.Environ) {
		return container.RunArbiter(ctx, a.Environ, func(ring *clustersecret.Keyring, configFile string) error {
			a.keyring = ring
			return a.runDaemon(ctx, configFile)
		})
	}

	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the resilver binary: %w", err)
	}
	quiet := *a // a refusal is logged once, and the sidecar logs the steps
	quiet.output, quiet.Stderr = "json", io.Discard
	return container.Run(ctx, container.Options{
		Environ: a.Environ, ServerEnviron: mysqldEnviron(a.Environ), Command: command, Binary: program,
		Stdout: underlyingFile(a.Stdout), Stderr: underlyingFile(a.Stderr), StopTimeout: stop, Logger: a.logger(config.Default().Log), Join: quiet.provisionReplica,
	})
}
