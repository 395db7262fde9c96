package sidecar

import (
	"strings"
	"testing"
	"time"

	"resilver/gossip"
)

func TestOnlyARefusingPeerDelaysReadinessIndefinitely(t *testing.T) {
	accepted := gossip.Acceptance{Complete: true}
	refused := gossip.Acceptance{Unaware: []gossip.Member{{Name: "db2"}}}
	for name, c := range map[string]struct {
		acceptance gossip.Acceptance
		hasQuorum  bool
		uptime     time.Duration
		want       string
	}{
		"joined":               {accepted, true, time.Second, ""},
		"no leader yet":        {accepted, false, time.Second, "Raft leader"},
		"no peer yet":          {gossip.Acceptance{}, false, time.Second, "other sidecars"},
		"stays alone":          {gossip.Acceptance{}, false, joinWait, ""},
		"stays without quorum": {accepted, false, joinWait, ""},
		"name is taken":        {refused, true, time.Hour, "not yet accepted by db2"},
	} {
		got := whyNotJoined("db1", c.acceptance, c.hasQuorum, c.uptime)
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
