package consensus

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// stateFixture applies commands to a cluster state without Raft, on a wall clock that the test controls.
type stateFixture struct {
	t            *testing.T
	state        *clusterState // a test may modify it directly
	index        uint64
	now          time.Time
	requestCount int
	skipDocument bool // apply commands directly to the state, which is faster for long histories
}

// newStateFixture returns a fixture whose cluster has the id "c1".
func newStateFixture(t *testing.T) *stateFixture {
	fx := &stateFixture{t: t, state: newClusterState(), index: 3, now: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	fx.do(command{Op: opInit, ID: "c1"})
	return fx
}

// do fills in the command's header, applies the command at the next log index, and returns its result.
func (fx *stateFixture) do(cmd command) commandResult {
	cmd.Version = commandVersion
	cmd.At = fx.now.UnixMilli()
	if cmd.RequestID == "" {
		fx.requestCount++
		cmd.RequestID = fmt.Sprint("r", fx.requestCount)
	}

	fx.index++
	if fx.skipDocument {
		return fx.state.apply(fx.index, cmd)
	}
	result, err := applyViaDocument(fx.state, fx.index, cmd)
	if err != nil {
		fx.t.Fatal(err)
	}
	return result
}

// applyViaDocument applies a command to s in the way that a cluster does: the leader evaluates it, and a follower
// applies and decodes the resulting write.
func applyViaDocument(s *clusterState, index uint64, cmd command) (commandResult, error) {
	keys, err := s.encode()
	if err != nil {
		return commandResult{}, err
	}
	leader := document{Index: index - 1, Keys: keys}
	write, result, err := leader.evaluate(cmd)
	if err != nil {
		return result, err
	}

	follower := newStateMachine(newRecordCache(&removalList{}))
	follower.loadDocument(leader)
	if applied := follower.Apply(newLog(index, logEntry{write})); applied != true {
		return result, fmt.Errorf("%+v was not applied: %w", write, follower.invalidErr)
	}
	*s = *follower.state
	return result, follower.invalidErr
}

// newLog returns a Raft log entry that contains the JSON encoding of content.
func newLog(index uint64, content any) *raft.Log {
	data, _ := json.Marshal(content) // the tests pass only values that can be encoded
	return &raft.Log{Index: index, Data: data}
}

// restoreFromSnapshot returns a new state machine that is restored from a snapshot of m.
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

// machine returns a state machine with the fixture's current document.
func (fx *stateFixture) machine() *stateMachine {
	fx.t.Helper()
	keys, err := fx.state.encode()
	if err != nil {
		fx.t.Fatal(err)
	}
	m := newStateMachine(newRecordCache(&removalList{}))
	m.loadDocument(document{Index: fx.index, Keys: keys})
	return m
}

// leaseRequest returns a request for an automatic clone from db1, with a generous budget.
func leaseRequest(id string) *model.LeaseRequest {
	return &model.LeaseRequest{
		ID: id, Donor: "db1", Trigger: "auto", Method: "clone",
		Cause:  state.Cause{Class: state.ClassDivergent, Reason: "row-missing"},
		Budget: model.Budget{NodePerDay: 100, ClusterPerHour: 100},
	}
}

func (fx *stateFixture) acquire(node string, req *model.LeaseRequest) commandResult {
	return fx.do(command{Op: opAcquire, Node: node, TTL: 2 * time.Minute, Request: req})
}

// grant acquires the lease and returns its token. It fails the test if the request is refused.
func (fx *stateFixture) grant(node, id string) uint64 {
	fx.t.Helper()
	a := fx.acquire(node, leaseRequest(id))
	if a.Code != codeOK {
		fx.t.Fatalf("acquire %s: %+v", id, a)
	}
	return a.Lease.Token
}

func (fx *stateFixture) release(node string, token uint64, rec model.Record) commandResult {
	return fx.do(command{Op: opRelease, Node: node, Token: token, Record: &rec})
}

// rebuild acquires the lease, enters the critical phase if requested, and releases the lease with rec.
func (fx *stateFixture) rebuild(node, id string, critical bool, rec model.Record) {
	fx.t.Helper()
	token := fx.grant(node, id)
	if critical {
		fx.wantCode(codeOK, fx.do(command{Op: opEnterCritical, Node: node, Token: token}))
	}
	fx.wantCode(codeOK, fx.release(node, token, rec))
}

// grantAndExpire acquires the lease and lets it expire.
func (fx *stateFixture) grantAndExpire(node, id string) (token uint64) {
	fx.t.Helper()
	token = fx.grant(node, id)
	fx.wantCode(codeOK, fx.do(command{Op: opExpire, Token: token, Renewed: fx.index}))
	return token
}

// pause pauses healing of the node, or of the cluster if node is empty. A duration of 0 means indefinitely.
func (fx *stateFixture) pause(node string, d time.Duration) {
	p := &model.Pause{By: "ann", Reason: "work", Node: node}
	if d != 0 {
		p.Until = state.StampOf(fx.now.Add(d))
	}
	fx.wantCode(codeOK, fx.do(command{Op: opPause, Pause: p}))
}

func (fx *stateFixture) wantCode(code resultCode, result commandResult) {
	fx.t.Helper()
	if result.Code != code {
		fx.t.Fatalf("result %+v, want %s", result, code)
	}
}

// wantGuard fails the test unless the result is a refusal by that guard.
func (fx *stateFixture) wantGuard(guard string, result commandResult) {
	fx.t.Helper()
	if result.Code != codeRefused || result.Refusal.Guard != guard {
		fx.t.Fatalf("result %+v, want refusal by %s", result, guard)
	}
}
