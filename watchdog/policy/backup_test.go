package policy_test

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	. "resilver/watchdog/policy/policytest"
	"resilver/watchdog/state"
)

// backupInput returns the input of a healthy db2 that is to take a backup.
func backupInput() policy.Input {
	in := drillInput()
	in.Kind, in.Manual = state.KindBackup, true
	return in
}

// Each of these faults would stop a rebuild, and so stops a drill.
func TestBackupGuards(t *testing.T) {
	problem := policy.CheckResultOf("a problem", nil)
	for _, c := range []struct {
		guard       string
		spoil       func(*policy.Input)
		stopsBackup bool
	}{
		{"breaker", func(in *policy.Input) { in.Lease.Breaker.Open = true }, false},
		{"node-excluded", func(in *policy.Input) { in.Policy.Exclude = true }, false},
		{"keep-serving", func(in *policy.Input) { in.Policy.KeepServing = 3 }, false},
		{"not-delayed", func(in *policy.Input) { in.Facts.Self.Sources[0].Delay = time.Hour }, false},
		{"errant", func(in *policy.Input) { in.Facts.Errant = policy.CheckResultOf("uuid-db2:1", nil) }, false},
		{"local-objects", func(in *policy.Input) { in.Facts.LocalObjects.Err = "denied" }, false},
		{"starts-read-only", func(in *policy.Input) { in.Facts.StartsReadOnly = problem }, false},
		{"service", func(in *policy.Input) { in.Facts.Service = problem }, false},

		{"paused", func(in *policy.Input) { in.Lease.Pauses = []model.Pause{{By: "ann"}} }, true},
		{"lease", func(in *policy.Input) { in.Lease.Lease = &model.LeaseInfo{ID: "other", Holder: "db4"} }, true},
		{"donor", func(in *policy.Input) { in.From = "db9" }, true},
		{"disk-space", func(in *policy.Input) { in.Facts.FreeBytes = 1 }, true},
		{"memory", func(in *policy.Input) { in.Facts.Memory = problem }, true},
		{"encryption", func(in *policy.Input) { in.Facts.Encrypted = problem }, true},
	} {
		in := backupInput()
		c.spoil(&in)
		if d := policy.Decide(in, Now); d.WouldAct == c.stopsBackup {
			t.Errorf("%s: a backup would start: %t; failing: %s", c.guard, d.WouldAct, failingGuards(in))
		}

		in.Kind = state.KindDrill
		if failing := failingGuards(in); !strings.Contains(failing, c.guard) {
			t.Errorf("%s does not stop a drill; failing: %s", c.guard, failing)
		}
	}
}

func TestBackupAcceptsOverridesOfChecksThatItLacks(t *testing.T) {
	in := backupInput()
	in.Override = policy.OverridableGuardIDs()
	if !policy.Decide(in, Now).WouldAct {
		t.Errorf("failing: %s", failingGuards(in))
	}
}

func TestRefusedBackupAdvisesTheBackupCommand(t *testing.T) {
	in := backupInput()
	in.BackupTo = "/my backups"
	in.Facts.Memory = policy.CheckResultOf("too little", nil)

	const want = "`resilver backup --to '/my backups' --override memory` on db2"
	if hint := hintOf(policy.Decide(in, Now), "memory"); !strings.Contains(hint, want) {
		t.Errorf("want %q in %q", want, hint)
	}
}
