package sidecar

import (
	"context"
	"time"

	"resilver/watchdog/events"
	"resilver/watchdog/model"
)

// buildEvents builds what notes the changes of the whole cluster. It looks twice as
// often as servers are probed: the first report of a fault has the server's own words.
func (s *member) buildEvents() (err error) {
	s.events, err = events.New(events.Options{
		StateDir: s.cfg.StateDir, Node: s.cfg.Node.Name, Interval: s.cfg.Probe.Interval / 2, Logger: s.opts.Logger,
		Observe: func() events.Snapshot {
			return events.Snapshot{View: s.gossip.View(), Lease: s.raft.State(), MaxReportAge: s.maxReportAge()}
		},
	})
	return err
}

// Events are what was noted here, and the rebuilds of the history, which this sidecar
// need not have seen.
func (d *daemon) Events(ctx context.Context, since time.Time) ([]model.Event, error) {
	history, err := d.History(ctx)
	if err != nil {
		return nil, err
	}
	return events.Merge(d.events.Since(since), history, since), nil
}
