package state

import (
	"testing"
	"time"
)

// clusterWithRecord returns cluster() with db1 as the recorded primary.
func clusterWithRecord() View {
	v := cluster()
	v.Primary = &PrimaryRecord{Node: "db1", ServerUUID: "uuid-db1", Since: StampOf(now)}
	return v
}

func promote(v View, name string) {
	change(v, name, func(n *NodeView) {
		n.Writable, n.Promoted, n.Channels, n.SourceAddress, n.SourceUUID, n.BothStopped = true, true, 0, "", "", false
	})
}

func attachTo(v View, name, source string) {
	change(v, name, func(n *NodeView) {
		n.Writable, n.Promoted, n.BothStopped = false, false, false
		n.Channels, n.SourceAddress, n.SourceUUID = 1, v.Nodes[source].SQLAddress, "uuid-"+source
	})
}

// makeUnprobeable makes a server's probes fail, while its sidecar keeps reporting.
func makeUnprobeable(v View, name string, why ID, since time.Duration) {
	change(v, name, func(n *NodeView) {
		n.Reachable, n.Writable, n.Promoted, n.Class, n.Reason, n.Time, n.Since = false, false, false, ClassUnknown, why, StampOf(now), StampOf(now.Add(-since))
	})
}

func markDead(v View, name string) { change(v, name, func(n *NodeView) { n.Alive = false }) }

// restartWritable restarts a former primary whose option file makes it writable.
func restartWritable(v View, name string) {
	change(v, name, func(n *NodeView) {
		n.Alive, n.Writable, n.Promoted, n.Channels, n.SourceUUID, n.SourceAddress = true, true, false, 0, "", ""
	})
}

// failPrimary takes down the primary's host or only its mysqld, half a minute ago. db3 still points at it.
func failPrimary(v View, db3 Class, mysqld time.Duration) {
	change(v, "db1", func(n *NodeView) {
		if n.Reachable, n.Writable, n.Time = false, false, StampOf(now); mysqld > 0 {
			n.Class, n.Since = ClassUnreachable, StampOf(now.Add(-mysqld))
			return
		}
		n.Alive, n.GoneSince = false, StampOf(now.Add(-30*time.Second))
	})
	for name, class := range map[string]Class{"db2": ClassHealthy, "db3": db3} {
		change(v, name, func(n *NodeView) { n.Time, n.Class = StampOf(now), class })
	}
}

