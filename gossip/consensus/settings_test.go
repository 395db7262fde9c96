package consensus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// setTo is a change of one key; an empty value takes it back.
func setTo(key, value string) map[string]*string {
	if value == "" {
		return map[string]*string{key: nil}
	}
	return map[string]*string{key: &value}
}

// TestSettingAKeyLeavesTheOthersUnchanged: each change leaves the other keys alone.
func TestSettingAKeyLeavesTheOthersUnchanged(t *testing.T) {
	w := newStateFixture(t)
	for _, set := range []map[string]*string{setTo("policy.mode", "heal"), setTo("policy.broken_for", "2m"), setTo("policy.mode", "observe"), setTo("policy.broken_for", ""), setTo("donor.max_lag", "")} {
		w.wantCode(codeOK, w.do(command{Op: opConfigure, Set: set, Reason: "ann", Epoch: w.state.Config.epochOrZero()}))
	}
	got := w.state.Config
	if s := got.Keys["policy.mode"]; len(got.Keys) != 1 || s.Value != "observe" || s.By != "ann" || !s.At.Equal(w.now) {
		t.Errorf("settings %+v", got)
	}
	w.wantCode(codeInvalid, w.do(command{Op: opConfigure, Set: setTo("policy.drill", strings.Repeat("x", maxTextBytes+1)), Epoch: got.Index}))
	w.now = w.now.Add(time.Hour)
	w.wantCode(codeOK, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "observe"), Reason: "bob", Epoch: got.Index}))
	if s := w.state.Config.Keys["policy.mode"]; s.By != "ann" {
		t.Errorf("set anew to what it was: %+v", s)
	}
	got = w.state.Config
	later := clusterSettings{Index: got.Index + 1000} // of a log that was longer, before a majority was lost
	w.wantCode(codeOK, w.do(command{Op: opTick, knownRecords: coreRecords{Config: &later}}))
	w.wantCode(codeOK, w.do(command{Op: opTick, knownRecords: coreRecords{Config: got}})) // late
	w.wantCode(codeStale, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: got.Index}))
	w.wantCode(codeOK, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: later.Index}))
	if w.state.Config.Index <= later.Index || len(w.state.Config.Keys) != 1 {
		t.Errorf("settings %+v, after those of %d", w.state.Config, later.Index)
	}
}

// waitForSetting waits until those nodes have that value for a key.
func (g *testCluster) waitForSetting(key, value string, names ...string) {
	g.t.Helper()
	for _, name := range names {
		g.waitUntil(name+" has "+key+"="+value, func() bool {
			keys, _ := g.node(name).Settings()
			return keys[key].Value == value
		})
	}
}

// TestSettingsReachANodeThatWasDown: a node that was down has them when it is back, and one that
// starts alone still knows them.
func TestSettingsReachANodeThatWasDown(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, g *testCluster) {
		g.waitForMigration()
		away := g.otherNode(g.leader())
		g.stop(away)
		by := g.otherNode(g.leader(), away)
		if err := g.node(by).Configure(t.Context(), setTo("policy.mode", "observe"), "ann"); err != nil {
			t.Fatal(err)
		}
		if keys, _ := g.node(by).Settings(); keys["policy.mode"].Value != "observe" {
			t.Errorf("not in force where it was said: %v", keys)
		}
		g.start(away)
		g.waitForSetting("policy.mode", "observe", threeNodes()...)
		time.Sleep(time.Second) // until it is on disk
		g.stopAll()
		g.start(away)
		g.waitForSetting("policy.mode", "observe", away)
	})
}

// TestProvisioningIsNotRateLimited: new nodes use up no budget, delay nothing, and are let in though it
// is used up.
func TestProvisioningIsNotRateLimited(t *testing.T) {
	w := newStateFixture(t)
	for i := range 9 {
		node := fmt.Sprint("db", 4+i)
		a := w.do(command{Op: opAcquire, Node: node, TTL: time.Minute, Request: &model.LeaseRequest{ID: node, Donor: "db1", Trigger: state.TriggerManual, Provisioning: true, Budget: model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}}})
		w.wantCode(codeOK, a)
		outcome := model.Healed
		if i%2 > 0 {
			outcome = model.Failed
		}
		w.wantCode(codeOK, w.release(node, a.Lease.Token, model.Record{Outcome: outcome}))
		if r := w.state.History[0]; !r.Provisioning || len(w.state.Charges) > 0 || w.state.Nodes[node].LastEnded != 0 || w.state.Breaker.Open {
			t.Fatalf("%s: %+v, charges %v, %+v", node, r, w.state.Charges, w.state.Nodes[node])
		}
	}
}
