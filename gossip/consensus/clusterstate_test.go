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

// stateFixture drives a document by commands, with a wall clock of its own.
type stateFixture struct {
	t            *testing.T
	state        *clusterState // as the document has it; what a test changes here counts
	index        uint64
	now          time.Time
	requestCount int
	skipDocument bool // for long histories: commands change the ledger itself
}

func newStateFixture(t *testing.T) *stateFixture {
	w := &stateFixture{t: t, state: newClusterState(), index: 3, now: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	w.do(command{Op: opInit, ID: "c1"})
	return w
}

func (w *stateFixture) do(c command) commandResult {
	c.V, c.At = commandVersion, w.now.UnixMilli()
	if c.RequestID == "" {
		w.requestCount++
		c.RequestID = fmt.Sprint("r", w.requestCount)
	}
	if w.index++; w.skipDocument {
		return w.state.apply(w.index, c)
	}
	a, err := applyViaDocument(w.state, w.index, c)
	if err != nil {
		w.t.Fatal(err)
	}
	return a
}

// applyViaDocument changes a ledger as a group does: one copy judges, another takes the write and reads it.
func applyViaDocument(s *clusterState, index uint64, c command) (commandResult, error) {
	keys, err := s.encode()
	if err != nil {
		return commandResult{}, err
	}
	leader := document{Index: index - 1, Keys: keys}
	w, a, err := leader.evaluate(c)
	if err != nil {
		return a, err
	}
	follower := newStateMachine(newRecordCache(&removalList{}))
	follower.loadDocument(leader)
	if taken := follower.Apply(newLog(index, logEntry{w})); taken != true {
		return a, fmt.Errorf("%+v is not taken: %w", w, follower.invalidErr)
	}
	*s = *follower.state
	return a, follower.invalidErr
}

func newLog(index uint64, e any) *raft.Log {
	data, _ := json.Marshal(e) // plain values
	return &raft.Log{Index: index, Data: data}
}

// restoreFromSnapshot is a new copy that begins with a snapshot of this one.
func restoreFromSnapshot(t *testing.T, m *stateMachine) *stateMachine {
	t.Helper()
	snap, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	return machineFromSnapshot(t, snap.(snapshot))
}

func machineFromSnapshot(t *testing.T, snap []byte) *stateMachine {
	t.Helper()
	m := newStateMachine(newRecordCache(&removalList{}))
	if err := m.Restore(io.NopCloser(bytes.NewReader(snap))); err != nil {
		t.Fatal(err)
	}
	return m
}

// machine is a copy with the world's document.
func (w *stateFixture) machine() *stateMachine {
	w.t.Helper()
	keys, err := w.state.encode()
	if err != nil {
		w.t.Fatal(err)
	}
	m := newStateMachine(newRecordCache(&removalList{}))
	m.loadDocument(document{Index: w.index, Keys: keys})
	return m
}

func leaseRequest(id string) *model.LeaseRequest {
	return &model.LeaseRequest{
		ID: id, Donor: "db1", Trigger: "auto", Method: "clone",
		Cause:  state.Cause{Class: state.ClassDivergent, Reason: "row-missing"},
		Budget: model.Budget{NodePerDay: 100, ClusterPerHour: 100},
	}
}

func (w *stateFixture) acquire(node string, req *model.LeaseRequest) commandResult {
	return w.do(command{Op: opAcquire, Node: node, TTL: 2 * time.Minute, Request: req})
}

// grant acquires and fails the test where it is refused.
func (w *stateFixture) grant(node, id string) uint64 {
	w.t.Helper()
	a := w.acquire(node, leaseRequest(id))
	if a.Code != codeOK {
		w.t.Fatalf("acquire %s: %+v", id, a)
	}
	return a.Lease.Token
}

func (w *stateFixture) release(node string, token uint64, rec model.Record) commandResult {
	return w.do(command{Op: opRelease, Node: node, Token: token, Record: &rec})
}

// rebuild runs a whole one with the given outcome.
func (w *stateFixture) rebuild(node, id string, critical bool, rec model.Record) {
	w.t.Helper()
	token := w.grant(node, id)
	if critical {
		w.wantCode(codeOK, w.do(command{Op: opEnterCritical, Node: node, Token: token}))
	}
	w.wantCode(codeOK, w.release(node, token, rec))
}

func (w *stateFixture) wantCode(c resultCode, a commandResult) {
	w.t.Helper()
	if a.Code != c {
		w.t.Fatalf("answer %+v, want %s", a, c)
	}
}

func (w *stateFixture) wantGuard(guard string, a commandResult) {
	w.t.Helper()
	if a.Code != codeRefused || a.Refusal.Guard != guard {
		w.t.Fatalf("answer %+v, want refusal by %s", a, guard)
	}
}

func TestLeaseIsExclusiveAndTokensIncrease(t *testing.T) {
	w := newStateFixture(t)
	first := w.grant("db2", "a")
	if first != w.index {
		t.Errorf("token %d, want the index %d", first, w.index)
	}
	w.wantGuard("lease", w.acquire("db3", leaseRequest("b")))
	w.wantCode(codeOK, w.release("db2", first, model.Record{Outcome: model.Healed}))
	w.wantGuard("lease", w.acquire("db2", leaseRequest("a"))) // that rebuild has ended
	w.index = 1                                               // a group built anew from a snapshot counts from the start
	if next := w.grant("db3", "b"); next <= first {
		t.Errorf("token %d after %d", next, first)
	}
}

func TestRepeatedRequestGetsTheFirstResult(t *testing.T) {
	w := newStateFixture(t)
	c := command{Op: opAcquire, RequestID: "same", Node: "db2", TTL: time.Minute, Request: leaseRequest("a")}
	a := w.do(c)
	w.wantCode(codeOK, a)
	w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: model.Healed}))
	if again := w.do(c); !reflect.DeepEqual(again, a) {
		t.Errorf("repeat got %+v, want %+v", again, a)
	}
	if w.state.Lease != nil {
		t.Error("the repeat granted once more")
	}
}

