package historyloss

import (
	"testing"
	"time"

	"resilver/watchdog/model"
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
