package healing

import (
	"context"
	"errors"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild"
)

// prune keeps the quarantine within its bounds.
func prune(place datadir.StagingArea, o *rebuild.Options) error {
	gone, err := place.Prune(datadir.Limits{Now: time.Now(), Retention: o.Retention, MinFree: o.KeepFree})
	for _, k := range gone {
		o.Logger.Info("old datadir pruned", "of", k.ID, "since", k.Since)
	}
	return err
}

// pruneInterval is how often the quarantine is held to its bounds.
const pruneInterval = time.Hour

// writableCheckInterval is how often a server that a failed rebuild has left to start closed is looked at.
const writableCheckInterval = 2 * time.Second

// clearReadOnlyStartIfWritable ends that once somebody has opened it: it may be the primary by its next start.
func (h *Healer) clearReadOnlyStartIfWritable(ctx context.Context) {
	if r := h.opts.Leases.State().Primary; r.ChangeInProgress() || r.CurrentLease() != nil { // these want it so
		return
	}
	if obs := h.opts.Server.Observe(ctx); !obs.Reachable || !obs.Writable() || h.Progress() != nil {
		return
	}
	if err := h.opts.DisableReadOnlyStart(); err != nil {
		h.opts.Logger.Warn("cannot clear the forced read-only start; mysqld would still start read-only", "error", err)
	}
}

// Housekeep prunes the quarantine after a rebuild and from time to time. It is
// no part of a rebuild: an old datadir that cannot be removed, or not soon,
// must not keep the lease.
func (h *Healer) Housekeep(ctx context.Context) error {
	hourly := time.NewTicker(pruneInterval)
	defer hourly.Stop()
	for {
		var closed <-chan time.Time
		if h.opts.ReadOnlyStartEnabled() {
			closed = time.After(writableCheckInterval)
		}
		select {
		case <-closed:
			h.clearReadOnlyStartIfWritable(ctx)
			continue
		case <-ctx.Done():
			return nil
		case <-h.jobEnded:
		case <-hourly.C:
		}
		obs := h.opts.Server.Observe(ctx)
		if !obs.Reachable || h.Progress() != nil {
			continue
		}
		place, err := datadir.StagingAreaFor(obs.Datadir, h.opts.StagingDir)
		if err == nil {
			err = errors.Join(prune(place, &h.opts), place.PruneReplacedRows(time.Now().Add(-h.opts.Retention)))
		}
		if err != nil {
			h.opts.Logger.Warn("cannot prune old datadirs", "error", err)
		}
	}
}
