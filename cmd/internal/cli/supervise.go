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
	"resilver/cmd/internal/sidecar"
	"resilver/config"
	"resilver/healing/node/sandbox"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/sys/retry"
)

func (a *app) superviseCommand() *cobra.Command {
	var file, user string
	var stop time.Duration
	var start, inside bool
	c := &cobra.Command{
		Use: "supervise -- mysqld [ARG]...", GroupID: "daemon",
		Short: "Run mysqld without systemd: restart it after a crash, keep it stopped during a swap",
		Args: func(c *cobra.Command, args []string) error {
			switch {
			case start:
				return cobra.NoArgs(c, args)
			case inside: // the image's own server, where none is named
				return nil
			}
			return cobra.MinimumNArgs(1)(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			if start {
				return a.startServer(c.Context(), file)
			}
			if stop <= 0 {
				return &usageError{fmt.Errorf("--stop-timeout %v is not positive", stop)}
			}
			if inside {
				return a.runContainerInit(c.Context(), args, stop)
			}
			return a.supervise(c.Context(), file, args, user, stop)
		},
	}
	addConfigFlag(c, &file)
	addDurationFlag(c, &stop, "stop-timeout", service.ShutdownStallTimeout, "how long mysqld's shutdown may make no progress before mysqld is killed")
	c.Flags().StringVar(&user, "user", "", "system user to run mysqld as, if it is only set in an option file")
	c.Flags().BoolVar(&start, "start", false, "tell the running supervisor to start mysqld again after a shutdown")
	c.Flags().BoolVar(&inside, containerFlag, false, "act as a container's init process: also run the sidecar, and read the configuration from the environment")
	c.Flags().SetInterspersed(false) // what follows mysqld is its own
	return c
}

func (a *app) supervise(ctx context.Context, file string, command []string, user string, stop time.Duration) error {
	stateDir, log, err := config.LoadStateDir(file)
	if err != nil {
		return &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	program, err := exec.LookPath(command[0])
	if err == nil {
		program, err = filepath.Abs(program)
	}
	if err != nil {
		return &usageError{fmt.Errorf("find %s: %w; specify its full path", command[0], err)}
	}
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return fmt.Errorf("create state_dir: %w", err)
	}
	command = append([]string{program}, command[1:]...)
	if user != "" {
		command = append(command, "--user="+user)
	}
	// A mysqld that changes its user by itself would outlive a killed supervisor.
	as, err := service.RunAs(command)
	if err != nil {
		return &usageError{err}
	}
	if as == nil && os.Geteuid() == 0 {
		a.logger(log).Warn("no --user for mysqld: it will keep running if the supervisor is killed")
	}
	s, err := service.NewSupervisor(service.SupervisorOptions{
		Command:         command,
		Credential:      as,
		Env:             mysqldEnviron(a.Environ),
		Socket:          sidecar.SuperviseSocket(stateDir),
		ReadOnlyEnvFile: service.ReadOnlyEnvPath(stateDir),
		Guard: func(context.Context) error {
			return prepareStart(stateDir, sandbox.ParseOptions(command)["datadir"], a.logger(log))
		},
		BeforeStop:  func() { sidecar.BeforeStop(stateDir, a.logger(log)) },
		Stdout:      underlyingFile(a.Stdout),
		Stderr:      underlyingFile(a.Stderr),
		StopTimeout: stop,
		Logger:      a.logger(log),
	})
	if err != nil {
		return err
	}
	defer sidecar.StartStandby(ctx, stateDir, a.logger(log))()

	ctx, release := sidecar.DelayCancel(ctx, func(ctx context.Context) {
		sidecar.RequestShutdownSwitchover(ctx, config.AdminSocketIn(file), a.logger(log))
	})
	defer release()
	if err := s.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func (a *app) fenceCommand() *cobra.Command {
	var file string
	var beforeStop bool
	c := &cobra.Command{
		Use: "fence", GroupID: "daemon", Args: cobra.NoArgs,
		Short: "Renew the primary lease or fence the primary if the sidecar crashes or hangs",
		Long:  fenceHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			stateDir, log, err := loadStateDirOrDefault(file)
			if err != nil {
				return err
			}
			if beforeStop {
				socket := config.AdminSocketIn(file)
				if err := awaitRestartingSidecar(c.Context(), socket); err != nil {
					a.logger(log).Info("not waiting for systemd to start the sidecar", "error", err)
				}
				sidecar.RequestShutdownSwitchover(c.Context(), socket, a.logger(log))
				sidecar.BeforeStop(stateDir, a.logger(log))
				return nil
			}
			ctx, done := cancelOnUpgrade(c.Context(), neverBusy{}, file, a.logger(log))
			defer done()
			return sidecar.RunStandby(ctx, stateDir, a.logger(log))
		},
	}
	addConfigFlag(c, &file)
	c.Flags().BoolVar(&beforeStop, "before-stop", false, "prepare mysqld for its shutdown, with a switchover if the policy asks for one, and exit; run it only right before mysqld is stopped")
	return c
}

// sidecarRestartTime covers the RestartSec of resilver.service, and the sidecar's start.
const sidecarRestartTime = 5 * time.Second

// awaitRestartingSidecar waits briefly if systemd is starting the sidecar. That happens when one run of the package
// manager upgrades both resilver and the server, or when one command restarts both units.
//
// During a restart of mysqld, systemd would start the sidecar only after this process has exited: the sidecar is
// ordered after resilver-finish.service, whose start job waits for mysqld's stop. That order only matters at boot.
func awaitRestartingSidecar(ctx context.Context, socket string) error {
	ctx, cancel := context.WithTimeout(ctx, sidecarRestartTime)
	defer cancel()

	return retry.Until(ctx, sidecarRestartTime, 100*time.Millisecond, func() (bool, error) {
		// Read the state before the jobs: a unit that becomes inactive in between then shows its start job.
		unit, stateErr := service.StateOf(ctx, install.SidecarUnit)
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

// neverBusy may end for a new program at any time: the sidecar holds the lease meanwhile.
type neverBusy struct{}

func (neverBusy) Busy() string   { return "" }
func (neverBusy) Retire() string { return "" }

// superviseOutput is the JSON of supervise --start.
type superviseOutput struct {
	Running bool `json:"running"`
	PID     int  `json:"pid"`
}

// startServer tells the running supervisor to start its mysqld.
func (a *app) startServer(ctx context.Context, file string) error {
	stateDir, _, err := config.LoadStateDir(file)
	if err != nil {
		return &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	st, err := service.Supervised{Socket: sidecar.SuperviseSocket(stateDir)}.StartByOperator(ctx)
	if err != nil {
		return err
	}
	if a.wantsJSON() {
		return a.printJSON(superviseOutput{st.Running, st.PID})
	}
	a.printf("mysqld is running, pid %d\n", st.PID)
	return nil
}

// mysqldEnviron is the environment without what is meant for resilver.
func mysqldEnviron(environ []string) []string {
	return slices.DeleteFunc(slices.Clone(environ), func(e string) bool { return strings.HasPrefix(e, "RESILVER_") })
}

func underlyingFile(w io.Writer) *os.File {
	f, _ := rawWriter(w).(*os.File)
	return f
}
