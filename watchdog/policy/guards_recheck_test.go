package policy_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// recheckInput returns the input for a recheck in which nothing has changed since the rebuild began.
func recheckInput(in policy.Input) policy.Input {
	self := in.Facts.Self
	in.Recheck = &policy.Recheck{Self: self, UUID: self.ServerUUID, Primary: "db1", Copy: NoProblem, Changed: NoProblem, PrimaryChanged: NoProblem, Incompatible: NoProblem, LostTransactions: NoProblem}
	if src := self.Source(); src != nil {
		stands := *src
		stands.Applier.Running = state.ThreadStopped
		in.Recheck.Self.Sources, in.Recheck.Source = []state.SourceStatus{stands}, src.Address()
	}
	return in
}

// TestRecheckRefusesEachChange covers a server that is online and offline, with all facts and with few. Only a
// permanent refusal may discard the clone.
func TestRecheckRefusesEachChange(t *testing.T) {
	silent := policy.CheckResultOf("", errors.New("i/o timeout"))
	for name, c := range map[string]struct {
		change func(*policy.Recheck)
		guard  string
		voids  bool
	}{
		"nothing":                {func(*policy.Recheck) {}, "", false},
		"another server":         {func(r *policy.Recheck) { r.Self.ServerUUID = "other" }, "same-server", true},
		"promoted":               {func(r *policy.Recheck) { r.Self.Sources = nil }, "same-server", true},
		"another source":         {func(r *policy.Recheck) { r.Self.Sources[0].Host = "elsewhere" }, "same-server", true},
		"it had no source":       {func(r *policy.Recheck) { r.Source = "" }, "same-server", true},
		"other options":          {func(r *policy.Recheck) { r.Changed = policy.CheckResultOf("user", nil) }, "same-server", true},
		"options not known":      {func(r *policy.Recheck) { r.Changed = silent }, "same-server", false},
		"not checked":            {func(r *policy.Recheck) { r.Changed = policy.CheckResult{} }, "same-server", false},
		"it does not answer":     {func(r *policy.Recheck) { r.ObserveErr = errors.New("hung") }, "server", false},
		"it started writable":    {func(r *policy.Recheck) { r.Self.ReadOnly, r.Self.SuperReadOnly = false, false }, "not-primary", false},
		"a replica":              {func(r *policy.Recheck) { r.Self.Attached = []string{"u9"} }, "no-replicas-attached", false},
		"it runs again":          {func(r *policy.Recheck) { r.Self.Sources[0].Applier.Running = state.ThreadRunning }, "still-broken", false},
		"stopped by hand":        {func(r *policy.Recheck) { r.Unnecessary = true }, "still-broken", false},
		"and is wanted":          {func(r *policy.Recheck) { r.Self.Sources[0].Applier.Running, r.Forced = state.ThreadRunning, true }, "", false},
		"another primary":        {func(r *policy.Recheck) { r.PrimaryChanged = policy.CheckResultOf("db3", nil) }, "same-primary", true},
		"an unreachable primary": {func(r *policy.Recheck) { r.PrimaryChanged = silent }, "same-primary", false},
		"gossip has another":     {func(r *policy.Recheck) { r.Primary = "db3" }, "same-primary", false},
		"logs are purged":        {func(r *policy.Recheck) { r.Incompatible = policy.CheckResultOf("purged", nil) }, "copy-fits", true},
		"sets not known":         {func(r *policy.Recheck) { r.Incompatible = silent }, "copy-fits", false},
	} {
		for _, at := range []policy.GuardStage{policy.BeforeOffline, policy.AfterOffline, policy.AtResume | policy.BeforeOffline} {
			for _, few := range []bool{true, false} {
				in := recheckInput(Broken())
				if c.change(in.Recheck); few {
					in.Facts = nil
				}
				failing := model.Failing(policy.EvaluateGuards(at, in, Now))
				if strings.TrimSpace(policy.JoinGuardIDs(failing)) != c.guard || (policy.InvalidatingGuard(failing) != nil) != c.voids {
					t.Errorf("%s, asked %s: %+v", name, at, failing)
				}
			}
		}
	}
}

// TestPhasesInWhichEachGuardIsChecked requires a recheck of everything that can change in the hours after preflight.
// Guards for starting do not stop a running rebuild, and guards for cloning do not stop a finished clone.
func TestPhasesInWhichEachGuardIsChecked(t *testing.T) {
	in := recheckInput(Broken())
	in.Policy.Mode, in.Lease.Pauses, in.Lease.Breaker.Open = config.ModeObserve, []model.Pause{{By: "root"}}, true
	in.Lease.Attempts.Nodes = map[string]model.NodeAttempts{"db2": {LastEnded: Now.UnixMilli()}}
	in.Facts.Self.Sources[0].Delay, in.Facts.FreeBytes, in.Facts.Donors = time.Hour, 0, nil
	in.Recheck.LostTransactions = policy.CheckResultOf("x:1", nil)
	for at, want := range map[policy.GuardStage][]string{
		policy.AtPreflight:                     {"mode", "paused", "breaker", "cooldown", "not-delayed", "retention", "donor", "disk-space"},
		policy.BeforeOffline:                   {"mode", "not-delayed"},
		policy.AtResume | policy.BeforeOffline: {"mode", "paused", "breaker", "not-delayed"},
		policy.AfterOffline:                    {"nothing-lost"},
	} {
		if got := strings.Fields(policy.JoinGuardIDs(model.Failing(policy.EvaluateGuards(at, in, Now)))); !slices.Equal(got, want) {
			t.Errorf("asked %s: %v refuse, want %v", at, got, want)
		}
	}
	followed, full := recheckInput(provisionInput()), recheckInput(wipeFirstInput())
	followed.Facts, followed.Recheck.Self.Attached, followed.Override = nil, []string{"u9"}, policy.OverridableGuardIDs()
	full.Facts.RequiredBytes = 1 << 50
	if got := policy.JoinGuardIDs(model.Failing(append(policy.EvaluateGuards(policy.BeforeOffline, followed, Now), policy.EvaluateGuards(policy.AfterOffline, full, Now)...))); got != "provision wipe-first " {
		t.Errorf("an empty server that is followed, and a wipe without room: %s", got)
	}
	for id, in := range map[string]policy.Input{"provision": recheckInput(provisionInput()), "wipe-first": recheckInput(wipeFirstInput())} {
		in.Facts.Errant = policy.CheckResultOf("x:1", nil)
		if got := policy.JoinGuardIDs(model.Failing(policy.EvaluateGuards(policy.AfterOffline, in, Now))); !strings.Contains(got, id) {
			t.Errorf("guard %s is not asked of the closed server: %s", id, got)
		}
	}
}
