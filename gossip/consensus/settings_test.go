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

// TestSettingsOfTheGroup: each change leaves the other keys alone.
func TestSettingsOfTheGroup(t *testing.T) {
	w := newWorld(t)
	for _, set := range []map[string]*string{setTo("policy.mode", "heal"), setTo("policy.broken_for", "2m"), setTo("policy.mode", "observe"), setTo("policy.broken_for", ""), setTo("donor.max_lag", "")} {
		w.want(codeOK, w.do(command{Op: opConfigure, Set: set, Reason: "ann", Epoch: w.s.Config.epochOrZero()}))
	}
	got := w.s.Config
	if s := got.Keys["policy.mode"]; len(got.Keys) != 1 || s.Value != "observe" || s.By != "ann" || !s.At.Equal(w.now) {
		t.Errorf("settings %+v", got)
	}
	w.want(codeInvalid, w.do(command{Op: opConfigure, Set: setTo("policy.drill", strings.Repeat("x", maxTextBytes+1)), Epoch: got.Index}))
	w.now = w.now.Add(time.Hour)
	w.want(codeOK, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "observe"), Reason: "bob", Epoch: got.Index}))
	if s := w.s.Config.Keys["policy.mode"]; s.By != "ann" {
		t.Errorf("set anew to what it was: %+v", s)
	}
	got = w.s.Config
	later := clusterSettings{Index: got.Index + 1000} // of a log that was longer, before a majority was lost
	w.want(codeOK, w.do(command{Op: opTick, known: records{Config: &later}}))
	w.want(codeOK, w.do(command{Op: opTick, known: records{Config: got}})) // late
	w.want(codeStale, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: got.Index}))
	w.want(codeOK, w.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: later.Index}))
	if w.s.Config.Index <= later.Index || len(w.s.Config.Keys) != 1 {
		t.Errorf("settings %+v, after those of %d", w.s.Config, later.Index)
	}
}

// set waits until those nodes have that value for a key.
func (g *group) set(key, value string, names ...string) {
	g.t.Helper()
	for _, name := range names {
		g.until(name+" has "+key+"="+value, func() bool {
			keys, _ := g.node(name).Settings()
			return keys[key].Value == value
		})
	}
}

// TestSettingsReachWhoWasAway: a node that was down has them when it is back, and one that
// starts alone still knows them.
func TestSettingsReachWhoWasAway(t *testing.T) {
	inGroup(t, three(), func(t *testing.T, g *group) {
		g.changedOver()
		away := g.other(g.leader())
		g.stop(away)
		by := g.other(g.leader(), away)
		if err := g.node(by).Configure(t.Context(), setTo("policy.mode", "observe"), "ann"); err != nil {
			t.Fatal(err)
		}
		if keys, _ := g.node(by).Settings(); keys["policy.mode"].Value != "observe" {
			t.Errorf("not in force where it was said: %v", keys)
		}
		g.start(away)
		g.set("policy.mode", "observe", three()...)
		time.Sleep(time.Second) // until it is on disk
		g.stopAll()
		g.start(away)
		g.set("policy.mode", "observe", away)
	})
}

// TestJoiningIsNoHealing: new nodes use up no budget, delay nothing, and are let in though it
// is used up.
func TestJoiningIsNoHealing(t *testing.T) {
	w := newWorld(t)
	for i := range 9 {
		node := fmt.Sprint("db", 4+i)
		a := w.do(command{Op: opAcquire, Node: node, TTL: time.Minute, Request: &model.LeaseRequest{ID: node, Donor: "db1", Trigger: state.TriggerManual, Provisioning: true, Budget: model.Budget{NodePerDay: 1, ClusterPerHour: 1, Cooldown: time.Hour}}})
		w.want(codeOK, a)
		outcome := model.Healed
		if i%2 > 0 {
			outcome = model.Failed
		}
		w.want(codeOK, w.release(node, a.Lease.Token, model.Record{Outcome: outcome}))
		if r := w.s.History[0]; !r.Provisioning || len(w.s.Charges) > 0 || w.s.Nodes[node].LastEnded != 0 || w.s.Breaker.Open {
			t.Fatalf("%s: %+v, charges %v, %+v", node, r, w.s.Charges, w.s.Nodes[node])
		}
	}
}
