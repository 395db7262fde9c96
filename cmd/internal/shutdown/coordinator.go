// Package shutdown implements policy.switchover_on_shutdown. coordinator.go decides in the sidecar when a stop needs a
// switchover, and request.go is the side of the process that stops mysqld. Package role performs the switchover.
package shutdown

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"golang.org/x/sync/singleflight"

	"resilver/config"
	"resilver/healing/node/service"
	"resilver/healing/topology/role"
	"resilver/watchdog/model"
)

// Coordinator is the sidecar's part in a planned stop of mysqld or its host.
type Coordinator struct {
	Role    *role.Reconciler
	Systemd *service.Systemd // nil under another service manager
	Config  func() *config.Config
	// FirstProbe is closed after the first probe of mysqld.
	FirstProbe <-chan struct{}
	Logger     *slog.Logger

	runs singleflight.Group // see Prepare
}

// Prepare prepares the cluster for a stop of the local mysqld. If the configuration key
// policy.switchover_on_shutdown is set, a primary switches over to a replica. Prepare returns when mysqld may
// be stopped, after role.ShutdownTimeout at the latest. Concurrent calls share one run and its result. They occur when
// the host shuts down, because both mysqld's systemd unit and the stopping sidecar then call it.
func (c *Coordinator) Prepare(ctx context.Context) model.ShutdownResult {
	ctx, cancel := context.WithTimeout(ctx, role.ShutdownTimeout)
	defer cancel()

	done := c.runs.DoChan("", func() (any, error) {
		if c.Systemd != nil {
			defer c.Systemd.AllowConnectionsDuringStop()()
		}
		result := c.Role.PrepareShutdown(ctx, c.switchesOver())
		logResult(c.Logger, result)
		return result, nil
	})

	select {
	case finished := <-done:
		result, _ := finished.Val.(model.ShutdownResult)
		return result
	case <-ctx.Done():
		return model.ShutdownResult{Reason: "the switchover did not finish within " + role.ShutdownTimeout.String()}
	}
}

func (c *Coordinator) switchesOver() bool {
	policy := c.Config().Policy
	return policy.SwitchoverOnShutdown && policy.Mode != config.ModeObserve
}

// hostStateTimeout bounds asking systemd whether the host is shutting down. A busy host answers slowly while it stops
// all its units. The sidecar keeps serving mysqld's unit meanwhile.
const hostStateTimeout = 30 * time.Second

// PrepareForHost runs a switchover before the sidecar exits, if the whole host is shutting down and the
// configuration key policy.switchover_on_shutdown applies. It is called when the sidecar is told to stop. The sidecar
// must do this itself, because systemd stops the sidecar and mysqld in no particular order. A systemd ordering between
// their units is no solution: it would also make mysqld's start wait for the sidecar.
func (c *Coordinator) PrepareForHost(ctx context.Context) {
	if c.Systemd == nil || !c.switchesOver() {
		return
	}
	select {
	case <-c.FirstProbe:
	default:
		c.Logger.Info("the sidecar stops without a switchover", "reason", "it is still starting")
		return
	}

	if hostIsShuttingDown(ctx, c.Systemd.Status, c.Logger) {
		c.Prepare(ctx)
	}
}

// hostIsShuttingDown asks systemd whether the host is shutting down. It returns false if that is unknown, because a
// restart of the sidecar alone must not cause a switchover.
func hostIsShuttingDown(ctx context.Context, status func(context.Context) (service.Status, error), log *slog.Logger) bool {
	ctx, cancel := context.WithTimeout(ctx, hostStateTimeout)
	defer cancel()

	_, err := status(ctx)
	shuttingDown := errors.Is(err, service.ErrHostShuttingDown)
	if err != nil && !shuttingDown {
		log.Warn("the sidecar stops without a switchover", "reason", "cannot tell whether the host is shutting down: "+err.Error(),
			"cure", "check with `resilver status` on another node that there is a primary")
	}
	return shuttingDown
}