func TestSameRebuildGetsSameGrant(t *testing.T) {
	w := newStateFixture(t)
	token := w.grant("db2", "a")
	before := w.state.Lease.Renewed
	if again := w.grant("db2", "a"); again != token {
		t.Errorf("token %d, want %d", again, token)
	}
	if w.state.Lease.Renewed <= before {
		t.Error("the repeated acquire did not renew: its asker's deadline would be too late")
	}
	if len(w.state.Charges) != 1 {
		t.Errorf("%d charges, want 1", len(w.state.Charges))
	}
	w.wantGuard("lease", w.acquire("db3", leaseRequest("a")))
}

func TestExpireComparesAndSets(t *testing.T) {
	w := newStateFixture(t)
	token := w.grant("db2", "a")
	old := w.state.Lease.Renewed
	w.wantCode(codeOK, w.do(command{Op: opRenew, Node: "db2", Token: token}))
	w.wantCode(codeStale, w.do(command{Op: opExpire, Token: token, Renewed: old}))
	w.wantCode(codeStale, w.do(command{Op: opExpire, Token: token + 1, Renewed: w.state.Lease.Renewed}))
	w.wantCode(codeOK, w.do(command{Op: opExpire, Token: token, Renewed: w.state.Lease.Renewed}))
	if r := w.state.History[0]; r.Outcome != model.Cancelled || !r.Expired || r.Node != "db2" || r.Ended.IsZero() {
		t.Errorf("record %+v", r)
	}
	w.wantCode(codeStale, w.do(command{Op: opRenew, Node: "db2", Token: token}))
	w.wantCode(codeStale, w.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
}

func TestCriticalNeverExpires(t *testing.T) {
	w := newStateFixture(t)
	token := w.grant("db2", "a")
	w.wantCode(codeOK, w.do(command{Op: opEnterCritical, Node: "db2", Token: token}))
	r := w.state.Lease.Renewed
	w.wantCode(codeStale, w.do(command{Op: opExpire, Token: token, Renewed: r}))
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "too early"}))
	if w.state.Lease == nil {
		t.Fatal("ack ended a lease that is not overdue")
	}
	w.wantCode(codeOK, w.do(command{Op: opOverdue, Token: token, Renewed: r}))
	if !w.state.Breaker.Open || w.state.Lease == nil {
		t.Fatalf("breaker %+v, lease %+v", w.state.Breaker, w.state.Lease)
	}
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "ann"}))
	if w.state.Breaker.Open || w.state.Lease != nil {
		t.Fatalf("after ack: breaker %+v, lease %+v", w.state.Breaker, w.state.Lease)
	}
	// Its holder comes back after all: history learns the truth.
	w.wantCode(codeStale, w.release("db2", token, model.Record{Outcome: model.Healed, Bytes: 7}))
	if r := w.state.History[0]; r.Outcome != model.Healed || r.Bytes != 7 || w.state.Nodes["db2"].ConsecutiveFailures != 0 {
		t.Errorf("record %+v, node %+v", r, w.state.Nodes["db2"])
	}
}

