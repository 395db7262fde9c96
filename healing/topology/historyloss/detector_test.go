package historyloss

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// fakeServer is db2's mysqld.
type fakeServer struct {
	executed string
	err      error
}

func (s *fakeServer) Executed(context.Context) (string, error) { return s.executed, s.err }

// fixture is db2's witness, in a cluster of which the test says what db1 and db3 are.
type fixture struct {
	*Detector
	server        *fakeServer
	view          state.View
	primaryState  model.PeerState
	consensus     model.ConsensusState
	datadir       string
	relayLogGTIDs string // received, and not executed yet
	paths         map[string]string
	primaryOrigin func(gtid string) (model.TransactionOrigin, error) // what the primary says; nil: nobody is asked
}

func (s *fixture) View() state.View { return s.view }

func (s *fixture) Publish(state.Report) {}

func (s *fixture) State() model.ConsensusState { return s.consensus }

func (s *fixture) LastSeen() (mysqld.LastSeen, error) {
	obs := state.Observation{ServerUUID: modeltest.UUID("u2"), Executed: s.server.executed, Sources: []state.SourceStatus{{Retrieved: s.relayLogGTIDs}}}
	return mysqld.LastSeen{Datadir: s.datadir, Paths: s.paths, Observation: obs}, nil
}

type fakePeers struct {
	model.Peers
	fixture *fixture
}

func (p fakePeers) State(context.Context, string) (model.PeerState, error) {
	return p.fixture.primaryState, nil
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	s := &fixture{server: &fakeServer{executed: modeltest.GTIDs("a:1-3")}, datadir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(s.datadir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s.view = state.View{Self: "db2", Nodes: map[string]state.NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		n := state.NodeView{Alive: true, HasReport: true}
		n.Report = state.Report{Node: name, Reachable: true, ServerUUID: modeltest.UUID(fmt.Sprint("u", i+1)), Channels: 1, SourceUUID: modeltest.UUID("u1")}
		s.view.Nodes[name] = n
	}
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-3"), "", "binlog.000007@aa")
	w, err := New(Options{StateDir: t.TempDir(), Node: "db2", Interval: time.Second, MaxReportAge: time.Minute, Policy: func() policy.Policy { return policy.Policy{} },
		LastSeen: s, Server: s.server, Cluster: s, Leases: s, Peers: fakePeers{fixture: s}, Origin: func(_ context.Context, _, gtid string) (model.TransactionOrigin, error) { return s.primaryOrigin(gtid) }, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s.Detector = w
	s.checkNow(t)
	return s
}

// setPrimary makes a node the one that the others follow.
func (s *fixture) setPrimary(node, server, executed, purged, log string) {
	for name, n := range s.view.Nodes {
		n.Channels, n.SourceUUID, n.Writable = 1, server, false
		if name == node {
			n.Channels, n.SourceUUID, n.Writable = 0, "", true
			n.ServerUUID, n.Executed, n.Log = server, executed, log
		}
		s.view.Nodes[name] = n
	}
	s.primaryState = model.PeerState{Observation: state.Observation{Reachable: true, ServerUUID: server, Executed: executed, Purged: purged}}
}

func (s *fixture) checkNow(t *testing.T) *state.Condition {
	t.Helper()
	s.comparedAt = time.Time{}
	if err := s.check(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s.DataCondition()
}

func TestReplicaDetectsLostHistory(t *testing.T) {
	cases := []struct {
		name   string
		own    string // what db2 has executed then
		change func(*fixture)
		want   string // empty: nothing is lost
	}{
		{"more transactions", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000008@ab")
		}, ""},
		{"logs reset", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
		}, "logs were reset"},
		{"logs reset, and all numbers given again", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000001@bb")
		}, "logs were reset"},
		{"logs reset here as well", modeltest.GTIDs("a:1"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
		}, ""},
		{"rebuilt while it was a replica", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), modeltest.GTIDs("a:1-3"), "binlog.000001@bb")
		}, ""},
		{"its last second", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-2"), "", "binlog.000008@ab")
		}, "lost transactions that it had executed"},
		{"its last second, which never came here", modeltest.GTIDs("a:1-2"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-2"), "", "binlog.000008@ab")
		}, ""},
		{"its last second, received and not executed yet", modeltest.GTIDs("a:1-2"), func(s *fixture) {
			s.relayLogGTIDs = modeltest.GTIDs("a:3")
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-2"), "", "binlog.000008@ab")
		}, "lost transactions that it had executed"},
		{"restored as another server", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u9"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
		}, "a different server instance"},
		{"a failover", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
		}, ""},
		{"a failover to a replica that lagged", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1,c:1"), "", "binlog.000002@cc")
		}, "db3 replaced db1 as primary"},
		{"a stray write here", modeltest.GTIDs("a:1-3,b:1"), func(s *fixture) {
			s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
		}, ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newFixture(t)
			c.change(s)
			s.server.executed = c.own
			d := s.checkNow(t)
			if (d == nil) != (c.want == "") || d != nil && !strings.Contains(d.Detail(), c.want) {
				t.Fatalf("%+v, want %q", d, c.want)
			}
			if d == nil {
				return
			}
			// Later the primary has more than ever: that mends nothing.
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-5"), "", "binlog.000009@dd")
			if s.checkNow(t) == nil {
				t.Error("forgotten")
			}
		})
	}
}

