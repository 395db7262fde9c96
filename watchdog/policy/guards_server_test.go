package policy_test

import (
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// A server that rejects the sidecar is running, so the advice to start it would not help.
func TestRefusalNamesWhyServerCannotBeQueried(t *testing.T) {
	restoreTest := restoreInput()
	restoreTest.Kind = state.KindRestoreTest
	operations := map[string]policy.Input{
		"rebuild": Broken(), "rollback": rollbackInput(), "restore": restoreInput(), "restore test": restoreTest,
	}

	for name, in := range operations {
		for _, failure := range []state.ProbeFailure{state.FailureDenied, state.FailureFull, state.FailureUnsupported} {
			const cause = "the server's error"
			in.Facts.Self = state.Observation{Failure: failure, Err: cause}
			in.Facts.Down = &policy.DownServer{Dead: policy.CheckResult{Err: cause}}

			decision := policy.Decide(in, Now)
			i := slices.IndexFunc(decision.Guards, func(g model.Guard) bool { return g.ID == "server" })
			if i < 0 || decision.WouldAct {
				t.Fatalf("%s, %s: not refused by the check of the server: %+v", name, failure, decision)
			}
			guard := decision.Guards[i]
			if !strings.Contains(guard.Reason, cause) || strings.Contains(guard.Reason, "not responding") || guard.Hint != failure.Hint("db2") {
				t.Errorf("%s, %s: reason %q, hint %q", name, failure, guard.Reason, guard.Hint)
			}
		}
	}
}

// TestNoCloneForAServerThatCannotGoOffline expects the refusal to name the obstacle and the statement that removes it.
// A drill takes nothing offline, and passes.
func TestNoCloneForAServerThatCannotGoOffline(t *testing.T) {
	const held = "session 81 (root@localhost): a statement (SELECT), for 40s"
	for name, c := range map[string]struct {
		found   policy.OfflineBlockers
		drill   bool
		verdict model.Verdict // empty: not asked
		cure    string
	}{
		"nothing":        {found: policy.OfflineBlockers{CheckResult: NoProblem}, verdict: model.Pass},
		"not checked":    {verdict: model.Unknown, cure: "`resilver plan` on db2"},
		"a timeout":      {found: policy.OfflineBlockers{CheckResult: policy.CheckResult{Err: "connect: timeout"}}, verdict: model.Unknown, cure: "fix that error"},
		"known session":  {found: policy.OfflineBlockers{CheckResult: policy.CheckResultOf(held, nil), SessionIDs: []uint64{81, 90}}, verdict: model.Fail, cure: "`KILL 81`, `KILL 90` on db2"},
		"one of several": {found: policy.OfflineBlockers{CheckResult: policy.CheckResultOf(held, nil)}, verdict: model.Fail, cure: "do not kill sessions by guessing"},
		"drill":          {found: policy.OfflineBlockers{CheckResult: policy.CheckResultOf(held, nil)}, drill: true},
	} {
		in := Broken()
		in.Facts.OfflineBlockers = c.found
		if c.drill {
			in.Kind = state.KindDrill
		}
		d := policy.Decide(in, Now)
		i := slices.IndexFunc(d.Guards, func(g model.Guard) bool { return g.ID == "closable" })
		if i < 0 {
			if c.verdict != "" {
				t.Errorf("%s: not asked", name)
			}
			continue
		}
		g := d.Guards[i]
		if g.Verdict != c.verdict || !strings.Contains(g.Hint, c.cure) || c.verdict == model.Fail && (g.Reason != held || d.WouldAct) {
			t.Errorf("%s: would act %t, %+v", name, d.WouldAct, g)
		}
	}
	if policy.SpecOf("closable").CheckedAt&policy.BeforeOffline == 0 {
		t.Error("it is not asked again when the copy is ready")
	}
}
