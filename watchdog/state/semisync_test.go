package state

import (
	"strings"
	"testing"
	"time"
)

func TestSemiSyncWaitIsRaisedAfterThreeSeconds(t *testing.T) {
	for name, c := range map[string]struct {
		change func(obs *Observation, second int)
		want   bool
	}{
		"commits wait":          {func(*Observation, int) {}, true},
		"idle without replicas": {func(o *Observation, _ int) { o.SemiSync.Waiting, o.SemiSync.Clients = 0, 0 }, true},
		"one probe fails": {func(o *Observation, second int) {
			if second == 2 {
				*o = Observation{Failure: FailureHung}
			}
		}, true},
		"commits are acknowledged": {func(o *Observation, second int) { o.SemiSync.Acknowledged = second }, false},
		"idle":                     {func(o *Observation, _ int) { o.SemiSync.Waiting = 0 }, false},
		"wait_no_replica is off":   {func(o *Observation, _ int) { o.SemiSync = SemiSync{On: true, RequiredAcks: 1, SkipsWait: true} }, false},
		"timed out":                {func(o *Observation, _ int) { o.SemiSync = SemiSync{On: true, RequiredAcks: 1, FellBackToAsync: true} }, false},
		"off":                      {func(o *Observation, _ int) { o.SemiSync = SemiSync{RequiredAcks: 1} }, false},
		"read-only":                {func(o *Observation, _ int) { o.ReadOnly = true }, false},
	} {
		var wait ackWait
		probe := func(second int, obs Observation) bool {
			now := time.Unix(int64(1000+second), 0)
			wait = wait.next(&obs, now)
			return len(wait.conditions(&obs, RolePrimary, now)) > 0
		}
		waiting := Observation{Reachable: true, SemiSync: SemiSync{On: true, Clients: 1, RequiredAcks: 1, Waiting: 2}}
		for second := range 4 {
			obs := waiting
			c.change(&obs, second)
			if got := probe(second, obs); got != (c.want && second == 3) {
				t.Errorf("%s: raised is %t after %d s", name, got, second)
			}
		}
		if waiting.SemiSync.Acknowledged = 99; probe(4, waiting) {
			t.Errorf("%s: still raised after an acknowledgement", name)
		}
	}
}

func TestFailedProbeKeepsTheFallbackToAsync(t *testing.T) {
	for _, fellBack := range []bool{true, false} {
		last := Observation{Reachable: true, SemiSync: SemiSync{On: true, FellBackToAsync: fellBack}}
		report := new(Memory).Report(State{Role: RolePrimary}, nil, Observation{Failure: FailureHung}, last, time.Now())
		if report.SemiSync.FellBackToAsync != fellBack {
			t.Errorf("the last successful probe saw FellBackToAsync=%t, but the report has %+v", fellBack, report.SemiSync)
		}
	}
}

// blockedCluster is a primary db1 whose commits wait, and db2 as it reports an observation.
func blockedCluster(flavor string, change func(db2 *Observation)) View {
	running := ThreadStatus{Running: ThreadRunning}
	primary := Observation{Reachable: true, Flavor: flavor, ServerUUID: "server-id:1", Executed: "0-1-10", SemiSync: SemiSync{SourceVariable: "rpl_semi_sync_source_enabled"}}
	replica := Observation{Reachable: true, ReadOnly: true, Flavor: flavor, ServerUUID: "server-id:2", Executed: "0-1-9",
		Sources:  []SourceStatus{{UUID: primary.ServerUUID, Receiver: running, Applier: running}},
		SemiSync: SemiSync{Replica: true, ReplicaEnabled: true, ReplicaVariable: "rpl_semi_sync_replica_enabled"}}
	if flavor == mariadb {
		primary.SemiSync.SourceVariable, replica.SemiSync.ReplicaVariable = "rpl_semi_sync_master_enabled", "rpl_semi_sync_slave_enabled"
	}
	change(&replica)
	node := func(name string, s State, obs Observation) NodeView {
		r := new(Memory).Report(s, nil, obs, obs, time.Now())
		r.Node = name
		return NodeView{Report: r.prerendered(), Alive: true, HasReport: true} // as beside another release
	}
	return View{Self: "db2", Primary: &PrimaryRecord{Node: "db1", ServerUUID: primary.ServerUUID}, Nodes: map[string]NodeView{
		"db1": node("db1", State{Role: RolePrimary}.With(Condition{ID: SemiSyncWait}), primary),
		"db2": node("db2", FromObservation(replica), replica),
		"db3": {Report: Report{Node: "db3"}},
	}}
}

