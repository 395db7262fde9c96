package sidecar

import (
	"context"

	"resilver/healing/node/threads"
	"resilver/watchdog/state"
)

// buildThreads builds the owner of the replication threads. Its functions use parts that are built later.
func (s *Sidecar) buildThreads() error {
	s.threads = threads.New(threads.Options{
		Server:  s.server,
		Store:   threads.StateDir(s.cfg.StateDir),
		Primary: func() *state.PrimaryRecord { return s.raft.Primary() },
		CheckRefetch: func(ctx context.Context) error {
			return s.remediator.CheckRefetchSafe(ctx, state.SourceName(s.gossip.View(), s.cfg.Node.Name))
		},
		CheckReleased: func(ctx context.Context) error { return s.role.CheckRelayLogReleased(ctx) },
		Logger:        s.opts.Logger,
	})
	s.onStop("writes of the thread holds", func() error { s.threads.Wait(); return nil })
	return nil
}

// isHealing reports whether background tasks must leave the server alone, because a rebuild is running or its threads are
// stopped for a moment.
func (s *Sidecar) isHealing() bool {
	rebuild := s.healer.Progress()
	return s.threads.Busy() || rebuild != nil && !rebuild.IsDrill()
}
