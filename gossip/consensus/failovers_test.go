package consensus

import (
	"testing"

	"resilver/watchdog/state"
)

func TestLossStaysUntilAcknowledged(t *testing.T) {
	fx := newStateFixture(t)
	failOver := func(from, to string, f state.Failover) (begun uint64) {
		begun = fx.state.Primary.Epoch
		for _, step := range []struct {
			by    string
			stage state.Stage
		}{{from, state.StagePromoting}, {to, state.StageDone}} {
			c := stageCommand(step.by, fx.state.Primary.Epoch, step.stage, to)
			c.Primary.RoleChange = &state.RoleChange{StartEpoch: begun, Stage: step.stage, From: from, To: to, Failover: &f}
			fx.wantCode(codeOK, fx.do(c))
		}
		return begun
	}
	fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
	known, counted := state.Missing{Transactions: 220}, state.Missing{Transactions: 250, Compared: true, Exact: true}
	lossy := failOver("db1", "db2", state.Failover{Missing: known})

	needsAck := func(after string, want bool) {
		t.Helper()
		all := restoreFromSnapshot(t, fx.machine()).view(fx.now).Failovers
		if oldest := all[len(all)-1]; len(all) > maxFailovers || oldest.StartEpoch != lossy || oldest.Failover.NeedsAck() != want {
			t.Fatalf("after %s the oldest of %d is %+v", after, len(all), oldest.Failover)
		}
	}

	for range maxFailovers {
		failOver("db2", "db3", state.Failover{Lossless: true})
		failOver("db3", "db2", state.Failover{Lossless: true})
	}
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	needsAck("many failovers and an ack of the breaker", true)

	fx.wantCode(codeOK, fx.do(command{Op: opAckLoss, Epoch: lossy, Missing: &known, Operator: "ann"}))
	needsAck("its acknowledgement", false)

	fx.wantCode(codeStale, fx.do(command{Op: opCountLoss, Node: "db3", Epoch: lossy, Missing: &counted}))
	fx.wantCode(codeOK, fx.do(command{Op: opCountLoss, Node: "db1", Epoch: lossy, Missing: &counted}))
	fx.wantCode(codeStale, fx.do(command{Op: opCountLoss, Node: "db1", Epoch: lossy, Missing: &state.Missing{Exact: true}}))
	fx.wantCode(codeStale, fx.do(command{Op: opAckLoss, Epoch: lossy, Missing: &known, Operator: "ann"}))
	needsAck("a higher count", true)

	fx.wantCode(codeOK, fx.do(command{Op: opAckLoss, Epoch: lossy, Missing: &counted, Operator: "ann"}))
	needsAck("the second acknowledgement", false)
}

func TestLossOfAnUnfinishedFailoverIsRecorded(t *testing.T) {
	for accepted, want := range map[string]int{"db1": 0, "db2": 1, "db3": 1} {
		fx := newStateFixture(t)
		fx.wantCode(codeOK, fx.do(setPrimaryCommand("db1", 0)))
		c := stageCommand("db1", fx.state.Primary.Epoch, state.StagePromoting, "db2")
		c.Primary.RoleChange.From, c.Primary.RoleChange.Failover = "db1", &state.Failover{MissingGTIDs: "0-1-350"}
		fx.wantCode(codeOK, fx.do(c))

		fx.wantCode(codeOK, fx.do(setPrimaryCommand(accepted, fx.state.Primary.Epoch)))
		if got := len(fx.state.Failovers); got != want {
			t.Errorf("after accepting %s, %d losses are recorded, want %d", accepted, got, want)
		}
	}
}

func TestCountThatAnOlderLeaderTruncatedIsCompleted(t *testing.T) {
	failover := &state.Failover{Lossless: true, Missing: state.Missing{Transactions: 2, Compared: true}}
	var s clusterState
	s.addFailover(state.RoleChange{From: "db1", Failover: failover})

	c := command{Node: "db1", Missing: &state.Missing{Transactions: 2, Compared: true, SemiSyncSkipped: true}}
	if s.recordLoss(0, c).Code != codeOK || !failover.NeedsAck() || s.recordLoss(0, c).Code != codeStale {
		t.Errorf("%+v", failover)
	}
}
