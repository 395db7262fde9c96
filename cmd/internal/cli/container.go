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

// containerFlag is the flag that tells `supervise` and `run` that they run in a container.
const containerFlag = "container"

// runContainerInit runs the init process of a data node's or an arbiter's container. If the container is asked to run
// another program, that program replaces this process.
func (a *app) runContainerInit(ctx context.Context, command []string, stopTimeout time.Duration) error {
	if argv, isOtherProgram := container.Passthrough(command); isOtherProgram {
		path, err := exec.LookPath(argv[0])
		if err != nil {
			return &usageError{err}
		}
		return fmt.Errorf("run %s: %w", path, syscall.Exec(path, argv, a.Environ))
	}

	if container.IsArbiter(a.Environ) {
		return container.RunArbiter(ctx, a.Environ, func(keyring *clustersecret.Keyring, configFile string) error {
			a.keyring = keyring
			return a.runDaemon(ctx, configFile)
		})
	}

	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the resilver binary: %w", err)
	}

	// Join turns an empty server into a replica by cloning. It runs with its output discarded, because the log
	// already shows the steps of the clone, and any refusal by a safety check.
	quiet := *a
	quiet.output = "json"
	quiet.Stderr = io.Discard

	return container.Run(ctx, container.Options{
		Environ:       a.Environ,
		ServerEnviron: mysqldEnviron(a.Environ),
		Command:       command,
		Binary:        binary,
		Stdout:        underlyingFile(a.Stdout),
		Stderr:        underlyingFile(a.Stderr),
		StopTimeout:   stopTimeout,
		Logger:        a.logger(config.Default().Log),
		Join:          quiet.provisionReplica,
	})
}
