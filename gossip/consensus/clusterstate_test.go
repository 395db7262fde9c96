package consensus

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestLeaseIsExclusiveAndTokensIncrease(t *testing.T) {
	fx := newStateFixture(t)
	first := fx.grant("db2", "a")
	if first != fx.index {
		t.Errorf("token %d, want the index %d", first, fx.index)
	}
	fx.wantGuard("lease", fx.acquire("db3", leaseRequest("b")))
	fx.wantCode(codeOK, fx.release("db2", first, model.Record{Outcome: model.Healed}))
	fx.wantGuard("lease", fx.acquire("db2", leaseRequest("a"))) // that rebuild has ended
	fx.index = 1                                                // the log of a cluster rebuilt from a snapshot starts over
	if next := fx.grant("db3", "b"); next <= first {
		t.Errorf("token %d after %d", next, first)
	}
}

func TestRepeatedRequestGetsTheFirstResult(t *testing.T) {
	fx := newStateFixture(t)
	c := command{Op: opAcquire, RequestID: "same", Node: "db2", TTL: time.Minute, Request: leaseRequest("a")}
	a := fx.do(c)
	fx.wantCode(codeOK, a)
	fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))
	if again := fx.do(c); !reflect.DeepEqual(again, a) {
		t.Errorf("repeat got %+v, want %+v", again, a)
	}
	if fx.state.Lease != nil {
		t.Error("the repeat granted once more")
	}
}

func TestSameRebuildGetsSameGrant(t *testing.T) {
	fx := newStateFixture(t)
	token := fx.grant("db2", "a")
	before := fx.state.Lease.Renewed
	if again := fx.grant("db2", "a"); again != token {
		t.Errorf("token %d, want %d", again, token)
	}
	if fx.state.Lease.Renewed <= before {
		t.Error("the repeated acquire did not renew: its asker's deadline would be too late")
	}
	if len(fx.state.Charges) != 1 {
		t.Errorf("%d charges, want 1", len(fx.state.Charges))
	}
	fx.wantGuard("lease", fx.acquire("db3", leaseRequest("a")))
}

func TestExpireComparesAndSets(t *testing.T) {
	fx := newStateFixture(t)
	token := fx.grant("db2", "a")
	old := fx.state.Lease.Renewed
	fx.wantCode(codeOK, fx.do(command{Op: opRenew, Node: "db2", Token: token}))
	fx.wantCode(codeStale, fx.do(command{Op: opExpire, Token: token, Renewed: old}))
	fx.wantCode(codeStale, fx.do(command{Op: opExpire, Token: token + 1, Renewed: fx.state.Lease.Renewed}))
	fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: token, Renewed: fx.state.Lease.Renewed}))
	if r := fx.state.History[0]; r.Outcome != model.Cancelled || !r.Expired || r.Node != "db2" || r.Ended.IsZero() {
		t.Errorf("record %+v", r)
	}
	fx.wantCode(codeStale, fx.do(command{Op: opRenew, Node: "db2", Token: token}))
	fx.wantCode(codeStale, fx.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
}

func TestCriticalNeverExpires(t *testing.T) {
	fx := newStateFixture(t)
	token := fx.grant("db2", "a")
	fx.wantCode(codeOK, fx.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
	r := fx.state.Lease.Renewed
	fx.wantCode(codeStale, fx.do(command{Op: opExpire, Token: token, Renewed: r}))
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "too early"}))
	if fx.state.Lease == nil {
		t.Fatal("ack ended a lease that is not overdue")
	}
	fx.wantCode(codeOK, fx.do(command{Op: opOverdue, Token: token, Renewed: r}))
	if !fx.state.Breaker.Open || fx.state.Lease == nil {
		t.Fatalf("breaker %+v, lease %+v", fx.state.Breaker, fx.state.Lease)
	}
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	if fx.state.Breaker.Open || fx.state.Lease != nil {
		t.Fatalf("after ack: breaker %+v, lease %+v", fx.state.Breaker, fx.state.Lease)
	}
	// The holder returns after all, and its report corrects the history.
	fx.wantCode(codeStale, fx.release("db2", token, model.Record{Outcome: model.Healed, Bytes: 7}))
	if r := fx.state.History[0]; r.Outcome != model.Healed || r.Bytes != 7 || fx.state.Nodes["db2"].ConsecutiveFailures != 0 {
		t.Errorf("record %+v, node %+v", r, fx.state.Nodes["db2"])
	}
}