func TestOnlyTheHolderMayUseALease(t *testing.T) {
	w := newStateFixture(t)
	token := w.grant("db2", "a")
	for _, o := range []op{opRenew, opEnterCritical} {
		w.wantCode(codeStale, w.do(command{Op: o, Node: "db3", Token: token, ID: "a"}))
		w.wantCode(codeStale, w.do(command{Op: o, Node: "db2", Token: token - 1, ID: "a"}))
	}
	w.wantCode(codeStale, w.release("db3", token, model.Record{Outcome: model.Healed}))
	if w.state.Lease == nil || w.state.Lease.Phase != model.PhaseCopying {
		t.Fatalf("lease %+v", w.state.Lease)
	}
}

func TestMalformedCommandsAreInvalid(t *testing.T) {
	m := newStateMachine(newRecordCache(&removalList{}))
	for _, data := range []string{"", "{", "[]", `{"v":2,"req":"x","op":"acquire"}`, `{"v":1,"req":"x","op":"nonsense"}`,
		`{"v":1,"op":"renew"}`, `{"v":1,"req":"a","op":"acquire"}`, `{"v":1,"req":"b","op":"release"}`,
		`{"v":1,"req":"c","op":"pause"}`, `{"v":1,"req":"d","op":"init-cluster"}`} {
		a, ok := m.Apply(&raft.Log{Index: 1, Data: []byte(data)}).(commandResult)
		if !ok || a.Code != codeInvalid {
			t.Errorf("before the change-over, %s: %+v", data, a)
		}
		var c command
		_ = json.Unmarshal([]byte(data), &c) // or nothing at all
		if a, err := applyViaDocument(newClusterState(), 2, c); err != nil || a.Code != codeInvalid {
			t.Errorf("%s: %+v, %v", data, a, err)
		}
	}
}

func TestSnapshotRoundTrip(t *testing.T) {
	w := newStateFixture(t)
	w.rebuild("db2", "1", true, model.Record{Outcome: model.RolledBack, Steps: []model.StepTime{{Name: state.StepStage, Seconds: 1}}})
	w.pause("db3", time.Hour)
	w.wantCode(codeOK, w.do(command{Op: opAck, Reason: "ann"}))
	w.grant("db2", "2")
	to := restoreFromSnapshot(t, w.machine())
	a, _ := json.Marshal(w.state)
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
	w := newStateFixture(t)
	w.skipDocument = true
	for i := range 200 {
		w.now = w.now.Add(time.Minute)
		w.rebuild(fmt.Sprint("n", i%7), fmt.Sprint(i), true, model.Record{Outcome: model.Healed})
	}
	if len(w.state.History) != maxHistory || len(w.state.RecentResults) != maxRecentResults {
		t.Errorf("history %d, seen %d", len(w.state.History), len(w.state.RecentResults))
	}
	if w.state.History[0].ID != "199" {
		t.Errorf("newest is %s", w.state.History[0].ID)
	}
}

