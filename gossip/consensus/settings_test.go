package consensus

import (
	"strings"
	"testing"
	"time"
)

// setTo returns a change of one setting. An empty value unsets the key.
func setTo(key, value string) map[string]*string {
	if value == "" {
		return map[string]*string{key: nil}
	}
	return map[string]*string{key: &value}
}

func TestSettingAKeyLeavesTheOthersUnchanged(t *testing.T) {
	fx := newStateFixture(t)
	for _, set := range []map[string]*string{setTo("policy.mode", "heal"), setTo("policy.broken_for", "2m"), setTo("policy.mode", "observe"), setTo("policy.broken_for", ""), setTo("donor.max_lag", "")} {
		fx.wantCode(codeOK, fx.do(command{Op: opConfigure, Set: set, Operator: "ann", Epoch: fx.state.Config.epochOrZero()}))
	}
	got := fx.state.Config
	if s := got.Keys["policy.mode"]; len(got.Keys) != 1 || s.Value != "observe" || s.By != "ann" || !s.At.Equal(fx.now) {
		t.Errorf("settings %+v", got)
	}
	fx.wantCode(codeInvalid, fx.do(command{Op: opConfigure, Set: setTo("policy.drill", strings.Repeat("x", maxTextBytes+1)), Epoch: got.Index}))
	fx.now = fx.now.Add(time.Hour)
	fx.wantCode(codeOK, fx.do(command{Op: opConfigure, Set: setTo("policy.mode", "observe"), Operator: "bob", Epoch: got.Index}))
	if s := fx.state.Config.Keys["policy.mode"]; s.By != "ann" {
		t.Errorf("set again to the same value: %+v", s)
	}
	got = fx.state.Config
	later := clusterSettings{Index: got.Index + 1000} // from a longer log, before a quorum recovery
	fx.wantCode(codeOK, fx.do(command{Op: opTick, knownRecords: coreRecords{Config: &later}}))
	fx.wantCode(codeOK, fx.do(command{Op: opTick, knownRecords: coreRecords{Config: got}})) // an older version arrives late
	fx.wantCode(codeStale, fx.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: got.Index}))
	fx.wantCode(codeOK, fx.do(command{Op: opConfigure, Set: setTo("policy.mode", "heal"), Epoch: later.Index}))
	if fx.state.Config.Index <= later.Index || len(fx.state.Config.Keys) != 1 {
		t.Errorf("settings %+v, after those of %d", fx.state.Config, later.Index)
	}
}

// waitForSetting waits until the named nodes have that value for the key.
func (tc *testCluster) waitForSetting(key, value string, names ...string) {
	tc.t.Helper()
	for _, name := range names {
		tc.waitUntil(name+" has "+key+"="+value, func() bool {
			keys, _ := tc.node(name).Settings()
			return keys[key].Value == value
		})
	}
}

// The node also remembers the settings when it later starts alone.
func TestSettingsReachANodeThatWasDown(t *testing.T) {
	withCluster(t, threeNodes(), func(t *testing.T, tc *testCluster) {
		tc.waitForMigration()
		away := tc.otherNode(tc.leader())
		tc.stop(away)
		by := tc.otherNode(tc.leader(), away)
		if err := tc.node(by).UpdateSettings(t.Context(), setTo("policy.mode", "observe"), "ann"); err != nil {
			t.Fatal(err)
		}
		if keys, _ := tc.node(by).Settings(); keys["policy.mode"].Value != "observe" {
			t.Errorf("not in force where it was said: %v", keys)
		}
		tc.start(away)
		tc.waitForSetting("policy.mode", "observe", threeNodes()...)
		time.Sleep(time.Second) // until it is on disk
		tc.stopAll()
		tc.start(away)
		tc.waitForSetting("policy.mode", "observe", away)
	})
}