// TestNextPrimary checks that the record changes with a promotion, and with nothing else.
func TestNextPrimary(t *testing.T) {
	const fresh = 8 * time.Second
	for name, c := range map[string]struct {
		happens func(v View)
		want    string // the newly recorded primary, or "" if the record stays
	}{
		"nothing": {func(View) {}, ""},
		"the primary dies, and another is promoted but has no replicas yet":       {func(v View) { markDead(v, "db1"); promote(v, "db2") }, ""},
		"the same, and the primary stays down while its replica is not repointed": {func(v View) { failPrimary(v, ClassTransient, 0); promote(v, "db2") }, "db2"},
		"a clone that was detached and made writable days before": {func(v View) {
			failPrimary(v, ClassTransient, 0)
			promote(v, "db2")
			change(v, "db2", func(n *NodeView) { n.WritableSeconds = 200000 })
		}, ""},
		"and no other server answers": {func(v View) {
			markDead(v, "db1")
			markDead(v, "db3")
			promote(v, "db2")
			change(v, "db2", func(n *NodeView) { n.WritableSeconds = 200000 })
		}, ""},
		"only its sidecar stays down": {func(v View) { failPrimary(v, ClassHealthy, 0); promote(v, "db2") }, ""},
		"a replica is made writable but keeps its source": {func(v View) {
			failPrimary(v, ClassTransient, 0)
			change(v, "db2", func(n *NodeView) { n.Writable, n.Promoted, n.BothStopped = true, true, true })
		}, ""},
		"only its mysqld stays down": {func(v View) { failPrimary(v, ClassTransient, time.Minute); promote(v, "db2") }, "db2"},
		"and is followed":            {func(v View) { markDead(v, "db1"); promote(v, "db2"); attachTo(v, "db3", "db2") }, "db2"},
		"or is the only one left":    {func(v View) { markDead(v, "db1"); markDead(v, "db3"); promote(v, "db2") }, "db2"},
		"it is promoted with its old source left": {func(v View) {
			markDead(v, "db1")
			change(v, "db2", func(n *NodeView) { n.Writable, n.Promoted, n.BothStopped = true, true, true })
			attachTo(v, "db3", "db2")
		}, "db2"},
		"a replica was writable since its start": {func(v View) { markDead(v, "db1"); restartWritable(v, "db2"); attachTo(v, "db3", "db2") }, ""},
		"mysqld of the primary dies alone": {func(v View) {
			change(v, "db1", func(n *NodeView) { n.Reachable, n.Writable = false, false })
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, "db2"},
		"a planned switchover": {func(v View) { promote(v, "db2"); attachTo(v, "db3", "db2"); attachTo(v, "db1", "db2") }, "db2"},
		"a switchover while the old primary is read-only": {func(v View) {
			change(v, "db1", func(n *NodeView) { n.Writable = false })
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, "db2"},
		"a second server accepts writes":       {func(v View) { promote(v, "db2") }, ""},
		"all followers leave a living primary": {func(v View) { promote(v, "db2"); attachTo(v, "db3", "db2") }, "db2"},
		"one of two followers leaves": {func(v View) {
			promote(v, "db2")
			attachTo(v, "db3", "db2")
			v.Nodes["db4"] = v.Nodes["db3"]
			change(v, "db4", func(n *NodeView) { n.Node, n.ServerUUID = "db4", "uuid-db4" })
			attachTo(v, "db4", "db1")
		}, ""},
		"two are promoted": {func(v View) { markDead(v, "db1"); promote(v, "db2"); promote(v, "db3") }, ""},
		"two are promoted, and one is followed": {func(v View) {
			markDead(v, "db1")
			promote(v, "db2")
			attachTo(v, "db3", "db2")
			v.Nodes["db4"] = v.Nodes["db2"]
			change(v, "db4", func(n *NodeView) { n.Node, n.ServerUUID = "db4", "uuid-db4" })
		}, "db2"},
		"a replica is made writable, and the primary is slow for a moment": {func(v View) {
			markDead(v, "db3")
			promote(v, "db2")
			makeUnprobeable(v, "db1", ProbeTimedOut, time.Second)
		}, ""},
		"or full for an hour": {func(v View) {
			markDead(v, "db3")
			promote(v, "db2")
			makeUnprobeable(v, "db1", ServerFull, time.Hour)
		}, ""},
		"the primary hangs": {func(v View) {
			makeUnprobeable(v, "db1", ProbeTimedOut, time.Minute)
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, "db2"},
		"a full one is left": {func(v View) {
			makeUnprobeable(v, "db1", ServerFull, time.Hour)
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, "db2"},
		"an operator named another node than all replicate from": {func(v View) {
			v.Primary.By = "ann"
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, ""},
		"and that is followed by now": {func(v View) { v.Primary.By = "ann" }, "db1"},
		"and that dies": {func(v View) {
			v.Primary.By = "ann"
			markDead(v, "db1")
			promote(v, "db2")
			attachTo(v, "db3", "db2")
		}, "db2"},
		"a replica is writable by mistake": {func(v View) {
			markDead(v, "db1")
			change(v, "db2", func(n *NodeView) { n.Writable, n.Promoted = true, true })
		}, ""},
		"the primary got another id and feeds on": {func(v View) {
			change(v, "db1", func(n *NodeView) { n.ServerUUID = "new" })
			for _, r := range []string{"db2", "db3"} {
				change(v, r, func(n *NodeView) { n.SourceUUID = "new" })
			}
		}, "db1"},
		"the server_id of a MariaDB server is changed while it runs": {func(v View) {
			change(v, "db1", func(n *NodeView) { n.Flavor, n.ServerUUID = mariadb, "server-id:7" })
		}, "db1"},
		"it returns before its replica was repointed, and another was made writable meanwhile": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds = 3, 12 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds, n.Time = 8, StampOf(now.Add(time.Hour)) })
		}, "db2"},
		"or that was named by an operator since": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds = 3, 12 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds, n.Time = 8, StampOf(now.Add(time.Second)) })
		}, ""},
		"it has come back long ago": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds = 86400, 12 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds, n.Time = 86405, StampOf(now.Add(48*time.Hour)) })
		}, ""},
		"a replica was made writable before it stopped": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds = 3, 12 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds = 60 })
		}, ""},
		"a replica was made writable after it had returned": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds = 30, 12 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds, n.Time = 8, StampOf(now.Add(time.Hour)) })
		}, ""},
		"statements made both writable, the old one later": {func(v View) {
			promote(v, "db2")
			change(v, "db1", func(n *NodeView) { n.UptimeSeconds, n.DowntimeSeconds, n.WritableSeconds = 3, 12, 1 })
			change(v, "db2", func(n *NodeView) { n.WritableSeconds, n.Time = 8, StampOf(now.Add(time.Hour)) })
		}, ""},
		"a report from before a switchover shows the old primary writable, with replicas": {func(v View) {
			promote(v, "db1")
			*v.Primary = PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2", Epoch: 9, RoleChange: &RoleChange{Stage: StageDone}}
		}, ""},
		"and one from after it": {func(v View) {
			promote(v, "db1")
			change(v, "db1", func(n *NodeView) { n.Epoch = 9 })
			*v.Primary = PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2", Epoch: 9, RoleChange: &RoleChange{Stage: StageDone}}
		}, "db1"},
		"one is promoted during a switchover": {func(v View) {
			markDead(v, "db1")
			promote(v, "db2")
			attachTo(v, "db3", "db2")
			v.Primary.RoleChange = &RoleChange{Stage: StageDemoting}
		}, ""},
		"another machine came by its name": {func(v View) { restartWritable(v, "db1"); change(v, "db1", func(n *NodeView) { n.ServerUUID = "new" }) }, ""},
	} {
		v := clusterWithRecord()
		c.happens(v)
		got := ""
		if next := NextPrimary(v, []string{"db1", "db2", "db3"}, fresh); next != nil {
			got = next.Node
			if next.ServerUUID != v.Nodes[got].ServerUUID {
				t.Errorf("%s: the record names %s for %s", name, next.ServerUUID, got)
			}
		}
		if got != c.want {
			t.Errorf("%s: the record moves to %q, want %q", name, got, c.want)
		}
	}
}

