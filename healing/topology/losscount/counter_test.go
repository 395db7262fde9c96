package losscount

import (
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestOnlyAProbeFromAfterTheFailureIsCounted(t *testing.T) {
	failedAt := time.Now()
	cluster := model.ConsensusState{
		Primary:   &state.PrimaryRecord{Node: "db2", Epoch: 9},
		Failovers: []state.RoleChange{{From: "db1", StartEpoch: 7, Failover: &state.Failover{LastAliveAt: state.StampOf(failedAt)}}},
	}
	for name, c := range map[string]struct {
		after   time.Duration
		epoch   uint64
		counted bool
	}{
		"before the failure":          {-time.Hour, 7, false},
		"before it knows the record":  {time.Minute, 7, true},
		"with a clock that is behind": {-time.Hour, 9, true},
	} {
		demoted := &demotedServer{Observation: state.Observation{At: failedAt.Add(c.after)}, epoch: c.epoch}
		if _, counted := uncountedFailover(cluster, "db1", demoted); counted != c.counted {
			t.Errorf("%s: counted is %t", name, counted)
		}
	}
}