func TestBlockedCommitsNameAFixForEachReplica(t *testing.T) {
	off := func(o *Observation) { o.SemiSync.Replica, o.SemiSync.ReplicaEnabled = false, false }
	stopped := func(o *Observation) { o.SemiSync.Replica, o.Sources[0].Receiver.Running = false, ThreadStopped }
	for _, c := range []struct {
		flavor string
		change func(*Observation)
		want   string
	}{
		{mysql, off, "`SET GLOBAL rpl_semi_sync_replica_enabled=ON; STOP REPLICA IO_THREAD; START REPLICA IO_THREAD` on db2"},
		{mariadb, func(o *Observation) { off(o); o.Sources[0].Channel = "a" },
			"`SET GLOBAL rpl_semi_sync_slave_enabled=ON; STOP REPLICA 'a' IO_THREAD; START REPLICA 'a' IO_THREAD` on db2"},
		{mysql, stopped, "`START REPLICA` on db2"},
		{mysql, func(o *Observation) { stopped(o); o.Sources[0].Applier.Running = ThreadStopped }, "`START REPLICA` on db2"},
		{mysql, func(o *Observation) { stopped(o); off(o) }, "`SET GLOBAL rpl_semi_sync_replica_enabled=ON; START REPLICA` on db2"},
		{mysql, func(o *Observation) { o.SemiSync = SemiSync{} }, "db2 lacks the semi-sync replica plugin"},
		{mysql, func(o *Observation) { *o = Observation{Failure: FailureDown} }, "db2 is down: start"},
		{mysql, func(o *Observation) { o.Sources = nil }, "`resilver rejoin` on db2 (if the rejoin needs a clone"},
		{mariadb, func(o *Observation) { o.Sources, o.Executed = nil, "0-2-10" }, "`resilver rejoin` on db2"},
		{mariadb, func(o *Observation) { o.Sources, o.Executed = nil, "0-2-14" }, "cannot rejoin until db1 has committed 4 more"},
		{mysql, func(*Observation) {}, "`SET GLOBAL rpl_semi_sync_source_enabled=OFF` on db1; a failover can then lose writes"},
		{mysql, func(*Observation) {}, "`FLUSH ERROR LOGS` on db1"},
		{mariadb, func(*Observation) {}, "db2 is connected"},
		{mariadb, func(o *Observation) { o.Executed = "0-1-10" },
			"`SET GLOBAL rpl_semi_sync_master_enabled=OFF; SET GLOBAL rpl_semi_sync_master_enabled=ON` on db1"},
	} {
		v := blockedCluster(c.flavor, c.change)
		w := WritesOf(v, ClusterRecord{Quorum: true}, time.Minute)
		if w.Node != "db1" || !w.Blocked || !strings.Contains(w.Reason, "waiting for a semi-sync acknowledgement") ||
			!strings.Contains(w.Hint, c.want) || !strings.Contains(w.Hint, "db3 is unreachable") {
			t.Errorf("%s: want %q, got %+v", c.flavor, c.want, w)
		}
	}
}

func TestSemiSyncWaitForbidsNothing(t *testing.T) {
	s := State{Role: RolePrimary, Direct: true}.With(Condition{ID: SemiSyncWait})
	if s.May(allUses) != Yes || s.Health() != HealthBroken {
		t.Errorf("it forbids %v, with health %s", s.Blockers(allUses), s.Health())
	}
}
