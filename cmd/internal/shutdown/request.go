package shutdown

import (
	"context"
	"log/slog"
	"time"

	"resilver/healing/topology/role"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

// sidecarPingTimeout is how long a stop waits for a sidecar that may be frozen.
const sidecarPingTimeout = 2 * time.Second

// RequestSwitchover tells the sidecar at adminSocket that mysqld is about to be stopped, and waits for its
// answer. If the node is the primary, the sidecar may first switch over to a replica. Failures are only logged: the
// stop goes on regardless.
func RequestSwitchover(ctx context.Context, adminSocket string, log *slog.Logger) {
	result, err := requestSwitchover(ctx, adminSocket)
	if err != nil {
		log.Info("stopping mysqld without the help of its sidecar", "error", err)
		return
	}
	logResult(log, result)
}

// requestSwitchover asks the sidecar at adminSocket to prepare for a stop of mysqld, and waits for the result.
// It first sends a quick request, so that a frozen sidecar delays the stop only by sidecarPingTimeout.
func requestSwitchover(ctx context.Context, adminSocket string) (model.ShutdownResult, error) {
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

func logResult(log *slog.Logger, result model.ShutdownResult) {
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
