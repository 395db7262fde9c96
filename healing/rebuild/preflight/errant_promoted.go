package preflight

import (
	"context"

	"resilver/watchdog/pass"
)

// ClearErrantOnPromotion returns the poller that deletes the record of this node's errant transactions when it has become
// the writable primary. They are then part of the cluster's history.
func (o *Options) ClearErrantOnPromotion() pass.Poller {
	wasPrimary := false
	return func(_ context.Context, r *pass.Result) {
		isPrimary := r.Serving.WhyNotPrimary() == "" // a quorum has confirmed that since mysqld started
		if isPrimary && !wasPrimary {
			if err := o.ClearErrant(); err != nil {
				o.Logger.Warn("cannot clear the record of errant transactions after promotion", "error", err)
			}
		}
		wasPrimary = isPrimary
	}
}