func TestOnlyTheHolderMayUseALease(t *testing.T) {
	fx := newStateFixture(t)
	token := fx.grant("db2", "a")
	for _, o := range []op{opRenew, opEnterCritical} {
		fx.wantCode(codeStale, fx.do(command{Op: o, Node: "db3", Token: token, ID: "a"}))
		fx.wantCode(codeStale, fx.do(command{Op: o, Node: "db2", Token: token - 1, ID: "a"}))
	}
	fx.wantCode(codeStale, fx.release("db3", token, model.Record{Outcome: model.Healed}))
	if fx.state.Lease == nil || fx.state.Lease.Phase != model.PhaseCopying {
		t.Fatalf("lease %+v", fx.state.Lease)
	}
}

func TestMalformedCommandsAreInvalid(t *testing.T) {
	m := newStateMachine(newRecordCache(&removalList{}))
	for _, data := range []string{"", "{", "[]", `{"v":2,"req":"x","op":"acquire"}`, `{"v":1,"req":"x","op":"nonsense"}`,
		`{"v":1,"op":"renew"}`, `{"v":1,"req":"a","op":"acquire"}`, `{"v":1,"req":"b","op":"release"}`,
		`{"v":1,"req":"c","op":"pause"}`, `{"v":1,"req":"d","op":"init-cluster"}`} {
		a, ok := m.Apply(&raft.Log{Index: 1, Data: []byte(data)}).(commandResult)
		if !ok || a.Code != codeInvalid {
			t.Errorf("before the migration, %s: %+v", data, a)
		}
		var c command
		_ = json.Unmarshal([]byte(data), &c) // malformed data leaves the command empty
		if a, err := applyViaDocument(newClusterState(), 2, c); err != nil || a.Code != codeInvalid {
			t.Errorf("%s: %+v, %v", data, a, err)
		}
	}
}

func TestSnapshotRoundTrip(t *testing.T) {
	fx := newStateFixture(t)
	fx.rebuild("db2", "1", true, model.Record{Outcome: model.RolledBack, Steps: []model.StepTime{{Name: state.StepStage, Seconds: 1}}})
	fx.pause("db3", time.Hour)
	fx.wantCode(codeOK, fx.do(command{Op: opAck, Operator: "ann"}))
	fx.grant("db2", "2")
	to := restoreFromSnapshot(t, fx.machine())
	a, _ := json.Marshal(fx.state)
	b, _ := json.Marshal(to.state)
	if !bytes.Equal(a, b) {
		t.Errorf("restored\n%s\nwant\n%s", b, a)
	}
	if len(to.currentLeases()) == 0 {
		t.Error("no lease after restore")
	}
	for _, bad := range []string{"", "{", `{"version":99}`} {
		if err := to.Restore(io.NopCloser(bytes.NewReader([]byte(bad)))); err == nil {
			t.Errorf("restored %q", bad)
		}
	}
	if after, _ := json.Marshal(to.state); !bytes.Equal(a, after) {
		t.Error("a failed restore changed the state")
	}
}

func TestHistoryAndResultCacheAreBounded(t *testing.T) {
	fx := newStateFixture(t)
	fx.skipDocument = true
	for i := range 200 {
		fx.now = fx.now.Add(time.Minute)
		fx.rebuild(fmt.Sprint("n", i%7), fmt.Sprint(i), true, model.Record{Outcome: model.Healed})
	}
	if len(fx.state.History) != maxHistory || len(fx.state.RecentResults) != maxRecentResults {
		t.Errorf("history %d, seen %d", len(fx.state.History), len(fx.state.RecentResults))
	}
	if fx.state.History[0].ID != "199" {
		t.Errorf("newest is %s", fx.state.History[0].ID)
	}
}

