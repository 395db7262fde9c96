package fence

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/watchdog/sys/proc"
)

// stepDownTimeout is how long a primary that steps down may take to become read-only before it is killed.
const stepDownTimeout = 5 * time.Second

// StepDown fences a primary that gives up its role voluntarily, with or without a lease. It tries to set the server
// read-only. It then calls inspect, in which the caller can read the server's final state. If either step fails,
// StepDown kills the mysqld process and returns true.
//
// A killed mysqld may linger with threads that wait for a hung disk. Those threads never run again, so the server
// counts as fenced.
func (h *LeaseHolder) StepDown(
	ctx context.Context, process proc.Identity, inspect func() error,
) (killed bool, err error) {
	// FencedAt keeps the read-only state from being taken for an operator's choice.
	_ = h.publish(func(s *HolderState) { s.FencedAt = h.opts.Clock() })
	defer h.opts.OnFenced()

	fenceCtx, cancel := context.WithTimeout(ctx, stepDownTimeout)
	defer cancel()
	done := make(chan error, 1)
	h.tasks.Go(func() { done <- h.opts.Node.Fence(fenceCtx) })
	var fenceErr error
	select {
	case fenceErr = <-done:
	case <-fenceCtx.Done():
		fenceErr = context.Cause(fenceCtx)
	}
	fenceErr = errors.Join(fenceErr, inspect())

	if fenceErr == nil {
		h.opts.Logger.Warn("fenced the primary (set it read-only)", "reason", "it is being replaced")
	} else if !h.opts.Node.ProcessExited(process) {
		if err := h.opts.Node.Kill(process); err != nil {
			return false, fmt.Errorf("kill mysqld, which could not be set read-only (%w): %w", fenceErr, err)
		}
		h.opts.Logger.Error("killed the primary because it is being replaced and could not be fenced cleanly; it restarts read-only",
			"pid", process.PID, "error", fenceErr)
	}

	_ = h.publish(func(s *HolderState) {
		s.FencedAt = h.opts.Clock()
		s.ObservedAt = s.FencedAt
		s.NotWritable = true
	})
	return fenceErr != nil, nil
}
