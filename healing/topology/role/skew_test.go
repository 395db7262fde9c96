package role

import (
	"testing"
	"time"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/model/modeltest"
	"resilver/watchdog/state"
)

func TestLastWritableCountsByEpochNotByClock(t *testing.T) {
	for name, c := range map[string]struct {
		epoch uint64
		ago   time.Duration
		lost  string
	}{
		"since the promotion, by a slow clock":  {8, 48 * time.Hour, modeltest.GTIDs("feed:21-30")},
		"before the promotion, by a fast clock": {6, -48 * time.Hour, ""},
	} {
		check, replica := newRestoredPrimaryCheck()
		check.record.FirstEpoch = 7
		replica.Observation.Executed = modeltest.GTIDs("db1:1-10,feed:21-30")
		replica.History.LastWritable = seenWritable(c.ago, replica.Observation.Executed)
		replica.History.LastWritable.Epoch = c.epoch

		mustFindAhead(t, check)
		if check.lostGTIDs != c.lost {
			t.Errorf("%s: lost %q, want %q", name, check.lostGTIDs, c.lost)
		}
	}
}

func TestAcceptBeforeThePromotionDoesNotApplyDespiteItsDate(t *testing.T) {
	check, _ := newRestoredPrimaryCheck()
	check.record.FirstEpoch = 7
	position := model.AcceptedPosition{ServerUUID: modeltest.UUID("db1"), Executed: modeltest.GTIDs("db1:1-10")}
	check.consensus.Accepted = &model.Acceptance{Node: "db1", At: state.StampOf(time.Now()), Epoch: 3, Position: position}

	mustFindAhead(t, check)
	if want := modeltest.GTIDs("db2:11-20"); check.lostGTIDs != want {
		t.Errorf("lost %q, want %q", check.lostGTIDs, want)
	}
}

func TestDiscardedGTIDsCountAgainAfterARestartDespiteASlowClock(t *testing.T) {
	discarded := modeltest.GTIDs("db1:11-20")
	received, err := gtidset.Parse(discarded)
	if err != nil {
		t.Fatal(err)
	}
	plan := &failoverPlan{}
	plan.consensus.Accepted = &model.Acceptance{
		Node: "db1", At: state.StampOf(time.Now()), Divergences: []model.Divergence{{Node: "db2", RunID: "compared", AllGTIDs: discarded}},
	}

	for _, run := range []state.RunID{"compared", "restarted"} {
		replica := &promotion.Candidate{}
		replica.Name, replica.Received, replica.History = "db2", received, &model.HistoryStatus{Discarded: true}
		replica.Observation = state.Observation{RunID: run, StartedAt: time.Now().Add(-time.Hour)}
		if kept, err := plan.receivedAndKept(replica); err != nil || kept.IsEmpty() != (run == "compared") {
			t.Errorf("%s: kept %q, %v", run, kept, err)
		}
	}
}
