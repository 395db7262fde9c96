package sidecar

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"resilver/config"
	"resilver/healing/node/service"
	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// This file implements policy.switchover_on_shutdown: first the sidecar's side, then the side of the process that
// stops mysqld.

// PrepareShutdown prepares the cluster for a stop of the local mysqld, and returns when mysqld may be stopped. If the
// configuration key policy.switchover_on_shutdown is set, a primary first switches over to a replica. The callers are
// `resilver fence --before-stop` and the processes that supervise mysqld.
func (d *daemon) PrepareShutdown(ctx context.Context) (model.ShutdownResult, error) {
	return d.prepareShutdown(ctx), nil
}

// prepareShutdown prepares the cluster for a stop of the local mysqld. If the configuration key
// policy.switchover_on_shutdown is set, a primary switches over to a replica. prepareShutdown returns when mysqld may
// be stopped, after role.ShutdownTimeout at the latest. Concurrent calls share one run and its result. They occur when
// the host shuts down, because both mysqld's systemd unit and the stopping sidecar then call it.
func (s *Sidecar) prepareShutdown(ctx context.Context) model.ShutdownResult {
	ctx, cancel := context.WithTimeout(ctx, role.ShutdownTimeout)
	defer cancel()

	done := s.shutdowns.DoChan("", func() (any, error) {
		if unit, ok := s.service.(*service.Systemd); ok {
			defer unit.AllowConnectionsDuringStop()()
		}
		result := s.role.PrepareShutdown(ctx, s.switchesOverOnShutdown())
		logShutdownResult(s.opts.Logger, result)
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

func (s *Sidecar) switchesOverOnShutdown() bool {
	policy := s.currentConfig().Policy
	return policy.SwitchoverOnShutdown && policy.Mode != config.ModeObserve
}

// hostStateTimeout bounds asking systemd whether the host is shutting down. A busy host answers slowly while it stops
// all its units. The sidecar keeps serving mysqld's unit meanwhile.
const hostStateTimeout = 30 * time.Second

// prepareHostShutdown runs a switchover before the sidecar exits, if the whole host is shutting down and the
// configuration key policy.switchover_on_shutdown applies. It is called when the sidecar is told to stop. The sidecar
// must do this itself, because systemd stops the sidecar and mysqld in no particular order. A systemd ordering between
// their units is no solution: it would also make mysqld's start wait for the sidecar.
func (s *Sidecar) prepareHostShutdown(ctx context.Context) {
	if _, systemd := s.service.(*service.Systemd); !systemd || !s.switchesOverOnShutdown() {
		return
	}
	select {
	case <-s.firstProbe:
	default:
		s.opts.Logger.Info("the sidecar stops without a switchover", "reason", "it is still starting")
		return
	}

	if hostIsShuttingDown(ctx, s.service.Status, s.opts.Logger) {
		s.prepareShutdown(ctx)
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

// sidecarPingTimeout is how long a stop waits for a sidecar that may be frozen.
const sidecarPingTimeout = 2 * time.Second

// RequestShutdownSwitchover tells the sidecar at adminSocket that mysqld is about to be stopped, and waits for its
// answer. If the node is the primary, the sidecar may first switch over to a replica. Failures are only logged: the
// stop goes on regardless.
func RequestShutdownSwitchover(ctx context.Context, adminSocket string, log *slog.Logger) {
	result, err := requestShutdownSwitchover(ctx, adminSocket)
	if err != nil {
		log.Info("stopping mysqld without the help of its sidecar", "error", err)
		return
	}
	logShutdownResult(log, result)
}

// requestShutdownSwitchover asks the sidecar at adminSocket to prepare for a stop of mysqld, and waits for the result.
// It first sends a quick request, so that a frozen sidecar delays the stop only by sidecarPingTimeout.
func requestShutdownSwitchover(ctx context.Context, adminSocket string) (model.ShutdownResult, error) {
	client, err := admin.Dial(adminSocket)
	if err != nil {
		return model.ShutdownResult{}, err
	}

	pingCtx, cancel := context.WithTimeout(ctx, sidecarPingTimeout)
	defer cancel()
	if _, err := client.Get(pingCtx, "lease"); err != nil {
		return model.ShutdownResult{}, err
	}

	ctx, cancel = context.WithTimeout(ctx, role.ShutdownTimeout+time.Second)
	defer cancel()
	return client.PrepareShutdown(ctx)
}

func logShutdownResult(log *slog.Logger, result model.ShutdownResult) {
	switch {
	case result.Switchover != nil:
		log.Info("switched over before stopping mysqld", "to", result.Switchover.To)
	case result.Reason != "":
		log.Warn("stopping the primary without a switchover; writes are down until it is back or a failover completes",
			"reason", result.Reason, "cure", "start mysqld again, or follow the failover with `resilver status` on a replica")
	}
}

// DelayCancel returns a context that outlives parent for as long as a callback runs. When parent is cancelled,
// DelayCancel calls beforeCancel with the new context. It cancels that context when beforeCancel returns. Nothing
// interrupts beforeCancel, so it must limit its own duration. Calling release cancels the new context at once, and
// keeps beforeCancel from starting.
func DelayCancel(parent context.Context, beforeCancel func(context.Context)) (ctx context.Context, release func()) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		beforeCancel(ctx)
		cancel(context.Cause(parent))
	})
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
