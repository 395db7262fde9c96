package dataless

import (
	"context"
	"log/slog"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// cluster is db1, which runs the tracker, and db2, which has a GTID without data.
type cluster struct {
	here    state.Observation
	there   model.PeerState
	record  state.PrimaryRecord
	paused  string
	waiting func() // runs while the tracker waits for its turn
	covered string
}

func newCluster() *cluster {
	return &cluster{
		here: state.Observation{Reachable: true, Flavor: "mysql", ServerUUID: modeltest.UUID("a"), Executed: modeltest.GTIDs("a:1-9")},
		there: model.PeerState{Dataless: model.DatalessGTIDs{GTIDs: modeltest.GTIDs("b:1")},
			Observation: state.Observation{Reachable: true, Flavor: "mysql", ServerUUID: modeltest.UUID("b"), Executed: modeltest.GTIDs("a:1-9,b:1")}},
		record:  state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("a")},
		waiting: func() {},
	}
}

func (c *cluster) promoteDB2() {
	c.record = state.PrimaryRecord{Node: "db2", ServerUUID: modeltest.UUID("b")}
	c.here.ReadOnly, c.here.Sources = true, []state.SourceStatus{{}}
}

type fakeServer struct {
	Server
	c *cluster
}

func (s fakeServer) Observe(context.Context) state.Observation { return s.c.here }

func (s fakeServer) InjectEmptyTransactions(_ context.Context, set string) error {
	s.c.covered = set
	return nil
}

type fakePeers struct {
	Peers
	c *cluster
}

func (p fakePeers) State(context.Context, string) (model.PeerState, error) { return p.c.there, nil }

func (c *cluster) view() state.View {
	record := c.record
	return state.View{Primary: &record, Nodes: map[string]state.NodeView{"db2": {Alive: true, Report: state.Report{Dataless: modeltest.GTIDs("b:1")}}}}
}

func TestWhenGTIDsAreCovered(t *testing.T) {
	switching := &state.RoleChange{Stage: state.StageDemoting}
	for name, test := range map[string]struct {
		change func(*cluster)
		want   string
	}{
		"on the primary": {func(*cluster) {}, modeltest.GTIDs("b:1")},
		"on a replica":   {(*cluster).promoteDB2, modeltest.GTIDs("b:1")},

		"gossip is outdated":             {func(c *cluster) { c.there.Dataless.GTIDs = "" }, ""},
		"another server's GTID":          {func(c *cluster) { c.there.Dataless.GTIDs = modeltest.GTIDs("a:9") }, ""},
		"a GTID that it has yet to give": {func(c *cluster) { c.there.Dataless.GTIDs = modeltest.GTIDs("b:1-2") }, ""},
		"the same server_uuid":           {func(c *cluster) { c.here.ServerUUID, c.record.ServerUUID = modeltest.UUID("b"), modeltest.UUID("b") }, ""},
		"MariaDB":                        {func(c *cluster) { c.here.Flavor = "mariadb" }, ""},
		"the primary is paused":          {func(c *cluster) { c.paused = "db1" }, ""},
		"the replica is paused":          {func(c *cluster) { c.paused = "db2" }, ""},
		"commits are stuck":              {func(c *cluster) { c.here.SemiSync.Waiting = 3 }, ""},
		"commits are acknowledged":       {func(c *cluster) { c.here.SemiSync = state.SemiSync{Waiting: 3, Acknowledged: 50} }, modeltest.GTIDs("b:1")},
		"a switchover begins meanwhile":  {func(c *cluster) { c.waiting = func() { c.record.RoleChange = switching } }, ""},
		"it is fenced meanwhile":         {func(c *cluster) { c.waiting = func() { c.here.ReadOnly = true } }, ""},
		"a former primary":               {func(c *cluster) { c.promoteDB2(); c.here.Sources = nil }, ""},
		"a replica with errant data":     {func(c *cluster) { c.promoteDB2(); c.here.Sources[0].Retrieved = modeltest.GTIDs("c:4") }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster()
			test.change(c)
			tracker := New(Options{
				Node: "db1", Files: &statedir.Dir{Path: t.TempDir()}, Server: fakeServer{c: c}, Peers: fakePeers{c: c}, View: c.view,
				MayChange: func(node string) bool { return node != c.paused },
				Logger:    slog.New(slog.DiscardHandler),
			})
			access := Access{
				Busy: func() bool { return false },
				Exclusively: func(ctx context.Context, do func(context.Context) error) error {
					c.waiting()
					return do(ctx)
				},
			}
			if err := tracker.Step(t.Context(), c.here, access); err != nil || c.covered != test.want {
				t.Errorf("covered %q, %v; want %q", c.covered, err, test.want)
			}
		})
	}
}
