package sidecar

import (
	"context"
	"slices"
	"sync"

	"resilver/watchdog/model"
)

// History is what raft keeps, and the cures that needed no copy, newest first. Of a
// rebuild under way raft knows only the grant: how far it is says its own node, here
// or by gossip.
func (d *daemon) History(ctx context.Context) ([]model.Record, error) {
	return sortNewestFirst(append(d.raftHistory(d.healer.Running()), d.remedyHistory(ctx)...)), nil
}

// raftHistory returns the rebuilds and failovers. own is the rebuild that runs on this node, or nil.
func (s *member) raftHistory(own *model.Record) []model.Record {
	group := s.raft.State()
	history := slices.Clone(group.History)
	for _, change := range group.Failovers {
		history = append(history, model.FailoverRecord(change))
	}
	view := s.gossip.View()
	for i, r := range history {
		if r.Outcome != "" {
			continue
		}
		if own != nil && own.ID == r.ID {
			history[i] = *own
		} else if p := view.Nodes[r.Node].Progress; p != nil && p.ID == r.ID {
			history[i].Bytes = p.Bytes
		}
	}
	return history
}

// remedyHistory are those of all nodes that answer.
func (d *daemon) remedyHistory(ctx context.Context) []model.Record {
	return slices.Concat(d.loop.Remedies(), d.peerRemediesCache.get(ctx, d.fetchPeerRemedies))
}

func (d *daemon) fetchPeerRemedies(ctx context.Context) (all []model.Record) {
	var mu sync.Mutex
	var asked sync.WaitGroup
	for name, n := range d.gossip.View().Nodes {
		if name == d.cfg.Node.Name || !n.Alive {
			continue
		}
		asked.Go(func() {
			if state, err := d.replicationPeers().State(ctx, name); err == nil {
				mu.Lock()
				defer mu.Unlock()
				all = append(all, state.Remedies...)
			}
		})
	}
	asked.Wait()
	return all
}

// sortNewestFirst orders a history of several sources.
func sortNewestFirst(history []model.Record) []model.Record {
	slices.SortStableFunc(history, func(a, b model.Record) int { return b.Started.Compare(a.Started.Time) })
	return history
}
