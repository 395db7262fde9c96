package consensus

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
)

// evaluateWrite evaluates a command against the machine's document, and returns the write without applying it.
func evaluateWrite(t *testing.T, m *stateMachine, c command) *casWrite {
	t.Helper()
	c.Version, c.RequestID = commandVersion, randomHex(4)
	write, _, err := m.doc.evaluate(c)
	if err != nil {
		t.Fatal(err)
	}
	return write
}

// Both writes are based on the same version of the document.
func TestOnlyOneOfTwoConcurrentWritesIsApplied(t *testing.T) {
	m := newStateFixture(t).machine()
	first := evaluateWrite(t, m, command{Op: opAcquire, Node: "db2", TTL: time.Minute, Request: leaseRequest("a")})
	second := evaluateWrite(t, m, command{Op: opAcquire, Node: "db3", TTL: time.Minute, Request: leaseRequest("b")})
	for i, write := range []*casWrite{first, second, first} {
		if taken := m.Apply(newLog(uint64(10+i), logEntry{write})); taken != (i == 0) {
			t.Errorf("write %d is taken: %v", i, taken)
		}
	}
	if m.state.Lease.Holder != "db2" || len(m.state.History) != 1 || m.invalidErr != nil {
		t.Errorf("%+v, %v", m.state, m.invalidErr)
	}
}

// Followers, leaders and snapshots preserve the keys of a newer release, and its fields in values that they do not
// change.
func TestUnknownKeysAndFieldsArePreserved(t *testing.T) {
	m := newStateFixture(t).machine()
	later := keyValues{
		"switch": json.RawMessage(`{"to":"db2"}`), "accepted": json.RawMessage(`{"node":"db1","why":"later"}`),
		fmt.Sprintf(listKeyFormat, historyKeyPrefix, 1): json.RawMessage(`{"id":"old","token":1,"outcome":"healed","placed":3}`),
	}
	m.Apply(newLog(10, logEntry{&casWrite{PrevIndex: m.doc.Index, Set: later}}))
	m = restoreFromSnapshot(t, m)
	m.Apply(newLog(11, logEntry{evaluateWrite(t, m, command{Op: opAcquire, Node: "db2", TTL: time.Minute, Request: leaseRequest("a")})}))
	m.Apply(newLog(12, logEntry{evaluateWrite(t, m, command{Op: opRelease, Node: "db2", Token: m.state.LastToken, Record: &model.Record{Outcome: model.Healed}})}))
	m = restoreFromSnapshot(t, m)
	for key, value := range later {
		if got := m.doc.Keys[key]; string(got) != string(value) {
			t.Errorf("%s is %s", key, got)
		}
	}
	if s := m.state; s.Lease != nil || len(s.History) != 2 || s.History[0].Outcome != model.Healed || s.History[1].ID != "old" {
		t.Errorf("%+v", s)
	}
}

// The test also checks that the number of keys in the document is bounded.
func TestWriteSizeIsIndependentOfTheHistory(t *testing.T) {
	fx := newStateFixture(t)
	fx.skipDocument = true
	for i := range maxHistory + 2 {
		fx.rebuild(fmt.Sprint("n", i), fmt.Sprint(i), false, model.Record{Outcome: model.Cancelled, NotAttempted: true, Error: strings.Repeat("x", maxTextBytes)})
	}
	token, m := fx.grant("db2", "a"), fx.machine()
	whole := len(newLog(0, m.doc).Data)
	for _, c := range []command{{Op: opRenew}, {Op: opRelease, Record: &model.Record{Outcome: model.Healed}}} {
		c.Node, c.Token = "db2", token
		if size := len(newLog(0, logEntry{evaluateWrite(t, m, c)}).Data); size > whole/50 {
			t.Errorf("%s takes %d bytes, the document %d", c.Op, size, whole)
		}
	}
	if n := len(m.doc.Keys); n > maxHistory+maxRecentResults+16 {
		t.Errorf("%d keys: %v", n, slices.Sorted(maps.Keys(m.doc.Keys)))
	}
}

// withEvaluateHook runs a test with a migrated cluster. A function that the test stores in next is called once on the
// leader, between evaluating a command and appending it to the log.
func withEvaluateHook(t *testing.T, test func(t *testing.T, tc *testCluster, next *atomic.Pointer[func()])) {
	t.Helper()
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		var next atomic.Pointer[func()]
		for _, s := range tc.hosts {
			s.tune = func(o *Options) {
				o.TTL, o.Heartbeat = 5*time.Minute, time.Second
				o.afterEvaluate = func() {
					if do := next.Swap(nil); do != nil {
						(*do)()
					}
				}
			}
		}
		tc.startAll()
		tc.waitForMigration()
		test(t, tc, &next)
	})
}

