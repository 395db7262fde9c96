package policy_test

import (
	"strings"
	"testing"

	"resilver/config"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

func restoreInput() policy.Input {
	in := Broken()
	in.View = ClusterWithRecordedPrimary()
	for name := range in.View.Nodes {
		Change(in.View, name, func(n *state.NodeView) { n.TableChecksum = state.Report{}.AsUnreachable().TableChecksum })
	}
	in.Lease.Primary = in.View.Primary
	in.Manual = true
	in.Kind = state.KindRestore
	in.Restore = &model.BackupSummary{ID: "b1"}
	in.Facts.Backup = NoProblem
	return in
}

func failingGuards(in policy.Input) string {
	return strings.TrimSpace(policy.JoinGuardIDs(model.Failing(policy.Decide(in, Now).Guards)))
}

func TestRestoreGuards(t *testing.T) {
	node := func(name string, change func(*state.NodeView)) func(*policy.Input) {
		return func(in *policy.Input) { Change(in.View, name, change) }
	}
	for _, c := range []struct {
		name   string
		change func(*policy.Input)
		want   string
	}{
		{"broken replication", func(*policy.Input) {}, ""},
		{"an incomplete backup", func(in *policy.Input) { in.Restore.Incomplete = &model.EngineTables{Count: 1} }, "engines"},
		{"an incomplete backup, overridden", func(in *policy.Input) {
			in.Restore.Incomplete, in.Override = &model.EngineTables{Count: 1}, []string{"engines"}
		}, ""},
		{"MEMORY tables", func(in *policy.Input) { in.Restore.MemoryTables = &model.EngineTables{Count: 1} }, ""},
		{"open breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, ""},
		{"the primary's mysqld is down", node("db1", func(n *state.NodeView) { n.Reachable, n.Writable = false, false }), ""},
		{"a replica is down", node("db3", func(n *state.NodeView) { n.Alive = false }), ""},
		{"the primary's sidecar is down", node("db1", func(n *state.NodeView) { n.Alive = false }), "restore"},
		{"the previous release", node("db3", func(n *state.NodeView) { n.Protocol = state.PreviousProtocol }), "restore"},
		{"another release", node("db3", func(n *state.NodeView) { n.TableChecksum++ }), "restore"},
		{"the last restore waits for a replica", func(in *policy.Input) {
			in.View.Primary.RoleChange = &state.RoleChange{Stage: state.StagePromoting, Restore: &state.RestoreStep{}}
			in.View.Primary.SemiSync = &state.ManagedSemiSync{Mode: state.SemiSyncStrict}
		}, "restore"},
		{"never a donor", node("db2", func(n *state.NodeView) { n.MayDonate = false }), "restore"},
		{"writable", node("db2", func(n *state.NodeView) { n.Writable = true }), "not-primary"},
		{"on the primary", func(in *policy.Input) { in.View.Self = "db1" }, "not-primary"},
		{"no recorded primary", func(in *policy.Input) { in.View.Primary = nil }, "not-primary"},
		{"no quorum", func(in *policy.Input) { in.Lease.Quorum = false }, "lease"},
		{"incompatible", func(in *policy.Input) { in.Facts.Backup.Problem = "another series" }, "backup"},
		{"no space", func(in *policy.Input) { in.Facts.FreeBytes = 1 }, "disk-space"},
	} {
		in := restoreInput()
		c.change(&in)
		if got := failingGuards(in); got != c.want || policy.Decide(in, Now).WouldAct != (got == "") {
			t.Errorf("%s: failing %q, want %q", c.name, got, c.want)
		}
	}
}

// The operator has confirmed these rebuilds with the restore, but a pause still holds them.
func TestRebuildAfterRestoreIgnoresPolicyForFaults(t *testing.T) {
	in := Broken()
	in.State = InState(state.PredatesRestore)
	in.State.Since = state.StampOf(Now)
	in.Facts.PredatesRestore = true
	in.Facts.Donors = in.Facts.Donors[:1]
	in.Facts.DataBytes = 2
	in.Policy.Mode, in.Policy.KeepServing, in.Policy.MaxBytes, in.Policy.Donor.Primary = config.ModeObserve, 3, 1, config.PrimaryNever
	AttachTo(in.View, "db3", "db2")
	if got := failingGuards(in); got != "" {
		t.Errorf("failing %q", got)
	}

	in.Lease.Pauses = []model.Pause{{Node: "db2"}}
	if got := failingGuards(in); got != "paused" {
		t.Errorf("failing %q", got)
	}
}

func TestWipeFirstSparesTheDataThatARestoreKeeps(t *testing.T) {
	in := wipeFirstInput()
	in.Lease.Restore = &state.Restore{Pending: []string{"db2"}, Keepers: []string{"db2"}}
	if got := failingGuards(in); got != "wipe-first" {
		t.Errorf("failing %q", got)
	}
	in.Override = []string{"local-objects"}
	if got := failingGuards(in); got != "" {
		t.Errorf("with the override: failing %q", got)
	}
}
