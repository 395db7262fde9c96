package restart

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/retry"
	"resilver/watchdog/sys/stall"
)

// noDeadline is the timeout of a wait that has no time limit, and is aborted only when progress stalls.
const noDeadline = 365 * 24 * time.Hour

// stallOptions returns the options with which package stall detects that mysqld makes no progress. The parameter
// activity names what mysqld is doing, such as "replication". The options select whichever mysqld process runs on the
// datadir, even one that is still in crash recovery.
func (m *Manager) stallOptions(activity string) stall.Options {
	j := m.current()
	pid := func(ctx context.Context) int {
		if holder := service.LockHolder(cmp.Or(j.DataHome, j.Datadir)); holder != 0 {
			return holder
		}
		status, _ := m.opts.Instance.Service.Status(ctx) // without an answer, there is no process to watch
		return status.PID
	}
	return stall.Options{Activity: activity, PID: pid, Timeout: m.opts.Config().Rebuild.StallTimeout}
}

// awaitPosition waits until the replica has applied all GTIDs in position. It fails if the replica makes no progress
// for the time in the configuration key rebuild.stall_timeout. While it waits, it calls probe to observe the server,
// and stops if that returns an error.
func (m *Manager) awaitPosition(ctx context.Context, position string, probe func(context.Context) (state.Observation, error)) error {
	watch := m.stallOptions("replication")
	working, stop := stall.Watch(ctx, watch)
	defer stop()

	progress := mysqld.ApplyProgress{AdvancedAt: time.Now()}
	for m.opts.Server.WaitForPosition(ctx, position, 0) != nil {
		obs, err := probe(ctx)
		if err != nil {
			return err
		}
		if obs.Reachable {
			work, _ := m.opts.Server.ApplierWork(ctx) // if this fails, only new GTIDs count as progress
			progress.Update(obs.Executed, work, working.Err() == nil, time.Now())
		}

		if time.Since(progress.AdvancedAt) > watch.Timeout {
			hint := "look for a lock in `SHOW PROCESSLIST` on " + m.opts.Node + "; rebuild.stall_timeout sets how long resilver waits"
			return hintedError{fmt.Errorf("it has applied nothing for %s", watch.Timeout), hint}
		}
		if err := retry.Wait(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}