// TestPrimaryIsProbedBeforeAnUnfollowedServerReplacesIt covers a primary whose sidecar is unreachable.
func TestPrimaryIsProbedBeforeAnUnfollowedServerReplacesIt(t *testing.T) {
	next := &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
	for name, c := range map[string]struct {
		happens func(v View)
		next    *PrimaryRecord
		want    string
	}{
		"the next has no replicas": {func(v View) { markDead(v, "db1"); promote(v, "db2") }, next, "10.0.0.1:3306"},
		"its sidecar knows":        {func(v View) { promote(v, "db2") }, next, ""},
		"a replica has followed":   {func(v View) { markDead(v, "db1"); promote(v, "db2"); attachTo(v, "db3", "db2") }, next, ""},
		"and another goes on": {func(v View) {
			markDead(v, "db1")
			promote(v, "db2")
			v.Nodes["db4"] = v.Nodes["db3"]
			change(v, "db4", func(n *NodeView) { n.Node, n.ServerUUID = "db4", "uuid-db4" })
			attachTo(v, "db4", "db2")
		}, next, "10.0.0.1:3306"},
		"nothing is to change": {func(v View) { markDead(v, "db1") }, nil, ""},
	} {
		v := clusterWithRecord()
		if c.happens(v); v.PrimaryAddressToProbe(c.next, time.Minute) != c.want {
			t.Errorf("%s: asked is %q", name, v.PrimaryAddressToProbe(c.next, time.Minute))
		}
	}
}

