package fence

import (
	"maps"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// A failover must know whether the primary's GTIDs were read after a replica had restarted. The age in a renewal cannot
// show that, because it omits the time in transit, and no clock can. So each probe carries the replicas' runs that the
// holder had heard of before it.

// noteGrant records what a voter's reply, which has just arrived, says about that voter.
func (h *LeaseHolder) noteGrant(grant model.LeaseGrant) {
	h.noteVoterTime(grant.Node, grant.At)

	h.mu.Lock()
	defer h.mu.Unlock()
	h.voterRuns[grant.Node] = h.voterRuns[grant.Node].Next(grant.RunID, time.Now())
}

// runsBefore returns the runs that this process had heard of by t. The standby process has only the voters' replies, and
// the sidecar's first probe only gossip.
func (h *LeaseHolder) runsBefore(t time.Time) state.NodeRuns {
	view := h.opts.Node.View()
	runs := view.RunsBefore(t)

	h.mu.Lock()
	defer h.mu.Unlock()
	for voter, heard := range h.voterRuns {
		if runs[voter] == "" || heard.At.After(view.Nodes[voter].HeardRun.At) {
			runs.AddIfBefore(voter, heard, t)
		}
	}
	return runs
}

// withEarlierKnowledge returns next, completed with the runs that an earlier report of the same primary names. A holder
// that has just started or taken over has heard of none.
func withEarlierKnowledge(next, earlier *model.LastSeen) *model.LastSeen {
	known := earlier.RunsBefore(next.Executed)
	if next.EarlierRuns == nil || len(known) == 0 {
		return next
	}

	completed := *next
	completed.EarlierRuns = maps.Clone(known)
	maps.Copy(completed.EarlierRuns, next.EarlierRuns)
	return &completed
}
