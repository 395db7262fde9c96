package gossip

import (
	"log/slog"
	"testing"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"resilver/watchdog/state"
)

func TestViewTellsEachSidecarsProtocol(t *testing.T) {
	// Until it is released, this tree has the version number of the previous release.
	g, err := New(Options{Name: "db1", Cluster: "orders", Version: "0.6.3+7.gabc12345", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	if got := g.View().Nodes["db1"].Protocol; got != state.CurrentProtocol {
		t.Errorf("this node has protocol %d", got)
	}

	for meta, want := range map[string]int{
		string(g.meta):            state.CurrentProtocol,
		`{"v":"0.8.0","e":11}`:    11,
		`{"v":"0.6.0"}`:           state.PreviousProtocol,
		`{"v":"0.6.3+g2d0ee6f2"}`: state.PreviousProtocol,
		`{"v":"d50a8769"}`:        state.OutdatedProtocol,
		`{"v":"dev"}`:             state.OutdatedProtocol,
	} {
		g.updateMember(&memberlist.Node{Name: "db2", Meta: []byte(meta)}, true)
		if got := g.View().Nodes["db2"].Protocol; got != want {
			t.Errorf("%s: protocol %d, want %d", meta, got, want)
		}
	}
}
