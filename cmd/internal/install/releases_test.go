package install

import (
	"context"
	"maps"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"resilver/cmd/internal/version"
	"resilver/config"
	"resilver/gossip/peer"
)

func TestOutdatedPeersAreRefused(t *testing.T) {
	for name, c := range map[string]struct {
		protocols map[string]int
		packaged  string // the version of a package's binary, if that is not the one that runs
		refused   string
	}{
		"no sidecar runs":            {},
		"only the local one runs":    {protocols: map[string]int{"db1": 8}},
		"0.6 and this release":       {protocols: map[string]int{"db1": 8, "db2": 9, "db3": 10}},
		"this release runs already":  {protocols: map[string]int{"db1": 10, "db2": 8}},
		"0.1 and 0.5":                {protocols: map[string]int{"db2": 0, "db3": 8}, refused: "db2, db3"},
		"one node is behind":         {protocols: map[string]int{"db1": 9, "db2": 9, "db3": 8}, refused: "db3"},
		"a package of 0.5 stays":     {protocols: map[string]int{"db2": 8}, packaged: "d50a8769"},
		"a package has this release": {protocols: map[string]int{"db2": 8}, packaged: version.String(), refused: "db2"},
	} {
		p := &planner{Plan: Plan{Config: &config.Config{}}, packaged: c.packaged != "", binaryPath: defaultBinaryPath}
		p.Config.Node.Name = "db1"
		p.QueryProtocols = func(context.Context, *config.Config) map[string]int { return c.protocols }
		p.Run = func(context.Context, ...string) (string, error) { return "resilver " + c.packaged + " (go1)\n", nil }

		err := p.refuseOutdatedPeers(t.Context())
		if (err != nil) != (c.refused != "") || err != nil && !strings.Contains(err.Error(), "on "+c.refused+" is older than 0.6") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A node that is not a member yet gets its answers too. The third address belongs to a node that is down.
func TestQueryProtocolsAsksTheJoinList(t *testing.T) {
	cfg, _ := startSidecars(t, noMembers{}, peer.Handlers{Consensus: func(context.Context, string, []byte) ([]byte, error) {
		return []byte(`{"status":{"name":"db2","edition":8}}`), nil
	}})
	cfg.Admin.Socket = filepath.Join(t.TempDir(), "none.sock")
	cfg.Cluster.GossipPort = cfg.Cluster.PeerPort - 1
	for _, host := range []string{"127.0.0.2", "127.0.0.3"} {
		cfg.Cluster.Join = append(cfg.Cluster.Join, net.JoinHostPort(host, strconv.Itoa(cfg.Cluster.GossipPort)))
	}

	if got := QueryProtocols(t.Context(), cfg); !maps.Equal(got, map[string]int{"db2": 8}) {
		t.Errorf("%v", got)
	}
}