func TestAcceptDecidesWhichHistoryIsDiscarded(t *testing.T) {
	lose := func(s *fixture) {
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000001@bb")
	}
	s := newFixture(t)
	lose(s)
	s.consensus.Accepted = &model.Acceptance{Node: "db1", By: "ann", At: state.StampOf(time.Now())}
	// Decided before it was noticed here: noticed all the same.
	if d := s.checkNow(t); d == nil || d.ID != state.DiscardedHistory || !strings.Contains(d.Detail(), "ann declared db1 the source of truth") {
		t.Fatalf("%+v", d)
	}
	again, err := New(s.opts)
	if err != nil || again.DataCondition() == nil {
		t.Fatalf("after a restart: %v, %v", again, err)
	}
	// The rebuild brings other data, and a rollback the old ones.
	old := filepath.Join(s.datadir, "ibdata1")
	if err := os.Rename(old, old+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(old, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if d := s.checkNow(t); d != nil {
		t.Errorf("rebuilt, and %+v", d)
	}
	if err := os.Rename(old+".old", old); err != nil {
		t.Fatal(err)
	}
	if d := s.checkNow(t); d == nil {
		t.Error("a rollback makes these data good")
	}

	s = newFixture(t)
	lose(s)
	s.checkNow(t)
	s.consensus.Accepted = &model.Acceptance{Node: "db2", By: "ann", At: state.StampOf(time.Now())}
	if d := s.checkNow(t); d != nil {
		t.Errorf("accepted, and %+v", d)
	}
}

// What this node lost as the primary, the others tell: in doubt once another one
// takes its place, and forgotten where nobody has it.
func TestPrimaryLearnsOfItsLossFromReplicas(t *testing.T) {
	s := newFixture(t)
	says := func(reason state.ID) {
		for _, name := range []string{"db1", "db3"} {
			n := s.view.Nodes[name]
			n.Reason, n.Since = reason, state.StampOf(time.Now())
			s.view.Nodes[name] = n
		}
	}
	s.setPrimary("db2", modeltest.UUID("u2"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
	if d := s.checkNow(t); d != nil {
		t.Fatalf("%+v", d)
	}
	says(state.HistoryLost)
	if d := s.checkNow(t); d == nil || !strings.Contains(d.Hint(), "`resilver accept db2`") {
		t.Fatalf("%+v", d)
	}
	says("")
	if s.checkNow(t) == nil {
		t.Error("forgotten at once")
	}
	s.noHoldersSince = time.Now().Add(-unrecoverableAfter - time.Second)
	if d := s.checkNow(t); d != nil {
		t.Errorf("nobody has it, and %+v", d)
	}

	says(state.HistoryLost)
	s.checkNow(t)
	s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1-4"), "", "binlog.000002@cc")
	if d := s.checkNow(t); d == nil || d.ID != state.HistoryLost || !strings.Contains(d.Hint(), "`resilver accept db3`") {
		t.Errorf("another primary: %+v", d)
	}
	s.consensus.Accepted = &model.Acceptance{Node: "db3", By: "ann", At: state.StampOf(time.Now())}
	if d := s.checkNow(t); d == nil || d.ID != state.DiscardedHistory {
		t.Errorf("the other one is accepted: %+v", d)
	}
}

// A replica that is reset by hand after its primary has nothing more to lose,
// though it soon has more transactions than before.
func TestResettingTheReplicaClearsTheLoss(t *testing.T) {
	s := newFixture(t)
	self := s.view.Nodes["db2"]
	self.Log = "binlog.000004@aa"
	s.view.Nodes["db2"] = self
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000008@ab")
	s.checkNow(t)
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
	if s.checkNow(t) == nil {
		t.Fatal("not noticed")
	}
	self = s.view.Nodes["db2"]
	self.Log, s.server.executed = "binlog.000001@bc", modeltest.GTIDs("a:1-5")
	s.view.Nodes["db2"] = self
	if s.checkNow(t); s.checkNow(t) != nil {
		t.Error("still in doubt")
	}
}

// TestRebuiltAndRepromotedPrimaryIsNoLoss: it was replaced, rebuilt and promoted again while this node did not look. On MariaDB it
// is the same server by its id, with logs that have begun anew.
func TestRebuiltAndRepromotedPrimaryIsNoLoss(t *testing.T) {
	for between, lost := range map[time.Duration]bool{0: true, time.Minute: false} {
		s, since := newFixture(t), time.Now()
		s.consensus.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("u1"), Since: state.StampOf(since)}
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000008@ab")
		s.checkNow(t)
		s.consensus.Primary.Since = state.StampOf(since.Add(between))
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-5,b:1"), modeltest.GTIDs("b:1"), "binlog.000001@bb")
		if doubt := s.checkNow(t); (doubt != nil) != lost {
			t.Errorf("recorded again after %s: %+v", between, doubt)
		}
	}
}

// TestAcceptingThePrimaryClearsItsRepairMarker: a primary is in doubt until an operator says that its
// data count, and only if that is said of this node.
func TestAcceptingThePrimaryClearsItsRepairMarker(t *testing.T) {
	s := newFixture(t)
	if err := datadir.WriteRepairMarker(s.datadir, []byte("{}")); err != nil {
		t.Fatal(err)
	}
	later := state.StampOf(time.Now().Add(time.Minute))
	for _, c := range []struct {
		primary, accepted string
		ends              bool
	}{{"db1", "db1", false}, {"db1", "db2", false}, {"db2", "db1", false}, {"db2", "db2", true}} {
		s.setPrimary(c.primary, modeltest.UUID("u"+c.primary[2:]), modeltest.GTIDs("a:1-3"), "", "binlog.000007@aa")
		s.consensus.Accepted = &model.Acceptance{Node: c.accepted, By: "ann", At: later}
		s.checkNow(t)
		if note, err := datadir.ReadRepairMarker(s.datadir); err != nil || (note == nil) != c.ends {
			t.Errorf("the primary is %s, accepted is %s: left %q, %v", c.primary, c.accepted, note, err)
		}
	}
}
