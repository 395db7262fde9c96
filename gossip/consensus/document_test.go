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

// evaluateWrite has the machine judge a command, and returns the write without applying it.
func evaluateWrite(t *testing.T, m *stateMachine, c command) *casWrite {
	t.Helper()
	c.V, c.RequestID = commandVersion, randomHex(4)
	w, _, err := m.doc.evaluate(c)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// TestOnlyOneOfTwoConcurrentWritesIsApplied: both were reached by the same document.
func TestOnlyOneOfTwoConcurrentWritesIsApplied(t *testing.T) {
	m := newStateFixture(t).machine()
	first := evaluateWrite(t, m, command{Op: opAcquire, Node: "db2", TTL: time.Minute, Request: leaseRequest("a")})
	second := evaluateWrite(t, m, command{Op: opAcquire, Node: "db3", TTL: time.Minute, Request: leaseRequest("b")})
	for i, w := range []*casWrite{first, second, first} {
		if taken := m.Apply(newLog(uint64(10+i), logEntry{w})); taken != (i == 0) {
			t.Errorf("write %d is taken: %v", i, taken)
		}
	}
	if m.state.Lease.Holder != "db2" || len(m.state.History) != 1 || m.invalidErr != nil {
		t.Errorf("%+v, %v", m.state, m.invalidErr)
	}
}

// TestUnknownKeysAndFieldsArePreserved: its keys, and its fields in the values that stay as they are,
// by copies, leaders and snapshots.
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

// TestWriteSizeIsIndependentOfTheHistory: however long the history is, and the document stays bounded.
func TestWriteSizeIsIndependentOfTheHistory(t *testing.T) {
	w := newStateFixture(t)
	w.skipDocument = true
	for i := range maxHistory + 2 {
		w.rebuild(fmt.Sprint("n", i), fmt.Sprint(i), false, model.Record{Outcome: model.Cancelled, NotAttempted: true, Error: strings.Repeat("x", maxTextBytes)})
	}
	token, m := w.grant("db2", "a"), w.machine()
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

// waitForEqualDocuments waits until all running nodes have the same document.
func (g *testCluster) waitForEqualDocuments() {
	g.t.Helper()
	g.waitUntil("all copies are alike", func() bool {
		var docs []string
		for _, name := range g.names {
			if g.node(name) != nil {
				m := g.stateMachineOf(name)
				m.mu.Lock()
				docs = append(docs, string(newLog(0, m.doc).Data))
				m.mu.Unlock()
			}
		}
		return len(slices.Compact(docs)) == 1
	})
}

// withEvaluateHook runs a test with a group whose leader does something once, between judging and writing.
func withEvaluateHook(t *testing.T, test func(t *testing.T, g *testCluster, next *atomic.Pointer[func()])) {
	t.Helper()
	withUnstartedCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		var next atomic.Pointer[func()]
		for _, s := range g.hosts {
			s.tune = func(o *Options) {
				o.TTL, o.Heartbeat = 5*time.Minute, time.Second
				o.afterEvaluate = func() {
					if do := next.Swap(nil); do != nil {
						(*do)()
					}
				}
			}
		}
		g.startAll()
		g.waitForMigration()
		test(t, g, &next)
	})
}

// TestCommandSurvivesLeaderDeathBeforeTheWrite: nothing was done, and the next one judges anew.
func TestCommandSurvivesLeaderDeathBeforeTheWrite(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, g *testCluster, next *atomic.Pointer[func()]) {
		lead := g.leader()
		holder := g.otherNode(lead)
		var dying sync.WaitGroup
		defer dying.Wait()
		next.Store(new(func() {
			dying.Go(func() { g.stop(lead) })
			time.Sleep(time.Second)
		}))
		l := g.mustAcquire(holder, "a", g.otherNode(lead, holder))
		if s := g.node(g.leader()).State(); g.leader() == lead || s.Lease.Token != l.Token() || len(s.History) != 1 || len(s.Attempts.Charges) != 1 {
			t.Errorf("%s had judged; now %+v", lead, s)
		}
	})
}

// TestStaleWriteOfAReelectedLeaderIsIgnored: it froze with a grant in its hand, and another has given
// the lease away meanwhile.
func TestStaleWriteOfAReelectedLeaderIsIgnored(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, g *testCluster, next *atomic.Pointer[func()]) {
		lead := g.leader()
		holder := g.otherNode(lead)
		next.Store(new(func() {
			g.transferLeadership(lead, holder)
			g.mustAcquire(holder, "b", lead)
			g.transferLeadership(g.leader(), lead)
			g.waitUntil("it leads again", func() bool { return g.node(lead).State().IsLeader })
		}))
		_, err := g.acquire(lead, "a", holder)
		if no, ok := errors.AsType[*model.Refusal](err); !ok || no.Guard != "lease" {
			t.Errorf("%s has the lease, and %s is told: %v", holder, lead, err)
		}
		g.waitForEqualDocuments()
	})
}

// TestNextLeaderReturnsTheCachedResult: though it would judge otherwise by now.
func TestNextLeaderReturnsTheCachedResult(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, g *testCluster, _ *atomic.Pointer[func()]) {
		lead := g.leader()
		asker := g.node(g.otherNode(lead))
		c := command{Op: opAcquire, RequestID: "once", TTL: time.Minute, Request: leaseRequest("a")}
		c.Request.Donor = lead
		first, _, err := asker.submit(t.Context(), c)
		if err != nil || first.Code != codeOK {
			t.Fatal(first, err)
		}
		if err := asker.ReleaseByToken(t.Context(), first.Lease.Token, model.Record{Outcome: model.Healed}); err != nil {
			t.Fatal(err)
		}
		g.stop(lead)
		again, _, err := asker.submit(t.Context(), c)
		if again.Index = first.Index; err != nil || !reflect.DeepEqual(again, first) || g.node(g.leader()).State().Lease != nil {
			t.Errorf("%+v, %v; at first %+v", again, err, first)
		}
	})
}

// TestConcurrentCommandsAreSerialized: none that is asked for at once is lost, or written in vain.
func TestConcurrentCommandsAreSerialized(t *testing.T) {
	withEvaluateHook(t, func(t *testing.T, g *testCluster, _ *atomic.Pointer[func()]) {
		const many = 20
		inst, done := g.node(g.leader()).instance()
		defer done()
		before := inst.raft.LastIndex()
		var asking sync.WaitGroup
		for i := range many {
			asking.Go(func() {
				if err := g.node(g.names[i%3]).Pause(t.Context(), model.Pause{Reason: fmt.Sprint(i)}); err != nil {
					t.Error(err)
				}
			})
		}
		asking.Wait()
		if pauses, entries := len(g.node(g.leader()).State().Pauses), inst.raft.LastIndex()-before; pauses != many || entries > 2*many { // each with its nudge
			t.Errorf("%d pauses by %d entries", pauses, entries)
		}
	})
}

// TestUndecodableValueInvalidatesTheState: the copy takes it as all do, says so, and judges by nothing older.
func TestUndecodableValueInvalidatesTheState(t *testing.T) {
	w := newStateFixture(t)
	token, m := w.grant("db2", "a"), w.machine()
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
