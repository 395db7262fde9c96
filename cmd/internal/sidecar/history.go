package sidecar

import (
	"context"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/events"
	"resilver/watchdog/model"
)

// RebuildHistory returns the cluster's past rebuilds and failovers, newest first. It includes the recovery actions that
// needed no clone, such as restarts of replication.
func (d *daemon) RebuildHistory(ctx context.Context) ([]model.Record, error) {
	return model.HistoryOf(d.raft.State(), d.gossip.View(), d.maxReportAge(), d.healer.Running(), d.remedyHistory(ctx)), nil
}

// remedyHistory returns the past remedies of this node and of all nodes that respond. A remedy here is a recovery
// action that needed no clone, such as a restart of replication.
func (d *daemon) remedyHistory(ctx context.Context) []model.Record {
	return slices.Concat(d.loop.Remedies(), d.peerRemediesCache.Get(ctx, d.fetchPeerRemedies))
}

// fetchPeerRemedies asks the other data nodes concurrently for their past remedies: the recovery actions that needed no
// clone, such as restarts of replication. It omits nodes that do not respond.
func (d *daemon) fetchPeerRemedies(ctx context.Context) (remedies []model.Record) {
	var mu sync.Mutex
	var requests sync.WaitGroup
	for name, node := range d.gossip.View().Nodes {
		if name == d.cfg.Node.Name || !node.Alive {
			continue
		}

		requests.Go(func() {
			peerState, err := d.replicationPeers().State(ctx, name)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			remedies = append(remedies, peerState.Remedies...)
		})
	}
	requests.Wait()
	return remedies
}

// buildEvents builds the log of changes in the whole cluster. The log samples the cluster twice per probe interval, so
// that it catches the first report of a fault, which contains the server's own error message.
func (s *member) buildEvents() (err error) {
	s.events, err = events.New(events.Options{
		StateDir: s.cfg.StateDir,
		Node:     s.cfg.Node.Name,
		Interval: s.cfg.Probe.Interval / 2,
		Logger:   s.opts.Logger,
		Observe: func() events.Snapshot {
			return events.Snapshot{View: s.gossip.View(), Lease: s.raft.State(), MaxReportAge: s.maxReportAge()}
		},
	})
	return err
}

// Events returns the cluster events that this sidecar has logged since the given time. It adds events for the rebuilds
// in the cluster's history, because this sidecar may not have seen them happen.
func (d *daemon) Events(ctx context.Context, since time.Time) ([]model.Event, error) {
	history, err := d.RebuildHistory(ctx)
	if err != nil {
		return nil, err
	}
	return events.Merge(d.events.Since(since), history, since), nil
}
