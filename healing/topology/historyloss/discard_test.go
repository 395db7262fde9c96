package historyloss

import (
	"context"
	"errors"
	"testing"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

// newRestoredFixture returns a fixture in which db2 has u1:2, committed at the given time, and has never seen that
// transaction on the primary.
func newRestoredFixture(t *testing.T, committed time.Time) *fixture {
	s := newFixture(t)
	s.server.executed = modeltest.GTIDs("u1:1-2")
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("u1:1"), "", "binlog.000007@aa")
	s.Detector.state.Primary = primaryObservation{}
	s.consensus.Primary = &state.PrimaryRecord{Node: "db1", ServerUUID: modeltest.UUID("u1")}
	s.committedAt = func(context.Context, mysqld.LastSeen, string) (int64, error) { return committed.UnixMicro(), nil }
	s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
		return model.TransactionOrigin{GTID: gtid, At: time.Now().UnixMicro()}, nil
	}
	return s
}

// accept records that an operator accepted db1 at u1:1 a minute ago, with these diverged nodes.
func (s *fixture) accept(entries ...model.Divergence) {
	at := state.StampOf(time.Now().Add(-time.Minute))
	position := model.AcceptedPosition{At: at, ServerUUID: modeltest.UUID("u1"), StartedAt: at, Executed: modeltest.GTIDs("u1:1")}
	s.consensus.Accepted = &model.Acceptance{Node: "db1", By: "ann", At: at, Position: position, Divergences: entries}
}

// acceptAgain surveys db2 and replaces the operator's decision. askErr is nil if db2 responds.
func (s *fixture) acceptAgain(t *testing.T, askErr error) {
	t.Helper()
	s.primaryState.Observation.At = time.Now()
	db2 := model.PeerState{History: s.Status(), Observation: state.Observation{Reachable: true, Executed: s.server.executed}}
	survey := Survey{
		Previous: s.consensus.Accepted,
		Observe:  func(context.Context) (model.PeerState, error) { return s.primaryState, nil },
		Ask: func(context.Context, string) (model.FailoverStatus, error) {
			return model.FailoverStatus{PeerState: db2}, askErr
		},
	}

	accepted, err := survey.Run(t.Context(), "db1", []string{"db2"})
	if err != nil {
		t.Fatal(err)
	}
	accepted.At = accepted.Position.At
	s.consensus.Accepted = &accepted
}

func TestComparisonWaitsForTheRelayLog(t *testing.T) {
	s := newRestoredFixture(t, time.UnixMicro(0))
	s.server.executed, s.relayLogGTIDs = modeltest.GTIDs("u1:1"), modeltest.GTIDs("u1:2")
	s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("u1:1-2"), "", "binlog.000007@aa")
	s.accept(model.Divergence{Node: "db2", UnknownReason: "down"})
	if err := s.check(t.Context()); err == nil || s.Status().CompareError == "" || s.DataCondition() != nil {
		t.Fatalf("%+v, %v", s.Status(), err)
	}

	s.server.executed, s.relayLogGTIDs = modeltest.GTIDs("u1:1-2"), ""
	s.committedAt = func(context.Context, mysqld.LastSeen, string) (int64, error) { return time.Now().UnixMicro(), nil }
	if s.checkNow(t) != nil || s.Status().CompareError != "" || s.Status().Applied.IsZero() {
		t.Errorf("%+v", s.Status())
	}
}

