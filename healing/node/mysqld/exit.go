package mysqld

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/sys/retry"
)

// ExitTimeout is how long to wait, after restarts were disabled, for the exit of a crashing mysqld that the service
// manager has just restarted.
const ExitTimeout = 30 * time.Second

const exitPollInterval = 200 * time.Millisecond

// errReachableAgain means that a server that was down answers queries again.
var errReachableAgain = errors.New("mysqld is reachable again")

// AwaitExit waits until it is certain that no server runs on the datadir. The service manager must say so, and no
// process may hold the datadir's lock, the socket or the pid file. AwaitExit returns an error at once if the server
// answers queries, and after timeout if it keeps running without answering.
func (m *Instance) AwaitExit(ctx context.Context, last *LastSeen, timeout time.Duration) error {
	return retry.Until(ctx, timeout, exitPollInterval, func() (bool, error) {
		err := m.checkStopped(ctx, last)
		return err == nil || errors.Is(err, errReachableAgain), err
	})
}

// Exited reports whether it is proven that the mysqld process which last answered a probe has exited. Another mysqld
// may already be starting.
func (m *Instance) Exited(ctx context.Context) bool {
	last, err := m.LastSeen()
	if err != nil || last.Datadir == "" {
		return false
	}
	return last.Process.PID != 0 && last.Process.Exited() || m.checkNoProcess(ctx, &last) == nil
}

// checkStopped returns nil if mysqld is running neither under the service manager nor outside it.
func (m *Instance) checkStopped(ctx context.Context, last *LastSeen) error {
	status, err := m.Service.Status(ctx)
	if err != nil {
		return fmt.Errorf("cannot tell whether mysqld is running: the service manager is unreachable: %w", err)
	}
	if !status.Running {
		return m.checkNoProcess(ctx, last)
	}

	if obs := m.Server.Observe(ctx); obs.Reachable {
		return errReachableAgain
	}
	return fmt.Errorf("the service manager is running mysqld (process %d, after %d crashes)", status.PID, status.Crashes)
}

// checkNoProcess returns nil if no mysqld is running, judging by the datadir's lock, the socket and the pid file.
func (m *Instance) checkNoProcess(ctx context.Context, last *LastSeen) error {
	locator := service.ProcessLocator{
		Datadir:     last.Datadir,
		DataHomeDir: service.DataHomeDir(last.Datadir, last.Paths),
		Socket:      m.Socket,
		PIDFile:     last.Paths["pid_file"],
	}
	if errors.Is(service.MayConnect(ctx, m.Service), service.ErrWouldSocketActivate) {
		locator.Socket = "" // the service manager listens on the socket, not mysqld
	}

	process, err := m.Machine.Find(ctx, locator)
	if errors.Is(err, service.ErrNotRunning) {
		return nil
	}
	if err != nil {
		return err
	}

	err = fmt.Errorf("mysqld is running as process %d, outside the service manager", process.PID)
	return errors.Join(err, process.Close())
}
