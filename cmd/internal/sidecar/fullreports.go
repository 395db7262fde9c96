package sidecar

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"resilver/watchdog/state"
)

// A gossip report must fit into one packet, so a node with much to say shortens its text. This file fetches the rest
// for `resilver status` and the status page.

// fullReportTimeout is short, because the status is needed most while nodes do not respond.
const fullReportTimeout = 500 * time.Millisecond

// fullReport returns this node's last gossip report before it was shortened. The text is rendered, because the caller
// may run another release.
func (s *member) fullReport() state.Report {
	report := s.gossip.View().Member(s.cfg.Node.Name).Report
	report.Description = report.Describe()
	return report
}

// viewForDisplay returns the gossip view with the full text of each node that supplies it in time.
func (s *member) viewForDisplay(ctx context.Context) state.View {
	view := s.gossip.View()
	completeReports(ctx, view, s.maxReportAge(), s.peerPort.Client().Report)
	return view
}

// completeReports adds the missing text to the shortened reports in view. A report stays as it is if fetch fails.
func completeReports(ctx context.Context, view state.View, maxAge time.Duration,
	fetch func(ctx context.Context, node string) (state.Report, error),
) {
	ctx, cancel := context.WithTimeout(ctx, fullReportTimeout)
	defer cancel()

	names := slices.Collect(maps.Keys(view.Nodes))
	nodes := make([]state.NodeView, len(names))
	var requests sync.WaitGroup
	for i, name := range names {
		nodes[i] = view.Nodes[name]
		if !nodes[i].Shortened || !nodes[i].Fresh(maxAge) {
			continue
		}
		requests.Go(func() {
			if full, err := fetch(ctx, name); err == nil {
				nodes[i].Report = nodes[i].CompletedBy(full)
			}
		})
	}
	requests.Wait()

	for i, name := range names {
		view.Nodes[name] = nodes[i]
	}
}
