package healing

import (
	"context"
	"time"

	"resilver/watchdog/sys/retry"
)

// uploadYieldTimeout is how long a cancelled upload may take to end and to delete its clone.
const uploadYieldTimeout = 30 * time.Second

// YieldUpload cancels the upload of a backup on this node, if one is running, and waits for it to end. An upload holds
// no lease, but occupies the staging area. reason names the work that needs it.
func (h *Healer) YieldUpload(ctx context.Context, reason string) {
	running := h.running.Load()
	if running == nil || !running.YieldUpload(reason) {
		return
	}
	// After a timeout, the caller's own claim is refused with the reason.
	_ = retry.Until(ctx, uploadYieldTimeout, 100*time.Millisecond, func() (bool, error) { return h.running.Load() != running, nil })
}
