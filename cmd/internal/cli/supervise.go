package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/install"
	"resilver/cmd/internal/shutdown"
	"resilver/cmd/internal/sidecar"
	"resilver/cmd/internal/standby"
	"resilver/config"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

func (a *app) superviseCommand() *cobra.Command {
	var configFile, user string
	var stopTimeout time.Duration
	var start, inContainer bool
	c := &cobra.Command{
		Use:     "supervise -- mysqld [ARG]...",
		GroupID: "services",
		Short:   "Run mysqld without systemd: restart it after a crash, keep it stopped during a swap",
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case start:
				return cobra.NoArgs(c, args)
			case inContainer: // without arguments, the image's own server is run
				return nil
			}
			return cobra.MinimumNArgs(1)(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if start {
				return a.startServer(c.Context(), configFile)
			}
			if stopTimeout <= 0 {
				return &usageError{fmt.Errorf("--stop-timeout %v is not positive", stopTimeout)}
			}
			if inContainer {
				return a.runContainerInit(c.Context(), args, stopTimeout)
			}
			return a.supervise(c.Context(), configFile, args, user, stopTimeout)
		},
	}

	addConfigFlag(c, &configFile)
	addDurationFlag(c, &stopTimeout, "stop-timeout", service.ShutdownStallTimeout, "how long mysqld's shutdown may make no progress before mysqld is killed")
	c.Flags().StringVar(&user, "user", "", "system user to run mysqld as, if it is only set in an option file")
	c.Flags().BoolVar(&start, "start", false, "tell the running supervisor to start mysqld again after a shutdown")
	c.Flags().BoolVar(&inContainer, containerFlag, false, "act as a container's init process: also run the sidecar, and read the configuration from the environment")
	c.Flags().SetInterspersed(false) // the flags after the name of mysqld belong to mysqld
	return c
}

// supervise runs mysqld as a child process until ctx is cancelled. Before it stops mysqld, it asks the sidecar for a
// switchover if the configuration calls for one. It also does the job of `resilver fence`: if the sidecar crashes or
// hangs, it renews the lease that lets the primary stay writable, or else fences the primary.
func (a *app) supervise(ctx context.Context, configFile string, command []string, user string, stopTimeout time.Duration) error {
	stateDir, logConfig, err := config.LoadStateDir(configFile)
	if err != nil {
		return &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	binary, err := lookAbsolutePath(command[0])
	if err != nil {
		return &usageError{fmt.Errorf("find %s: %w; specify its full path", command[0], err)}
	}
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}

	command = append([]string{binary}, command[1:]...)
	if user != "" {
		command = append(command, "--user="+user)
	}

	// The supervisor sets the user, because a mysqld that changes its own user would outlive a killed supervisor.
	credential, err := service.CredentialFromUserOption(command)
	if err != nil {
		return &usageError{err}
	}
	if credential == nil && os.Geteuid() == 0 {
		a.logger(logConfig).Warn("no --user for mysqld: it will keep running if the supervisor is killed")
	}

	supervisor, err := service.NewSupervisor(service.SupervisorOptions{
		Command:         command,
		Credential:      credential,
		Env:             mysqldEnviron(a.Environ),
		Socket:          sidecar.SuperviseSocket(stateDir),
		ReadOnlyEnvFile: service.ReadOnlyEnvPath(stateDir),
		Guard: func(context.Context) error {
			return prepareStart(stateDir, sandbox.ParseOptions(command)["datadir"], a.logger(logConfig))
		},
		BeforeStop:  func() { standby.PrepareMysqldStop(stateDir, a.logger(logConfig)) },
		Stdout:      underlyingFile(a.Stdout),
		Stderr:      underlyingFile(a.Stderr),
		StopTimeout: stopTimeout,
		Logger:      a.logger(logConfig),
	})
	if err != nil {
		return err
	}

	stopStandby := standby.Start(ctx, stateDir, a.logger(logConfig))
	defer stopStandby()
	ctx, release := shutdown.DelayCancel(ctx, func(ctx context.Context) {
		shutdown.RequestSwitchover(ctx, config.AdminSocketIn(configFile), a.logger(logConfig))
	})
	defer release()

	if err := supervisor.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// lookAbsolutePath is exec.LookPath, but always returns an absolute path.
func lookAbsolutePath(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}

func (a *app) fenceCommand() *cobra.Command {
	var configFile string
	var beforeStop bool
	c := &cobra.Command{
		Use:     "fence",
		GroupID: "services",
		Args:    cobra.NoArgs,
		Short:   "Renew the primary lease or fence the primary if the sidecar crashes or hangs",
		Long:    fenceHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			stateDir, logConfig, err := loadStateDirOrDefault(configFile)
			if err != nil {
				return err
			}

			if beforeStop {
				socket := config.AdminSocketIn(configFile)
				if err := awaitRestartingSidecar(c.Context(), socket); err != nil {
					a.logger(logConfig).Info("not waiting for systemd to start the sidecar", "error", err)
				}
				shutdown.RequestSwitchover(c.Context(), socket, a.logger(logConfig))
				standby.PrepareMysqldStop(stateDir, a.logger(logConfig))
				return nil
			}

			ctx, stopUpgradeWatcher := cancelOnUpgrade(c.Context(), neverBusy{}, configFile, a.logger(logConfig))
			defer stopUpgradeWatcher()
			return standby.Run(ctx, stateDir, a.logger(logConfig))
		},
	}

	addConfigFlag(c, &configFile)
	c.Flags().BoolVar(&beforeStop, "before-stop", false,
		"prepare mysqld for its shutdown, with a switchover if the policy asks for one, and exit; run it only right before mysqld is stopped")
	return c
}

