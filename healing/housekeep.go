package healing

import (
	"context"
	"errors"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild"
)

const (
	// pruneInterval is how often the limits on quarantined datadirs are enforced.
	pruneInterval = time.Hour
	// writableCheckInterval is how often mysqld is probed while a rebuild forces it to start read-only.
	writableCheckInterval = 2 * time.Second
)

// Housekeep prunes the old datadirs that rebuilds have left in quarantine, after each rebuild and periodically, until
// ctx ends. Pruning is not a step of the rebuild, because a slow or failing deletion must not delay the release of the
// lease. While a rebuild forces mysqld to start read-only, Housekeep also checks whether that is still needed.
func (h *Healer) Housekeep(ctx context.Context) error {
	ticker := time.NewTicker(pruneInterval)
	defer ticker.Stop()

	for {
		var writableCheck <-chan time.Time
		if h.opts.HoldsReadOnlyStart(mysqld.ForRebuild) {
			writableCheck = time.After(writableCheckInterval)
		}

		select {
		case <-ctx.Done():
			return nil
		case <-writableCheck:
			h.clearReadOnlyStartIfWritable(ctx)
		case <-h.jobEnded:
			h.pruneIfIdle(ctx)
		case <-ticker.C:
			h.pruneIfIdle(ctx)
		}
	}
}

// clearReadOnlyStartIfWritable stops forcing mysqld to start read-only, if someone has made the server writable and no
// rebuild is running. A failed rebuild leaves that setting behind, but the server may be the primary by its next start.
func (h *Healer) clearReadOnlyStartIfWritable(ctx context.Context) {
	obs := h.opts.Server.Observe(ctx)
	if !obs.Reachable || !obs.Writable() || h.Progress() != nil {
		return
	}

	if err := h.opts.ReleaseReadOnlyStart(mysqld.ForRebuild); err != nil {
		h.opts.Logger.Warn("cannot clear the forced read-only start; mysqld would still start read-only", "error", err)
	}
}

// pruneIfIdle prunes old datadirs and the rows saved by repairs, if mysqld is up and no rebuild is running.
func (h *Healer) pruneIfIdle(ctx context.Context) {
	obs := h.opts.Server.Observe(ctx)
	if !obs.Reachable || h.Progress() != nil {
		return
	}

	area, err := datadir.StagingAreaFor(obs.Datadir, h.opts.StagingDir)
	if err == nil {
		err = errors.Join(prune(area, &h.opts), area.PruneReplacedRows(time.Now().Add(-h.opts.Retention)))
	}
	if err != nil {
		h.opts.Logger.Warn("cannot prune old datadirs", "error", err)
	}
}

// prune removes the quarantined datadirs that exceed the retention or free space limits.
func prune(area datadir.StagingArea, opts *rebuild.Options) error {
	removed, err := area.Prune(datadir.PruneLimits{Now: time.Now(), Retention: opts.Retention, MinFree: opts.KeepFree})
	for _, dir := range removed {
		opts.Logger.Info("old datadir pruned", "of", dir.ID, "since", dir.Since)
	}
	return err
}
