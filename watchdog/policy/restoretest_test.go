package policy_test

import (
	"testing"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func restoreTestInput() policy.Input {
	in := restoreInput()
	in.View = Cluster()
	for name := range in.View.Nodes {
		Change(in.View, name, func(n *state.NodeView) { n.TableChecksum = state.Report{}.AsUnreachable().TableChecksum })
	}
	in.State = InState("")
	in.Kind = state.KindRestoreTest
	return in
}

func TestRestoreTestGuards(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*policy.Input)
		want   string
	}{
		{"healthy", func(*policy.Input) {}, ""},
		{"open breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, ""},
		{"on the primary", func(in *policy.Input) { in.View.Self = "db1" }, "not-primary"},
		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann"}} }, "paused"},
		{"another release", func(in *policy.Input) {
			Change(in.View, "db3", func(n *state.NodeView) { n.TableChecksum++ })
		}, "restore-test"},
		{"a backup is due", func(in *policy.Input) {
			in.Lease.Members = []string{"db3"}
			in.Lease.Backups.Schedules = map[string]model.BackupSchedule{"db3": {Cron: "@daily", Due: state.StampOf(Now)}}
		}, "restore-test"},
		{"older than the primary", func(in *policy.Input) { in.Facts.Self.Version = "8.4.6" }, "backup"},
		{"newer than the primary", func(in *policy.Input) {
			Change(in.View, "db1", func(n *state.NodeView) { n.Version = "8.4.6" })
		}, ""},
		{"no keys", func(in *policy.Input) { in.Facts.Encrypted.Problem = "the keyring lacks the key" }, "encryption"},
		{"no space", func(in *policy.Input) { in.Facts.FreeBytes = 1 }, "disk-space"},
	} {
		in := restoreTestInput()
		c.change(&in)
		if got := failingGuards(in); got != c.want || policy.Decide(in, Now).WouldAct != (got == "") {
			t.Errorf("%s: failing %q, want %q", c.name, got, c.want)
		}
	}
}

func TestRestoreTestYieldsToAnyRebuild(t *testing.T) {
	for _, node := range []string{"db2", "db3"} {
		in := restoreTestInput()
		Change(in.View, "db2", func(n *state.NodeView) { n.Progress = &state.Progress{Trigger: state.TriggerRestoreTest} })
		if work := policy.RestoreTestYields(in.View, in.Lease, Now); work != "" {
			t.Errorf("a healthy cluster: %s", work)
		}
		Change(in.View, node, func(n *state.NodeView) {
			n.Health, n.Class, n.Reason = state.HealthBroken, state.ClassDivergent, state.PredatesRestore
		})
		if policy.RestoreTestYields(in.View, in.Lease, Now) == "" {
			t.Errorf("the test does not yield to %s", node)
		}
	}
}