// TestScanRepairsDoNotEvictRebuildsFromHistory: a rebuild stays in the history however many rows are repaired.
func TestScanRepairsDoNotEvictRebuildsFromHistory(t *testing.T) {
	w := newStateFixture(t)
	w.skipDocument = true
	w.rebuild("db2", "copy", true, model.Record{Outcome: model.Failed})
	for i := range 200 {
		w.state.History = slices.Insert(w.state.History, 0, model.Record{ID: fmt.Sprint(i), Trigger: state.TriggerScan})
		w.state.trimHistory()
	}
	if n := len(w.state.History); n != maxScanRecords+1 || w.state.History[n-1].ID != "copy" || w.state.History[0].ID != "199" {
		t.Errorf("%d records, %+v", n, w.state.History[n-1])
	}
}

// TestScanRepairsAreNotRateLimited: they begin right after a rebuild, and leave budgets and cooldown
// as they were.
func TestScanRepairsAreNotRateLimited(t *testing.T) {
	w := newStateFixture(t)
	w.rebuild("db2", "copy", true, model.Record{Outcome: model.Healed})
	before, _ := json.Marshal(w.state.Attempts)
	for i, outcome := range []model.Result{model.Passed, model.Cancelled} {
		req := &model.LeaseRequest{ID: fmt.Sprint(i), Donor: "db1", Trigger: state.TriggerScan, Budget: model.Budget{NodePerDay: 1 << 30, ClusterPerHour: 1 << 30}}
		a := w.acquire("db2", req)
		w.wantCode(codeOK, a)
		w.wantCode(codeOK, w.release("db2", a.Lease.Token, model.Record{Outcome: outcome, NotAttempted: true}))
	}
	if after, _ := json.Marshal(w.state.Attempts); !bytes.Equal(before, after) || w.state.Breaker.Open {
		t.Errorf("%s, before %s", after, before)
	}
}

func TestClockNeverGoesBack(t *testing.T) {
	w := newStateFixture(t)
	w.grant("db2", "a")
	at := w.state.Clock
	w.now = w.now.Add(-time.Hour)
	w.wantCode(codeOK, w.do(command{Op: opRenew, Node: "db2", Token: w.state.Lease.Token}))
	if w.state.Clock != at {
		t.Errorf("clock went from %d to %d", at, w.state.Clock)
	}
}

// TestPendingCloneIsChargedOnce: it is placed though the budget is used up by itself, also where its
// lease had expired; history has one rebuild. One that is given up stays charged, and says why.
func TestPendingCloneIsChargedOnce(t *testing.T) {
	waits := model.Record{Outcome: model.Cancelled, NotAttempted: true, CopyPending: true, Steps: []model.StepTime{{Name: state.StepStage}}}
	for _, ends := range []model.Result{model.Healed, model.Cancelled} {
		w, req := newStateFixture(t), leaseRequest("a")
		req.Budget.NodePerDay = 1
		token := w.acquire("db2", req).Lease.Token
		began := w.state.History[0].Started
		w.wantCode(codeOK, w.do(command{Op: opExpire, Token: token, Renewed: w.state.Lease.Renewed}))
		w.wantCode(codeStale, w.release("db2", token, waits))
		a := w.acquire("db2", req)
		w.wantCode(codeOK, a)
		if token = a.Lease.Token; ends == model.Cancelled {
			w.wantCode(codeOK, w.release("db2", token, waits))
		}
		w.release("db2", token, model.Record{Outcome: ends, Error: "why"})
		if r := w.state.History[0]; len(w.state.History) != 1 || r.Outcome != ends || r.Error != "why" || r.CopyPending || r.Started != began || len(w.state.Charges) != 1 {
			t.Errorf("history %+v, charges %+v", w.state.History, w.state.Charges)
		}
		w.wantGuard("lease", w.acquire("db2", req))
		req.ID = "b"
		w.wantGuard("budget-node", w.acquire("db2", req))
	}
}
