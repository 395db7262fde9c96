package sidecar

import (
	"context"
	"fmt"
	"strings"
	"time"

	"resilver/gossip"
)

// IneligibleReason returns why this replica would not be promoted, or "" if it is eligible. One reason is that another
// replica ranks higher. That reason does not count if the other replica lags by more than maxLag.
func (d *daemon) IneligibleReason(ctx context.Context, maxLag time.Duration) string {
	return d.promotionAdviceCache.GetForKey(ctx, d.role.RankingKey(d.gossip.View(), new(d.raft.State()), d.maxReportAge()), d.role.Advise).RefusalReason(maxLag)
}

// joinWait is how long after its start a node is not ready for lack of an answer from the other nodes. The wait must
// end, because an orchestrator may start those only once this node is ready.
const joinWait = 30 * time.Second

// WhyNotJoined returns why this node cannot take part in a switchover yet after its start, or "" if it can.
func (s *member) WhyNotJoined() string {
	return whyNotJoined(s.cfg.Node.Name, s.gossip.Acceptance(), s.raft.State().Quorum, time.Since(s.startedAt))
}

func whyNotJoined(node string, acceptance gossip.Acceptance, hasQuorum bool, uptime time.Duration) string {
	var unaware []string
	for _, m := range acceptance.Unaware {
		unaware = append(unaware, m.Name)
	}

	switch {
	case len(unaware) > 0:
		return fmt.Sprintf("the current address of %[1]s is not yet accepted by %[2]s; if this lasts for a minute, stop the other sidecar that is named %[1]s",
			node, strings.Join(unaware, ", "))
	case uptime >= joinWait:
		return ""
	case !acceptance.Complete:
		return node + " has just started, and is waiting for the other sidecars"
	case !hasQuorum:
		return node + " has just started, and is waiting for a Raft leader"
	}
	return ""
}
