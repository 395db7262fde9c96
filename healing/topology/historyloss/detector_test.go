package historyloss

import (
	"cmp"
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
	"resilver/watchdog/sys/statedir"
)

// fakeServer is db2's mysqld.
type fakeServer struct {
	executed string
	err      error
}

func (s *fakeServer) ExecutedGTIDs(context.Context) (string, error) { return s.executed, s.err }

// fixture is the Detector of db2, with fakes for everything that it reads about db1, db2 and db3.
type fixture struct {
	*Detector

	// The local node.
	server        *fakeServer
	datadir       string
	paths         map[string]string // mysqld's path variables
	relayLogGTIDs string            // received, and not executed yet
	probedAt      time.Time         // the last successful probe; zero means just now

	// The rest of the cluster.
	view         state.View
	consensus    model.ConsensusState
	primaryState model.PeerState
	// primaryOrigin is the primary's reply about the origin of a transaction. It is nil in tests that never ask.
	primaryOrigin func(gtid string) (model.TransactionOrigin, error)
}

func (s *fixture) View() state.View { return s.view }

func (s *fixture) Publish(state.Report) {}

func (s *fixture) State() model.ConsensusState { return s.consensus }

func (s *fixture) LastSeen() (mysqld.LastSeen, error) {
	obs := state.Observation{
		At:         cmp.Or(s.probedAt, time.Now()),
		ServerUUID: modeltest.UUID("u2"),
		Executed:   s.server.executed,
		Sources:    []state.SourceStatus{{Retrieved: s.relayLogGTIDs}},
	}
	return mysqld.LastSeen{Datadir: s.datadir, Paths: s.paths, Observation: obs}, nil
}

// fakePeers replies with the fixture's primaryState for every node.
type fakePeers struct {
	model.Peers
	fixture *fixture
}

func (p fakePeers) State(context.Context, string) (model.PeerState, error) {
	return p.fixture.primaryState, nil
}

// newFixture returns a fixture in which db1 is the primary, db1 and db2 have a:1-3, and the detector has checked once.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	s := &fixture{server: &fakeServer{executed: modeltest.GTIDs("a:1-3")}, datadir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(s.datadir, "ibdata1"), nil, 0o600); err != nil {
		t.Fatal(err)
	}

	s.view = state.View{Self: "db2", Nodes: map[string]state.NodeView{}}
	for i, name := range []string{"db1", "db2", "db3"} {
		s.view.Nodes[name] = state.NodeView{Alive: true, HasReport: true, Report: state.Report{
			Node:       name,
			Reachable:  true,
			ServerUUID: modeltest.UUID(fmt.Sprint("u", i+1)),
			Channels:   1,
			SourceUUID: modeltest.UUID("u1"),
		}}
	}
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-3"), "", "binlog.000007@aa")

	detector, err := New(Options{
		Files:        &statedir.Dir{Path: t.TempDir(), Logger: slog.New(slog.DiscardHandler)},
		Node:         "db2",
		Interval:     time.Second,
		MaxReportAge: time.Minute,
		Policy:       func() policy.Policy { return policy.Policy{} },
		LastSeen:     s,
		Server:       s.server,
		Cluster:      s,
		Leases:       s,
		Peers:        fakePeers{fixture: s},
		Origin: func(_ context.Context, _, gtid string) (model.TransactionOrigin, error) {
			return s.primaryOrigin(gtid)
		},
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}

	s.Detector = detector
	s.checkNow(t)
	return s
}

// setPrimary makes a node the writable primary with these GTID sets and this newest binary log, and the other nodes
// its replicas.
func (s *fixture) setPrimary(node, serverUUID, executed, purged, newestLog string) {
	for name, n := range s.view.Nodes {
		n.Writable = name == node
		if n.Writable {
			n.Channels = 0
			n.SourceUUID = ""
			n.ServerUUID = serverUUID
			n.Executed = executed
			n.Log = newestLog
		} else {
			n.Channels = 1
			n.SourceUUID = serverUUID
		}
		s.view.Nodes[name] = n
	}

	obs := state.Observation{Reachable: true, ServerUUID: serverUUID, Executed: executed, Purged: purged}
	s.primaryState = model.PeerState{Observation: obs}
}