// sidecarRestartTime covers the RestartSec of resilver.service, and the sidecar's start.
const sidecarRestartTime = 5 * time.Second

// awaitRestartingSidecar waits up to sidecarRestartTime for the sidecar's admin socket. It runs while systemd stops
// mysqld, and the sidecar may be restarting at the same time. That happens when the package manager upgrades both, or
// when one command restarts both units. It does not wait if the sidecar's unit is stopped and not about to start.
//
// It also tells systemd to run the sidecar's queued start job now, to avoid a deadlock. The job waits for
// resilver-finish.service, which waits for mysqld to stop, which waits for this process. Ignoring that order is safe,
// because it only matters at boot.
func awaitRestartingSidecar(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, sidecarRestartTime)
	defer cancel()

	return retry.Until(ctx, sidecarRestartTime, 100*time.Millisecond, func() (bool, error) {
		// Query the unit's state first and its start job second, so that a restarting unit is not taken for stopped.
		unit, stateErr := service.QueryUnitState(ctx, install.SidecarUnit)
		starting, jobErr := service.ExpediteStart(ctx, install.SidecarUnit)
		switch {
		case stateErr != nil, jobErr != nil:
			return true, errors.Join(stateErr, jobErr)
		case starting:
			return false, nil // the socket may still belong to the process that is exiting
		}
		_, err := admin.Dial(socket)
		return err == nil || unit.Stopped, nil
	})
}

// neverBusy lets the fence process exit for an upgrade at any time, because the sidecar renews the primary lease in the
// meantime.
type neverBusy struct{}

// Busy always returns "", which means that the `resilver fence` process may exit now for an upgrade.
func (neverBusy) Busy() string { return "" }

// Retire always returns "", which means that the process may exit now for an upgrade. `resilver fence` has no work to
// finish first.
func (neverBusy) Retire() string { return "" }

// superviseOutput is the JSON of supervise --start.
type superviseOutput struct {
	Running bool `json:"running"`
	PID     int  `json:"pid"`
}

// startServer tells the running supervisor to start its mysqld.
func (a *app) startServer(ctx context.Context, configFile string) error {
	stateDir, _, err := config.LoadStateDir(configFile)
	if err != nil {
		return &usageError{hintIfNotExist(err, missingConfigHint)}
	}

	server, err := service.Supervised{Socket: sidecar.SuperviseSocket(stateDir)}.StartByOperator(ctx)
	if err != nil {
		return err
	}

	if a.wantsJSON() {
		return a.printJSON(superviseOutput{Running: server.Running, PID: server.PID})
	}
	a.printf("mysqld is running, pid %d\n", server.PID)
	return nil
}

// mysqldEnviron returns environ without resilver's own variables. With a backup store in S3 those include the AWS secrets,
// because an account with the FILE privilege can read mysqld's environment.
func mysqldEnviron(environ []string) []string {
	own := []string{"RESILVER_"}
	if slices.ContainsFunc(environ, func(e string) bool { return strings.HasPrefix(e, "RESILVER_BACKUP_STORE=s3://") }) {
		own = append(own, "AWS_SECRET_", "AWS_SESSION_TOKEN=")
	}
	return slices.DeleteFunc(slices.Clone(environ), func(e string) bool {
		return slices.ContainsFunc(own, func(prefix string) bool { return strings.HasPrefix(e, prefix) })
	})
}

// underlyingFile returns the file that w writes to, or nil if it is not a file.
func underlyingFile(w io.Writer) *os.File {
	f, _ := rawWriter(w).(*os.File)
	return f
}