func TestAcceptDiscardsOnlyEarlierDivergence(t *testing.T) {
	before, after := time.Now().Add(-time.Hour), time.Now()
	down := model.Divergence{Node: "db2", UnknownReason: "down"}
	reuse := func(s *fixture) {
		s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("u1:1-2"), "", "binlog.000007@aa")
	}
	undated := time.UnixMicro(0)
	purge := func(s *fixture) {
		reuse(s)
		s.primaryOrigin = func(string) (model.TransactionOrigin, error) { return model.TransactionOrigin{}, nil }
	}
	writeLater := func(s *fixture) {
		s.server.executed += "," + modeltest.GTIDs("u2:1")
		s.committedAt = func(_ context.Context, _ mysqld.LastSeen, gtid string) (int64, error) {
			if gtid == modeltest.GTIDs("u2:1") {
				return after.UnixMicro(), nil
			}
			return before.UnixMicro(), nil
		}
	}

	for name, c := range map[string]struct {
		committed time.Time
		change    func(*fixture)
		want      state.ID
	}{
		"listed, without a recorded loss": {before, func(s *fixture) { s.accept(model.Divergence{Node: "db2", DataID: s.DataID()}) }, state.DiscardedHistory},
		"listed, but rebuilt since":       {before, func(s *fixture) { s.accept(model.Divergence{Node: "db2", DataID: "old"}) }, ""},
		"listed, and written to since": {before, func(s *fixture) {
			s.accept(model.Divergence{Node: "db2", DataID: s.DataID()})
			s.server.executed += "," + modeltest.GTIDs("u2:1")
		}, state.HistoryLost},
		"only the role was accepted":       {before, func(s *fixture) { s.consensus.Primary.By = "ann" }, ""},
		"diverged afterwards":              {after, func(s *fixture) { s.accept() }, ""},
		"down":                             {before, func(s *fixture) { s.accept(down) }, state.DiscardedHistory},
		"down, and the GTID is reused":     {before, func(s *fixture) { s.accept(down); reuse(s) }, state.DiscardedHistory},
		"down, and diverged afterwards":    {after, func(s *fixture) { s.accept(down) }, ""},
		"down, with an errant write":       {before, func(s *fixture) { s.accept(down); s.server.executed = modeltest.GTIDs("u1:1,u2:1") }, ""},
		"down, and the primary has purged": {before, func(s *fixture) { s.accept(down); purge(s) }, state.DiscardedHistory},
		"down, and undated":                {undated, func(s *fixture) { s.accept(down); reuse(s) }, state.HistoryLost},
		"down, and written to since":       {before, func(s *fixture) { s.accept(down); writeLater(s) }, state.HistoryLost},
		"down with a recorded loss, and written to since": {before, func(s *fixture) {
			s.Detector.state.Losses[s.DataID()] = model.HistoryLoss{Primary: "db1"}
			s.Detector.state.LocalExecuted = ""
			s.server.executed = modeltest.GTIDs("u1:1")
			s.accept(down)
			writeLater(s)
		}, state.HistoryLost},
		"down, and rebuilt since": {undated, func(s *fixture) {
			s.accept(down)
			reuse(s)
			s.consensus.History = []model.Record{{Node: "db2", Trigger: state.TriggerAuto, Outcome: model.Healed, Started: state.StampOf(after)}}
		}, ""},
		"down, and replayed on the primary": {before, func(s *fixture) {
			s.accept(down)
			reuse(s)
			s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
				return model.TransactionOrigin{GTID: gtid, At: before.UnixMicro()}, nil
			}
		}, ""},
		"down during three decisions": {before, func(s *fixture) {
			s.accept(down)
			reuse(s)
			s.acceptAgain(t, errors.New("down"))
			s.acceptAgain(t, errors.New("down"))
		}, state.DiscardedHistory},
		"back just before the second decision": {before, func(s *fixture) { s.accept(down); reuse(s); s.acceptAgain(t, nil) }, state.DiscardedHistory},
		"cleared between two decisions": {undated, func(s *fixture) {
			s.accept(down)
			s.Detector.state.DiscardsApplied = s.consensus.Accepted.At
			reuse(s)
			s.acceptAgain(t, errors.New("down"))
		}, ""},
		"reused and purged before any decision": {before, func(s *fixture) { s.Detector.state.Contested = modeltest.GTIDs("u1:2"); purge(s) }, state.HistoryLost},
		"a loss in a later restart": {after, func(s *fixture) {
			reuse(s)
			s.checkNow(t)
			s.accept()
			s.setPrimary("db1", modeltest.UUID("u1"), modeltest.GTIDs("u1:1"), "", "binlog.000008@ab")
		}, state.HistoryLost},
		"reused before any decision": {before, func(s *fixture) {
			db1 := s.view.Nodes["db1"]
			db1.Writable, db1.Conditions = false, []state.Condition{{ID: state.PrimaryBehind}}
			s.view.Nodes["db1"] = db1
			s.checkNow(t)
			reuse(s)
		}, state.HistoryLost},
	} {
		s := newRestoredFixture(t, c.committed)
		c.change(s)
		s.checkNow(t)

		var got state.ID
		if condition := s.checkNow(t); condition != nil {
			got = condition.ID
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// db2 was the primary, and was down at the decision. Only it has u2:2.
func TestTransactionsLeftByAFailoverAreNotDiscarded(t *testing.T) {
	committed := time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		promotedWith string
		failedOver   time.Time
		discarded    bool
	}{
		"left by the failover":          {modeltest.GTIDs("u1:1"), committed.Add(time.Minute), false},
		"lost by a restore since":       {modeltest.GTIDs("u1:1,u2:2"), committed.Add(time.Minute), true},
		"written after a new promotion": {modeltest.GTIDs("u1:1"), committed.Add(-time.Minute), true},
	} {
		s := newRestoredFixture(t, committed)
		s.server.executed = modeltest.GTIDs("u1:1,u2:2")
		s.consensus.FormerPrimaries = []string{modeltest.UUID("u2")}
		failover := &state.Failover{PromotedGTIDs: c.promotedWith, WritableAt: state.StampOf(c.failedOver)}
		s.consensus.Failovers = []state.RoleChange{{From: "db2", FromServer: modeltest.UUID("u2"), Failover: failover}}
		s.accept(model.Divergence{Node: "db2", UnknownReason: "down"})

		if got := s.checkNow(t); s.Status().Discarded != c.discarded || (got != nil) != c.discarded {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestHistoryFromBeforeThePrimaryWasClonedIsNoDivergence(t *testing.T) {
	s := newRestoredFixture(t, time.UnixMicro(0))
	s.server.executed = "0-9-5,0-1-100"
	s.setPrimary("db1", modeltest.UUID("u1"), "0-1-100", "", "binlog.000007@aa")
	s.primaryState.Observation.Replicated = "0-1-50"
	s.acceptAgain(t, errors.New("down"))

	if got := s.checkNow(t); got != nil {
		t.Errorf("%+v", got)
	}
}

func TestNodeThatJoinsLaterIsNotDiscarded(t *testing.T) {
	for name, c := range map[string]struct {
		acceptedIn time.Duration // from the start of this sidecar
		want       state.ID
	}{
		"joined later":                   {-time.Hour, state.HistoryLost},
		"compared, but GTIDs are reused": {time.Second, state.DiscardedHistory},
	} {
		s := newRestoredFixture(t, time.Now())
		s.accept()
		s.consensus.Accepted.At = state.StampOf(time.Now().Add(c.acceptedIn))
		s.primaryState.Observation.StartedAt = s.consensus.Accepted.Position.StartedAt.Time
		s.Detector.state.LocalExecuted = ""
		s.Detector.state.Losses[s.DataID()] = model.HistoryLoss{Primary: "db1", Since: state.StampOf(time.Now().Add(time.Minute))}

		if got := s.checkNow(t); got == nil || got.ID != c.want {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}

func TestSurveyListsDivergedAndUnreachableNodes(t *testing.T) {
	nodes := map[string]model.PeerState{
		"equal":    {Observation: state.Observation{Reachable: true, Executed: modeltest.GTIDs("a:1")}},
		"dataless": {Observation: state.Observation{Reachable: true, Executed: modeltest.GTIDs("a:1,b:1")}, Dataless: model.DatalessGTIDs{GTIDs: modeltest.GTIDs("b:1")}},
		"delayed":  {Observation: state.Observation{Reachable: true, Executed: modeltest.GTIDs("a:1"), Sources: []state.SourceStatus{{Retrieved: modeltest.GTIDs("a:2")}}}},
	}
	survey := Survey{
		Observe: func(context.Context) (model.PeerState, error) { return nodes["equal"], nil },
		Ask: func(_ context.Context, name string) (model.FailoverStatus, error) {
			if name == "down" {
				return model.FailoverStatus{}, errors.New("no answer")
			}
			return model.FailoverStatus{PeerState: nodes[name]}, nil
		},
	}

	accepted, err := survey.Run(t.Context(), "db1", []string{"equal", "dataless", "delayed", "down"})
	if got := accepted.Divergences; err != nil || len(got) != 2 || got[0].GTIDs != modeltest.GTIDs("a:2") || got[1].UnknownReason == "" {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestLastWritableSurvivesARestart(t *testing.T) {
	s := newRestoredFixture(t, time.Now())
	s.checkNow(t)
	s.view.Nodes["db1"] = state.NodeView{}
	s.checkNow(t)

	again, err := s.newProcess()
	if err != nil || again.Status().LastWritable.Executed != modeltest.GTIDs("u1:1") {
		t.Errorf("%+v, %v", again.Status(), err)
	}
}

// The last observation of a server that is down may lack transactions.
func TestNothingIsConcludedWhileTheServerIsDown(t *testing.T) {
	s := newRestoredFixture(t, time.Now())
	s.Detector.state.Contested = modeltest.GTIDs("u1:1")
	s.primaryOrigin = func(gtid string) (model.TransactionOrigin, error) {
		at, err := s.committedAt(t.Context(), mysqld.LastSeen{}, gtid)
		return model.TransactionOrigin{GTID: gtid, At: at}, err
	}
	s.server.err = errors.New("mysqld is down")
	s.comparedAt = time.Time{}

	err := s.check(t.Context())

	saved := s.Detector.state
	if !errors.Is(err, s.server.err) || saved.Contested == "" || saved.Primary.Executed != "" {
		t.Errorf("%+v, %v", saved, err)
	}
}
