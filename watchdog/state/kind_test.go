package state

import (
	"reflect"
	"testing"
)

func TestEveryKindHasEveryTrait(t *testing.T) {
	for kind, row := range kindTable {
		for field, value := range reflect.ValueOf(row).Fields() {
			if value.IsZero() {
				t.Errorf("kind %d (%s) has no value for %s", kind, row.noun, field.Name)
			}
		}
	}
}

// The triggers are spelled out, because other releases have stored them.
func TestKindKeepsItsStoredForm(t *testing.T) {
	stored := map[Kind]string{
		KindRebuild: "manual", KindProvision: "manual", KindRollback: "rollback", KindRestore: "restore",
		KindDrill: "drill", KindBackup: "backup", KindRestoreTest: "restore-test", KindScanRepair: "scan",
		KindRestart: "restart", KindFailover: "failover",
	}
	for kind := range kindCount {
		if got := kind.Trigger(true); got != stored[kind] {
			t.Errorf("a %s is stored as %q, want %q", kind, got, stored[kind])
		}
		if got := KindOf(stored[kind], kind == KindProvision); got != kind {
			t.Errorf("a stored %s is read as a %s", kind, got)
		}
	}

	if rebuild, drill := KindRebuild.Trigger(false), KindDrill.Trigger(false); rebuild != "auto" || drill != "drill" {
		t.Errorf("without an operator, a rebuild is stored as %q and a drill as %q", rebuild, drill)
	}
	for _, trigger := range []string{"auto", "", "from-a-later-release"} {
		if got := KindOf(trigger, false); got != KindRebuild {
			t.Errorf("trigger %q is read as a %s", trigger, got)
		}
	}
}

// Nothing else would free the lease for a rebuild while a long backup or test runs.
func TestOnlyKindsThatLeaveTheServerAloneYield(t *testing.T) {
	for kind := range kindCount {
		if (kind.Yielding() == YieldsNever) != kind.ChangesServer() {
			t.Errorf("%s: yielding %d, changes the server %t", kind, kind.Yielding(), kind.ChangesServer())
		}
	}
}