// TestOldPrimaryReturns checks that the record and the other nodes' roles stay as they are.
func TestOldPrimaryReturns(t *testing.T) {
	v := cluster()
	markDead(v, "db1")
	promote(v, "db2")
	attachTo(v, "db3", "db2")
	v.Primary = &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
	restartWritable(v, "db1")
	if next := NextPrimary(v, []string{"db1", "db2", "db3"}, time.Minute); next != nil {
		t.Errorf("the record moves to %+v", next)
	}
	for node, want := range map[string]Role{"db1": RoleUnknown, "db2": RolePrimary, "db3": RoleReplica} {
		if got := RoleOf(v, node, time.Minute); got.Role != want {
			t.Errorf("%s is %+v, want %s", node, got, want)
		}
	}
	attachTo(v, "db1", "db2")
	if got := RoleOf(v, "db1", time.Minute); got.Role != RoleReplica || got.Primary != "db2" {
		t.Errorf("once it follows it is %+v", got)
	}
}

// TestFirstPrimary checks that no primary is recorded before all members have been seen, or while the roles are
// ambiguous.
func TestFirstPrimary(t *testing.T) {
	members := []string{"db1", "db2", "db3"}
	if next := NextPrimary(cluster(), members, time.Minute); next == nil || next.Node != "db1" {
		t.Errorf("recorded is %+v", next)
	}
	for name, happens := range map[string]func(View){
		"a member has never responded": func(v View) { change(v, "db3", func(n *NodeView) { n.HasReport = false }) },
		"a member is not in gossip":    func(v View) { delete(v.Nodes, "db3") },
		"two accept writes":            func(v View) { restartWritable(v, "db2") },
		"the primary is read-only":     func(v View) { change(v, "db1", func(n *NodeView) { n.Writable = false }) },
		"it has no id":                 func(v View) { change(v, "db1", func(n *NodeView) { n.ServerUUID = "" }) },
	} {
		v := cluster()
		happens(v)
		if next := NextPrimary(v, members, time.Minute); next != nil {
			t.Errorf("%s: recorded is %+v", name, next)
		}
	}
}

// TestReplicaUnderMaintenanceIsNotThePrimary stops its threads and makes it writable, as before a schema change. Its
// existing replicas do not make it the primary.
func TestReplicaUnderMaintenanceIsNotThePrimary(t *testing.T) {
	const fresh = time.Minute
	for name, c := range map[string]struct {
		happens func(v View, obs *Observation)
		want    bool
	}{
		"under maintenance":              {func(View, *Observation) {}, false},
		"the primary is slow meanwhile":  {func(v View, _ *Observation) { makeUnprobeable(v, "db1", ProbeTimedOut, time.Second) }, false},
		"the primary dies":               {func(v View, _ *Observation) { markDead(v, "db1") }, true},
		"the primary is read-only":       {func(v View, _ *Observation) { change(v, "db1", func(n *NodeView) { n.Writable = false }) }, true},
		"its source is removed":          {func(_ View, obs *Observation) { obs.Sources = nil }, true},
		"another replica is moved below": {func(_ View, obs *Observation) { obs.Attached = []string{"uuid-db3", "uuid-db4"} }, true},
	} {
		v, r := clusterWithRecord(), promotion{}
		attachTo(v, "db3", "db2")
		obs := Observation{Reachable: true, ServerUUID: "uuid-db2", ReadOnly: true, Sources: make([]SourceStatus, 1), Attached: []string{"uuid-db3"}}
		r.detect(v, nil, &obs, fresh)
		obs.ReadOnly, obs.MadeWritable = false, true
		c.happens(v, &obs)
		if got := r.detect(v, nil, &obs, fresh); got != c.want {
			t.Errorf("%s: promoted is %t", name, got)
		}
	}
}