func TestScanRepairsDoNotEvictRebuildsFromHistory(t *testing.T) {
	fx := newStateFixture(t)
	fx.skipDocument = true
	fx.rebuild("db2", "copy", true, model.Record{Outcome: model.Failed})
	for i := range 200 {
		fx.state.History = slices.Insert(fx.state.History, 0, model.Record{ID: fmt.Sprint(i), Trigger: state.TriggerScan})
		fx.state.trimHistory()
	}
	if n := len(fx.state.History); n != maxScanRecords+1 || fx.state.History[n-1].ID != "copy" || fx.state.History[0].ID != "199" {
		t.Errorf("%d records, %+v", n, fx.state.History[n-1])
	}
}

// Row repairs by a scan may start right after a rebuild, and change neither the budgets nor the cooldown.
func TestScanRepairsAreNotRateLimited(t *testing.T) {
	fx := newStateFixture(t)
	fx.rebuild("db2", "copy", true, model.Record{Outcome: model.Healed})
	before, _ := json.Marshal(fx.state.Attempts)
	for i, outcome := range []model.Result{model.Passed, model.Cancelled} {
		req := &model.LeaseRequest{ID: fmt.Sprint(i), Donor: "db1", Trigger: state.TriggerScan, Budget: model.Budget{NodePerDay: 1 << 30, ClusterPerHour: 1 << 30}}
		a := fx.acquire("db2", req)
		fx.wantCode(codeOK, a)
		fx.wantCode(codeOK, fx.release("db2", a.Lease.Token, model.Record{Outcome: outcome, NotAttempted: true}))
	}
	if after, _ := json.Marshal(fx.state.Attempts); !bytes.Equal(before, after) || fx.state.Breaker.Open {
		t.Errorf("%s, before %s", after, before)
	}
}

func TestClockNeverGoesBack(t *testing.T) {
	fx := newStateFixture(t)
	fx.grant("db2", "a")
	at := fx.state.Clock
	fx.now = fx.now.Add(-time.Hour)
	fx.wantCode(codeOK, fx.do(command{Op: opRenew, Node: "db2", Token: fx.state.Lease.Token}))
	if fx.state.Clock != at {
		t.Errorf("clock went from %d to %d", at, fx.state.Clock)
	}
}

// A pending clone may be swapped in although its own charge has used up the budget, even if its lease has expired. The
// history shows a single rebuild. A pending clone that is abandoned stays charged, and its record says why.
func TestPendingCloneIsChargedOnce(t *testing.T) {
	waits := model.Record{Outcome: model.Cancelled, NotAttempted: true, CopyPending: true, Steps: []model.StepTime{{Name: state.StepStage}}}
	for _, ends := range []model.Result{model.Healed, model.Cancelled} {
		fx, req := newStateFixture(t), leaseRequest("a")
		req.Budget.NodePerDay = 1
		token := fx.acquire("db2", req).Lease.Token
		began := fx.state.History[0].Started
		fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: token, Renewed: fx.state.Lease.Renewed}))
		fx.wantCode(codeStale, fx.release("db2", token, waits))
		a := fx.acquire("db2", req)
		fx.wantCode(codeOK, a)
		if token = a.Lease.Token; ends == model.Cancelled {
			fx.wantCode(codeOK, fx.release("db2", token, waits))
		}
		fx.release("db2", token, model.Record{Outcome: ends, Error: "why"})
		if r := fx.state.History[0]; len(fx.state.History) != 1 || r.Outcome != ends || r.Error != "why" || r.CopyPending || r.Started != began || len(fx.state.Charges) != 1 {
			t.Errorf("history %+v, charges %+v", fx.state.History, fx.state.Charges)
		}
		fx.wantGuard("lease", fx.acquire("db2", req))
		req.ID = "b"
		fx.wantGuard("budget-node", fx.acquire("db2", req))
	}
}

func TestAcceptKeepsTheLastDecision(t *testing.T) {
	fx := newStateFixture(t)
	fx.wantCode(codeInvalid, fx.do(command{Op: opAccept, Operator: "ann"}))
	fx.wantCode(codeOK, fx.do(command{Op: opAccept, ID: "db1", Operator: "ann"}))
	fx.wantCode(codeOK, fx.do(command{Op: opAccept, ID: "db2", Operator: "bob"}))
	if a := fx.state.Accepted; a == nil || a.Node != "db2" || a.By != "bob" || a.At.IsZero() {
		t.Errorf("%+v", a)
	}
}
