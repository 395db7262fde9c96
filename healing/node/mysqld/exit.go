package mysqld

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/service"
	"resilver/watchdog/sys/retry"
)

// ExitTimeout is how long a mysqld that its manager has just started again
// may take to die, once nothing starts it any more.
const ExitTimeout = 30 * time.Second

const exitPollInterval = 200 * time.Millisecond

// AwaitExit returns nil once it is proven that no server runs on the
// datadir: its manager says so, and neither lock nor socket nor pid file knows
// of one. A server that answers is an error, and so is one that goes on running
// without.
func (m *Instance) AwaitExit(ctx context.Context, last *LastSeen, patience time.Duration) error {
	return retry.Until(ctx, patience, exitPollInterval, func() (bool, error) {
		err := m.checkStopped(ctx, last)
		return err == nil || errors.Is(err, errReachableAgain), err
	})
}

// Exited reports whether it is proven that the process which last answered a probe has exited. Another one may be
// starting.
func (m *Instance) Exited(ctx context.Context) bool {
	last, err := m.LastSeen()
	if err != nil || last.Datadir == "" {
		return false
	}
	return last.Process.PID != 0 && last.Process.Exited() || m.checkNoProcess(ctx, &last) == nil
}

// errReachableAgain is a server that was dead and answers again.
var errReachableAgain = errors.New("mysqld is reachable again")

func (m *Instance) checkStopped(ctx context.Context, last *LastSeen) error {
	status, err := m.Service.Status(ctx)
	if err != nil {
		return fmt.Errorf("cannot tell whether mysqld is running: the service manager is unreachable: %w", err)
	}
	if status.Running {
		if obs := m.Server.Observe(ctx); obs.Reachable {
			return errReachableAgain
		}
		return fmt.Errorf("the service manager is running mysqld (process %d, after %d crashes)", status.PID, status.Crashes)
	}
	return m.checkNoProcess(ctx, last)
}

// checkNoProcess returns nil if no process holds the datadir's lock, the socket or the pid file.
func (m *Instance) checkNoProcess(ctx context.Context, last *LastSeen) error {
	id := service.ProcessLocator{Datadir: last.Datadir, Home: service.DataHomeDir(last.Datadir, last.Paths), Socket: m.Socket, PIDFile: last.Paths["pid_file"]}
	if errors.Is(service.MayConnect(ctx, m.Service), service.ErrWouldSocketActivate) {
		id.Socket = "" // the manager listens there, and no server
	}
	p, err := m.Machine.Find(ctx, id)
	if err == nil {
		pid := p.PID
		return errors.Join(fmt.Errorf("mysqld is running as process %d, outside the service manager", pid), p.Close())
	}
	if !errors.Is(err, service.ErrNotRunning) {
		return err
	}
	return nil
}
