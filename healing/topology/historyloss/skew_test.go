package historyloss

import (
	"context"
	"testing"
	"time"

	"resilver/healing/node/mysqld"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

func TestAcceptDiscardsByIdentityNotByClock(t *testing.T) {
	for name, c := range map[string]struct {
		leaderClock time.Duration
		compared    bool
		primaryRun  state.RunID
		want        state.ID
	}{
		"joined later":          {time.Hour, false, "accepted", state.HistoryLost},
		"lost in a later crash": {time.Hour, true, "restarted", state.HistoryLost},
		"covered":               {-time.Hour, true, "accepted", state.DiscardedHistory},
	} {
		s := newRestoredFixture(t, time.Now())
		s.accept()
		accepted := s.consensus.Accepted
		accepted.At = state.StampOf(time.Now().Add(c.leaderClock))
		accepted.Position.RunID = "accepted"
		accepted.Unaffected = map[string]string{}
		if c.compared {
			accepted.Unaffected["db2"] = s.DataID()
		}
		s.primaryState.Observation.RunID = c.primaryRun
		s.Detector.state.LocalExecuted = ""
		s.Detector.state.Losses[s.DataID()] = model.HistoryLoss{Primary: "db1", Since: state.StampOf(time.Now())}

		if got := s.checkNow(t); got == nil || got.ID != c.want {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}

func TestReportedLossIsOrderedByItsAge(t *testing.T) {
	at := func(d time.Duration) state.Stamp { return state.StampOf(time.Unix(1e9, 0).Add(d)) }
	accepted := &model.Acceptance{Node: "db1", At: at(-time.Minute), Position: model.AcceptedPosition{At: at(-time.Minute)}}
	view := state.View{Nodes: map[string]state.NodeView{"db1": {Report: state.Report{Time: at(0)}}}}

	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		node := state.NodeView{Report: state.Report{Time: at(skew)}}
		if !foundAfter(accepted, view, node, at(skew-time.Second)) || foundAfter(accepted, view, node, at(skew-2*time.Minute)) {
			t.Errorf("a clock that is off by %s changes the order", skew)
		}
	}
}

// setClock makes a node's reports show a clock that is ahead of the others' by skew.
func (s *fixture) setClock(node string, skew time.Duration) {
	for name, n := range s.view.Nodes {
		n.Time = state.StampOf(time.Now())
		if name == node {
			n.Time = state.StampOf(time.Now().Add(skew))
		}
		s.view.Nodes[name] = n
	}
}

// db2 was down when db1 was accepted a minute ago. It has u1:2 from long before, and one more transaction.
func TestUncomparedNodeIsJudgedAlikeWithAWrongClock(t *testing.T) {
	for name, c := range map[string]struct {
		author, executed string
		age              time.Duration
		want             state.ID
	}{
		"written on it before": {"db2", "u1:1-2,u2:1", 10 * time.Minute, state.DiscardedHistory},
		"written on it since":  {"db2", "u1:1-2,u2:1", time.Second, state.HistoryLost},
		"received before":      {"db3", "u1:1,u3:1", 10 * time.Minute, state.DiscardedHistory},
		"received since":       {"db3", "u1:1,u3:1", time.Second, ""},
	} {
		for _, skew := range []time.Duration{0, -time.Hour, time.Hour} {
			s := newRestoredFixture(t, time.Time{})
			s.accept(model.Divergence{Node: "db2", UnknownReason: "down"})
			s.server.executed = modeltest.GTIDs(c.executed)
			s.Detector.state.LocalExecuted = ""
			s.setClock(c.author, skew)
			s.committedAt = func(_ context.Context, _ mysqld.LastSeen, gtid string) (int64, error) {
				if gtid == modeltest.GTIDs("u1:2") {
					return time.Now().Add(-time.Hour).UnixMicro(), nil
				}
				return time.Now().Add(skew - c.age).UnixMicro(), nil
			}

			var got state.ID
			if condition := s.checkNow(t); condition != nil {
				got = condition.ID
			}
			if got != c.want {
				t.Errorf("%s, with a clock that is off by %s: got %q, want %q", name, skew, got, c.want)
			}
		}
	}
}

func TestTransactionOfAServerThatIsGoneIsDiscardedOnlyIfAllSignsAgree(t *testing.T) {
	for _, c := range []struct {
		primary string
		age     time.Duration
		want    state.ID
	}{
		{"u1", time.Hour, state.DiscardedHistory},
		{"u1", -time.Hour, state.HistoryLost},
		{"u3", time.Hour, state.HistoryLost},
		{"u3", -time.Hour, state.HistoryLost},
	} {
		s := newRestoredFixture(t, time.Now().Add(-c.age))
		s.accept(model.Divergence{Node: "db2", UnknownReason: "down"})
		s.server.executed = modeltest.GTIDs("u1:1,u9:1")
		s.Detector.state.LocalExecuted = ""
		s.consensus.Primary.ServerUUID = modeltest.UUID(c.primary)

		if got := s.checkNow(t); got == nil || got.ID != c.want {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