// checkNow runs one check without waiting for the comparison interval, and returns the resulting condition.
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
		{"logs reset, and all GTIDs reused", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000001@bb")
		}, "logs were reset"},
		{"logs reset here as well", modeltest.GTIDs("a:1"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
		}, ""},
		{"rebuilt while it was a replica", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), modeltest.GTIDs("a:1-3"), "binlog.000001@bb")
		}, ""},
		{"last commits lost", modeltest.GTIDs("a:1-3"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-2"), "", "binlog.000008@ab")
		}, "lost transactions that it had executed"},
		{"last commits lost, and never received here", modeltest.GTIDs("a:1-2"), func(s *fixture) {
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-2"), "", "binlog.000008@ab")
		}, ""},
		{"last commits lost, and only in the relay log here", modeltest.GTIDs("a:1-2"), func(s *fixture) {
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
		{"an errant write here", modeltest.GTIDs("a:1-3,b:1"), func(s *fixture) {
			s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
		}, ""},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			s := newFixture(t)
			c.change(s)
			s.server.executed = c.own
			condition := s.checkNow(t)
			if (condition == nil) != (c.want == "") || condition != nil && !strings.Contains(condition.Detail(), c.want) {
				t.Fatalf("%+v, want %q", condition, c.want)
			}
			if condition == nil {
				return
			}
			// The loss remains even when the primary later has more transactions than before.
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-5"), "", "binlog.000009@dd")
			if s.checkNow(t) == nil {
				t.Error("the loss was forgotten")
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
	// The operator decided before this node noticed the loss. It must be noticed all the same.
	if condition := s.checkNow(t); condition == nil || condition.ID != state.DiscardedHistory || !strings.Contains(condition.Detail(), "ann declared db1 the source of truth") {
		t.Fatalf("%+v", condition)
	}
	again, err := s.newProcess()
	if err != nil || again.DataCondition() == nil {
		t.Fatalf("after a restart: %v, %v", again, err)
	}
	// A rebuild replaces the data directory, and a rollback restores the old one.
	old := filepath.Join(s.datadir, "ibdata1")
	if err := os.Rename(old, old+".old"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(old, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if condition := s.checkNow(t); condition != nil {
		t.Errorf("rebuilt, and %+v", condition)
	}
	if err := os.Rename(old+".old", old); err != nil {
		t.Fatal(err)
	}
	if condition := s.checkNow(t); condition == nil {
		t.Error("the discarded data count as valid after a rollback")
	}

	s = newFixture(t)
	lose(s)
	s.checkNow(t)
	s.consensus.Accepted = &model.Acceptance{Node: "db2", By: "ann", At: state.StampOf(time.Now())}
	if condition := s.checkNow(t); condition != nil {
		t.Errorf("accepted, and %+v", condition)
	}
}

// TestPrimaryLearnsOfItsLossFromReplicas also checks that the loss is forgotten if no node has the transactions, and
// still reported if another node becomes the primary.
func TestPrimaryLearnsOfItsLossFromReplicas(t *testing.T) {
	s := newFixture(t)
	replicasReport := func(reason state.ID) {
		for _, name := range []string{"db1", "db3"} {
			n := s.view.Nodes[name]
			n.Reason, n.Since = reason, state.StampOf(time.Now())
			s.view.Nodes[name] = n
		}
	}
	s.setPrimary("db2", modeltest.UUID("u2"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
	if condition := s.checkNow(t); condition != nil {
		t.Fatalf("%+v", condition)
	}
	replicasReport(state.HistoryLost)
	if condition := s.checkNow(t); condition == nil || !strings.Contains(condition.Hint(), "`resilver accept db2`") {
		t.Fatalf("%+v", condition)
	}
	replicasReport("")
	if s.checkNow(t) == nil {
		t.Error("the loss was forgotten at once")
	}
	s.noHoldersSince = time.Now().Add(-unrecoverableAfter - time.Second)
	if condition := s.checkNow(t); condition != nil {
		t.Errorf("no node has the lost transactions, but the condition is %+v", condition)
	}

	replicasReport(state.HistoryLost)
	s.checkNow(t)
	s.setPrimary("db3", modeltest.UUID("u3"), modeltest.GTIDs("a:1-4"), "", "binlog.000002@cc")
	if condition := s.checkNow(t); condition == nil || condition.ID != state.HistoryLost || !strings.Contains(condition.Hint(), "`resilver accept db3`") {
		t.Errorf("another primary: %+v", condition)
	}
	s.consensus.Accepted = &model.Acceptance{Node: "db3", By: "ann", At: state.StampOf(time.Now())}
	if condition := s.checkNow(t); condition == nil || condition.ID != state.DiscardedHistory {
		t.Errorf("the other one is accepted: %+v", condition)
	}
}

// A node that waits for its rebuild after a restore notices what the primary lacks. It reports that while its mysqld is
// down, as in the swap.
func TestWhatARestoreDiscardsIsNoLossOfThePrimary(t *testing.T) {
	s := newFixture(t)
	s.setPrimary("db2", modeltest.UUID("u2"), modeltest.GTIDs("a:1-3"), "", "binlog.000002@cc")
	db3 := s.view.Nodes["db3"]
	db3.Reason, db3.Since = state.HistoryLost, state.StampOf(time.Now())
	s.view.Nodes["db3"] = db3

	s.consensus.Restore = &state.Restore{Node: "db2", Pending: []string{"db3"}}
	if condition := s.checkNow(t); condition != nil {
		t.Fatalf("db3 has data from before the restore, and the primary reports %+v", condition)
	}

	s.consensus.Restore.Pending = nil
	if s.checkNow(t) == nil {
		t.Error("the report of a node with the restored data is ignored")
	}
}

// TestResettingTheReplicaClearsTheLoss resets a replica manually after its primary was reset. The replica has nothing
// left to lose, although it soon has more transactions than before.
func TestResettingTheReplicaClearsTheLoss(t *testing.T) {
	s := newFixture(t)
	self := s.view.Nodes["db2"]
	self.Log = "binlog.000004@aa"
	s.view.Nodes["db2"] = self
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000008@ab")
	s.checkNow(t)
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1"), "", "binlog.000001@bb")
	if s.checkNow(t) == nil {
		t.Fatal("the reset was not noticed")
	}
	self = s.view.Nodes["db2"]
	self.Log, s.server.executed = "binlog.000001@bc", modeltest.GTIDs("a:1-5")
	s.view.Nodes["db2"] = self
	s.checkNow(t)
	if s.checkNow(t) != nil {
		t.Error("the loss is still reported")
	}
}

// TestRebuiltAndRepromotedPrimaryIsNoLoss has a primary that was replaced, rebuilt and promoted again between two
// checks. On MariaDB it has the same server id, and binary logs that start from scratch.
func TestRebuiltAndRepromotedPrimaryIsNoLoss(t *testing.T) {
	for between, lost := range map[time.Duration]bool{0: true, time.Minute: false} {
		s, since := newFixture(t), time.Now()
		s.consensus.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("u1"), Since: state.StampOf(since)}
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-4"), "", "binlog.000008@ab")
		s.checkNow(t)
		s.consensus.Primary.Since = state.StampOf(since.Add(between))
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("a:1-5,b:1"), modeltest.GTIDs("b:1"), "binlog.000001@bb")
		if loss := s.checkNow(t); (loss != nil) != lost {
			t.Errorf("recorded again after %s: %+v", between, loss)
		}
	}
}

// TestAcceptingThePrimaryClearsItsRepairMarker checks that the marker of an unfinished repair is removed only if this
// node is the primary and an operator declares it the source of truth.
func TestAcceptingThePrimaryClearsItsRepairMarker(t *testing.T) {
	s := newFixture(t)
	if err := datadir.WriteRepairMarker(s.datadir, []byte("{}")); err != nil {
		t.Fatal(err)
	}
	later := state.StampOf(time.Now().Add(time.Minute))
	for _, c := range []struct {
		primary, accepted string
		cleared           bool
	}{{"db1", "db1", false}, {"db1", "db2", false}, {"db2", "db1", false}, {"db2", "db2", true}} {
		s.setPrimary(c.primary, modeltest.UUID("u"+c.primary[2:]), modeltest.GTIDs("a:1-3"), "", "binlog.000007@aa")
		s.consensus.Accepted = &model.Acceptance{Node: c.accepted, By: "ann", At: later}
		s.checkNow(t)
		if marker, err := datadir.ReadRepairMarker(s.datadir); err != nil || (marker == nil) != c.cleared {
			t.Errorf("the primary is %s, accepted is %s: left %q, %v", c.primary, c.accepted, marker, err)
		}
	}
}

// newProcess returns the Detector of a restarted sidecar, which knows only what is on disk.
func (s *fixture) newProcess() (*Detector, error) {
	opts := s.opts
	opts.Files = &statedir.Dir{Path: opts.Files.Path, Logger: opts.Logger}
	return New(opts)
}
