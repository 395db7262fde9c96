package healing

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/config"
	"resilver/healing/node/datadir"
	"resilver/healing/rebuild/journal"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/pass"
	"resilver/watchdog/state"
)

const (
	// healthyDay is how long the node must be healthy before its newest old datadir is removed.
	healthyDay          = 24 * time.Hour
	healthCheckInterval = 10 * time.Second
	// maxObservationGap is the longest gap between two health checks of one healthy period. A sidecar
	// that was stalled does not know whether the node stayed healthy.
	maxObservationGap = time.Minute
)

// healthyPeriod measures how long this node has been healthy. It uses the monotonic clock, so setting
// the system time forward cannot shorten the wait.
type healthyPeriod struct {
	since        time.Time
	lastObserved time.Time
}

// observe records a health check and returns how long the node has been healthy without interruption.
func (p *healthyPeriod) observe(now time.Time, healthy bool) time.Duration {
	if !healthy || now.Sub(p.lastObserved) > maxObservationGap {
		p.since = now
	}
	p.lastObserved = now
	return now.Sub(p.since)
}

// HealthCheck returns the function for [rebuild.Options.Healthy], which permits deleting the datadir that the latest
// rebuild replaced. That requires a probe younger than maxAge that shows this node healthy enough to hold the only copy
// of its data. HealthCheck returns nil if the configuration says to always keep that datadir.
func HealthCheck(cfg config.Quarantine, latest *pass.Latest, maxAge time.Duration) func() bool {
	if cfg.KeepLast {
		return nil
	}
	return func() bool {
		return time.Since(latest.Observation().At) < maxAge && latest.State().May(state.HoldOnlyCopy) == state.Yes
	}
}

// PruneNewest removes the newest old datadir once this node has been healthy for a full day since that
// datadir was quarantined. A sidecar restart, a rebuild or a rollback restarts the day. PruneNewest runs
// until ctx ends, or returns at once if [rebuild.Options.Healthy] is nil, which disables the removal.
func (h *Healer) PruneNewest(ctx context.Context) error {
	if h.opts.Healthy == nil {
		return nil
	}

	var lastAttempt time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(healthCheckInterval):
		}

		h.mu.Lock()
		healthyFor := h.healthy.observe(time.Now(), h.opts.Healthy())
		h.mu.Unlock()
		if healthyFor < healthyDay || time.Since(lastAttempt) < pruneInterval {
			continue
		}

		lastAttempt = time.Now()
		if err := h.pruneNewest(ctx); err != nil {
			h.opts.Logger.Warn("keeping the newest old datadir", "reason", err)
		}
	}
}

// newestExpires returns when PruneNewest acts, if the node stays healthy.
func (h *Healer) newestExpires() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.healthy.since.IsZero() {
		return time.Now().Add(healthyDay)
	}
	return h.healthy.since.Add(healthyDay)
}

// pruneNewest removes the newest old datadir, or returns the reason for keeping it.
func (h *Healer) pruneNewest(ctx context.Context) error {
	obs := h.opts.Server.Observe(ctx)
	if !obs.Reachable {
		return errors.New("mysqld is unreachable")
	}

	area, err := datadir.StagingAreaFor(obs.Datadir, h.opts.StagingDir)
	if err != nil {
		return err
	}
	quarantined, err := area.ListQuarantined()
	if err != nil || len(quarantined) == 0 {
		return err
	}

	newest := quarantined[0]
	if newest.ServerState != nil {
		missing, err := gtidset.Subtract(newest.ServerState.Executed, obs.Executed)
		if err != nil {
			return err
		}
		if missing != "" {
			return fmt.Errorf("%s has transactions that the live server lacks: %s", newest.Ref.Path, missing)
		}
	}

	if err := h.markForDeletion(area, newest); err != nil {
		return err
	}
	h.opts.Logger.Info("removing the newest old datadir because the node has been healthy for a day (quarantine.keep_last)",
		"of", newest.ID, "since", newest.Since)
	return prune(area, &h.opts)
}

// markForDeletion marks the old datadir dir, so that the function prune removes it. It refuses while a rebuild or
// rollback is running or unfinished, because either could be about to restore dir. It also refuses until the node has
// been healthy for a day since the last rebuild. It holds h.mu, so that no rebuild or rollback can start meanwhile.
func (h *Healer) markForDeletion(area datadir.StagingArea, dir datadir.Quarantined) error {
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.running.Load() != nil {
		return errors.New("a rebuild of this node is in progress")
	}
	if unfinished, err := journal.Load(h.opts.StateDir); err != nil || unfinished != nil {
		return errors.Join(errors.New("an earlier rebuild of this node has not finished"), err)
	}
	if h.healthy.since.IsZero() || time.Since(h.healthy.since) < healthyDay {
		return errors.New("a rebuild finished recently")
	}
	return area.MarkForDeletion(dir, time.Now(), healthyDay)
}