// The first evaluation has no effect, and the next leader evaluates the command again.
func TestCommandSurvivesLeaderDeathBeforeTheWrite(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, tc *testCluster, next *atomic.Pointer[func()]) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		var dying sync.WaitGroup
		defer dying.Wait()
		next.Store(new(func() {
			dying.Go(func() { tc.stop(lead) })
			time.Sleep(time.Second)
		}))
		l := tc.mustAcquire(holder, "a", tc.otherNode(lead, holder))
		if s := tc.node(tc.leader()).State(); tc.leader() == lead || s.Lease.Token != l.Token() || len(s.History) != 1 || len(s.Attempts.Charges) != 1 {
			t.Errorf("%s had judged; now %+v", lead, s)
		}
	})
}

// The leader freezes after deciding to grant the lease. Meanwhile, another leader grants it to a different node.
func TestStaleWriteOfAReelectedLeaderIsIgnored(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, tc *testCluster, next *atomic.Pointer[func()]) {
		lead := tc.leader()
		holder := tc.otherNode(lead)
		next.Store(new(func() {
			tc.transferLeadership(lead, holder)
			tc.mustAcquire(holder, "b", lead)
			tc.transferLeadership(tc.leader(), lead)
			tc.waitUntil("it leads again", func() bool { return tc.node(lead).State().IsLeader })
		}))
		_, err := tc.acquire(lead, "a", holder)
		if no, ok := errors.AsType[*model.Refusal](err); !ok || no.Guard != "lease" {
			t.Errorf("%s has the lease, and %s is told: %v", holder, lead, err)
		}
		tc.waitForEqualDocuments()
	})
}

// Evaluating the command again would give a different result.
func TestNextLeaderReturnsTheCachedResult(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, tc *testCluster, _ *atomic.Pointer[func()]) {
		lead := tc.leader()
		asker := tc.node(tc.otherNode(lead))
		c := command{Op: opAcquire, RequestID: "once", TTL: time.Minute, Request: leaseRequest("a")}
		c.Request.Donor = lead
		first, _, err := asker.submit(t.Context(), c)
		if err != nil || first.Code != codeOK {
			t.Fatal(first, err)
		}
		if err := asker.ReleaseByToken(t.Context(), first.Lease.Token, model.Record{Outcome: model.Healed}); err != nil {
			t.Fatal(err)
		}
		tc.stop(lead)
		again, _, err := asker.submit(t.Context(), c)
		if again.Index = first.Index; err != nil || !reflect.DeepEqual(again, first) || tc.node(tc.leader()).State().Lease != nil {
			t.Errorf("%+v, %v; at first %+v", again, err, first)
		}
	})
}

// No concurrent command is lost, and none has to be written twice.
func TestConcurrentCommandsAreSerialized(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, tc *testCluster, _ *atomic.Pointer[func()]) {
		const many = 20
		inst, done := tc.node(tc.leader()).instance()
		defer done()
		before := inst.raft.LastIndex()
		var asking sync.WaitGroup
		for i := range many {
			asking.Go(func() {
				if err := tc.node(tc.names[i%3]).Pause(t.Context(), model.Pause{Reason: fmt.Sprint(i)}); err != nil {
					t.Error(err)
				}
			})
		}
		asking.Wait()
		if pauses, entries := len(tc.node(tc.leader()).State().Pauses), inst.raft.LastIndex()-before; pauses != many || entries > 2*many { // each write is followed by the entry of announceCommit
			t.Errorf("%d pauses by %d entries", pauses, entries)
		}
	})
}

// The node applies the write like any other, reports the problem, and makes no decision based on its older state.
func TestUndecodableValueInvalidatesTheState(t *testing.T) {
	fx := newStateFixture(t)
	token, m := fx.grant("db2", "a"), fx.machine()
	lease := m.doc.Keys["lease"]
	if taken := m.Apply(newLog(10, logEntry{&casWrite{PrevIndex: m.doc.Index, Set: keyValues{"lease": json.RawMessage(`["db2","db3"]`)}}})); taken != true {
		t.Fatal("not taken")
	}
	for _, m := range []*stateMachine{m, restoreFromSnapshot(t, m)} {
		if _, _, err := m.evaluate(command{Op: opTick}, time.Now); err == nil || !strings.Contains(err.Error(), "cannot read the cluster state and must be upgraded") || m.checkToken("", "c1", token, "db2") == nil {
			t.Errorf("it judges, or vouches for the token: %v", err)
		}
		m.Apply(newLog(11, logEntry{&casWrite{PrevIndex: 10, Set: keyValues{"lease": lease}}}))
		if err := m.checkToken("", "c1", token, "db2"); err != nil || len(m.state.History) != 1 {
			t.Errorf("once it can be read again: %v, %+v", err, m.state)
		}
	}
}
