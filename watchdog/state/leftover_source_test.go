package state

import (
	"testing"
	"time"
)

// TestSourceLeftOnThePrimary checks that a source left over from before a promotion does not hide the role, but one
// that may still be in use does.
func TestSourceLeftOnThePrimary(t *testing.T) {
	left := func(v View) {
		change(v, "db1", func(n *NodeView) { n.Channels, n.SourceUUID, n.BothStopped = 1, "uuid-db2", true })
	}
	for _, c := range []struct {
		name  string
		spoil func(View)
		why   string // of the replicas' unknown role; empty where it is known
	}{
		{"its threads are stopped", left, ""},
		{"its threads run", func(v View) {
			left(v)
			change(v, "db1", func(n *NodeView) { n.BothStopped = false })
		}, "its replication chain is circular; if db1 is the primary, run on db1: STOP REPLICA; RESET REPLICA ALL"},
		{"it is read-only", func(v View) {
			left(v)
			change(v, "db1", func(n *NodeView) { n.Writable = false })
		}, "its replication chain is circular"},
		{"that server's are stopped too", func(v View) {
			left(v)
			change(v, "db2", func(n *NodeView) { n.BothStopped = true })
		}, "its replication chain is circular; if db1 is the primary, run on db1: STOP REPLICA; RESET REPLICA ALL"},
		{"they are stopped by a rebuild", func(v View) {
			left(v)
			change(v, "db2", func(n *NodeView) { n.BothStopped, n.Progress = true, &Progress{Trigger: TriggerAuto, Step: StepStop} })
		}, ""},
		{"that server is writable too", func(v View) {
			left(v)
			change(v, "db2", func(n *NodeView) { n.Writable = true })
		}, "several nodes are writable: db1, db2"},
		{"that server does not answer", func(v View) {
			left(v)
			change(v, "db2", func(n *NodeView) { n.Reachable = false })
		}, "its replication chain is circular; if db1 is the primary, run on db1: STOP REPLICA; RESET REPLICA ALL"},
		{"a named connection of MariaDB", func(v View) {
			left(v)
			change(v, "db1", func(n *NodeView) { n.BothStopped, n.Flavor, n.Channel = false, "mariadb", "old" })
		}, "its replication chain is circular; if db1 is the primary, run on db1: STOP REPLICA 'old'; RESET REPLICA 'old' ALL"},
		{"that server is of no cluster", func(v View) {
			left(v)
			change(v, "db1", func(n *NodeView) { n.SourceUUID, n.SourceAddress = "gone", "10.9.9.9:3306" })
		}, "db1's source 10.9.9.9:3306 is not a node of this cluster; if db1 is the primary, run on db1: STOP REPLICA; RESET REPLICA ALL"},
	} {
		v := cluster()
		c.spoil(v)
		got := RoleOf(v, "db2", 5*time.Second)
		if c.why == "" && (got.Role != RoleReplica || got.Primary != "db1" || len(ReplicasOf(v, "db2")) > 0) {
			t.Errorf("%s: db2 is %+v, followed by %s", c.name, got, ReplicasOf(v, "db2"))
		}
		if c.why != "" && (got.Role != RoleUnknown || got.Why != c.why) {
			t.Errorf("%s: db2 is %+v, want unknown: %s", c.name, got, c.why)
		}
		if role := RoleOf(v, "db1", 5*time.Second).Role; c.why == "" && role != RolePrimary {
			t.Errorf("%s: db1 is %s", c.name, role)
		}
	}
}

func TestStoppedLeftoverSourceIsNoFaultOnThePrimary(t *testing.T) {
	obs := replicaObservation()
	obs.ReadOnly, obs.SuperReadOnly = false, false
	obs.Sources[0].Receiver.Running, obs.Sources[0].Applier.Running = ThreadStopped, ThreadStopped
	for role, want := range map[Role]Class{RolePrimary: ClassHealthy, RoleReplica: ClassStopped, RoleUnknown: ClassStopped} {
		seen, left := obs.withoutLeftoverSource(role)
		d, _ := diagnose(Memory{}, seen, PrimaryFacts{}, now, Limits{})
		if d.Class != want || (left != nil) != (role == RolePrimary) {
			t.Errorf("%s: %+v, left over: %v", role, d, left)
		}
	}
}

// TestResetAdviceNamesTheConnection matters because MariaDB's statement does nothing without the name.
func TestResetAdviceNamesTheConnection(t *testing.T) {
	for _, c := range []struct{ flavor, channel, want string }{
		{"mysql", "", "RESET REPLICA ALL"}, {"mysql", "x", "RESET REPLICA ALL"},
		{"mariadb", "", "RESET REPLICA ALL"}, {"mariadb", "it's", "RESET REPLICA 'it''s' ALL"}, {"mariadb", "a`b", "RESET REPLICA 'NAME' ALL"},
	} {
		if got := (Condition{ID: LeftoverSource}).withDialect(&Observation{Flavor: c.flavor, Sources: []SourceStatus{{Channel: c.channel}}}).Hint(); got != "run `"+c.want+"` on the affected node" {
			t.Errorf("%s, %q: %s", c.flavor, c.channel, got)
		}
	}
}
