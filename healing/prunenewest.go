package healing

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
)

const (
	healthyDay          = 24 * time.Hour
	healthCheckInterval = 10 * time.Second
	// maxObservationGap is how long nobody may have looked: a sidecar that stood still
	// does not know how the node was.
	maxObservationGap = time.Minute
)

// healthyPeriod is since when this node is healthy, by the process's own clock, which
// nobody puts forward.
type healthyPeriod struct{ since, lastObserved time.Time }

// observe returns for how long the node has been healthy at every look.
func (c *healthyPeriod) observe(now time.Time, well bool) time.Duration {
	if !well || now.Sub(c.lastObserved) > maxObservationGap {
		c.since = now
	}
	c.lastObserved = now
	return now.Sub(c.since)
}

// PruneNewest gives up the newest old datadir, where that is wanted (Options.Healthy), once
// this node has been healthy for a whole day since it was set aside. A restart of
// the sidecar begins the day anew, and so does any rebuild or rollback.
func (h *Healer) PruneNewest(ctx context.Context) error {
	if h.opts.Healthy == nil {
		return nil
	}
	var asked time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(healthCheckInterval):
		}
		h.mu.Lock()
		healthy := h.healthy.observe(time.Now(), h.opts.Healthy())
		h.mu.Unlock()
		if healthy < healthyDay || time.Since(asked) < pruneInterval {
			continue
		}
		asked = time.Now()
		if err := h.pruneNewest(ctx); err != nil {
			h.opts.Logger.Warn("keeping the newest old datadir", "reason", err)
		}
	}
}

func (h *Healer) pruneNewest(ctx context.Context) error {
	obs := h.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("mysqld is unreachable")
	}
	place, err := datadir.StagingAreaFor(obs.Datadir, h.opts.StagingDir)
	if err != nil {
		return err
	}
	kept, err := place.Quarantined()
	if err != nil || len(kept) == 0 {
		return err
	}
	last := kept[0]
	if last.ServerState != nil {
		lacks, err := h.opts.Server.GTIDSubtract(ctx, last.ServerState.Executed, obs.Executed)
		if err != nil {
			return err
		}
		if lacks != "" {
			return fmt.Errorf("%s has transactions that the live server lacks: %s", last.Ref.Path, lacks)
		}
	}
	if err := h.markForDeletion(place, last); err != nil {
		return err
	}
	h.opts.Logger.Info("removing the newest old datadir because the node has been healthy for a day (quarantine.keep_last)", "of", last.ID, "since", last.Since)
	return prune(place, &h.opts)
}

// markForDeletion marks it while no rebuild or rollback can begin, nor one is left to be
// finished: that could be on its way to this very datadir.
func (h *Healer) markForDeletion(place datadir.StagingArea, last datadir.Quarantined) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.running != nil {
		return errors.New("a rebuild of this node is in progress")
	}
	if left, err := journal.Load(h.opts.StateDir); err != nil || left != nil {
		return errors.Join(errors.New("an earlier rebuild of this node has not finished"), err)
	}
	if h.healthy.since.IsZero() || time.Since(h.healthy.since) < healthyDay {
		return errors.New("a rebuild finished recently")
	}
	return place.MarkForDeletion(last, time.Now(), healthyDay)
}
