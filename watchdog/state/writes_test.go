package state

import (
	"strings"
	"testing"
	"time"
)

// TestWritesOf checks that the reason and a fix are given whenever no node takes writes.
func TestWritesOf(t *testing.T) {
	for name, c := range map[string]struct {
		happens      func(v View)
		lost         bool // the majority of the sidecars
		node         string
		reason, cure string
	}{
		"healthy":                   {func(View) {}, false, "db1", "", ""},
		"a majority is lost":        {func(v View) { markDead(v, "db2"); markDead(v, "db3") }, true, "db1", "split brain", "start the unreachable sidecars"},
		"its watchdog is refused":   {func(v View) { makeUnprobeable(v, "db1", SidecarLoginFailed, time.Hour) }, false, "db1", "", ""},
		"another one has followers": {func(v View) { promote(v, "db2"); attachTo(v, "db3", "db2") }, false, "db1", "db2 is also writable (risk of split brain) and is the source of db3", "resilver accept --role-only db2"},
		"the primary died":          {func(v View) { markDead(v, "db1") }, false, "", "db1 is unreachable", "promote a replica"},
		"it started read-only":      {func(v View) { change(v, "db1", func(n *NodeView) { n.Writable = false }) }, false, "", "db1 is read-only", "`resilver open` on db1"},
		"an old one boots first": {func(v View) { markDead(v, "db1"); restartWritable(v, "db2") }, false, "",
			"; db2 is writable, but it started that way", "resilver accept --role-only db2"},
		"promoted, without replicas": {func(v View) { markDead(v, "db1"); promote(v, "db2") }, false, "", "it has no replicas", "resilver accept --role-only db2"},
		"two are promoted":           {func(v View) { markDead(v, "db1"); promote(v, "db2"); promote(v, "db3") }, false, "", "db2 and db3 are writable", "resilver accept --role-only db2"},
		"an unfinished switchover":   {func(v View) { attachTo(v, "db1", "db2") }, false, "", "db1 was made a replica of db2", "promote a replica"},
		"promoted, but left read-only": {func(v View) {
			attachTo(v, "db1", "db2")
			change(v, "db2", func(n *NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
		}, false, "", "db1 was made a replica of db2; db2 has replicas, but is read-only", "`SET GLOBAL read_only=OFF` on db2"},
		"and an older primary comes back": {func(v View) {
			attachTo(v, "db1", "db2")
			change(v, "db2", func(n *NodeView) { n.Channels, n.SourceAddress, n.SourceUUID = 0, "", "" })
			restartWritable(v, "db3")
		}, false, "", "db2 has replicas, but is read-only", "`SET GLOBAL read_only=OFF` on db2"},
		"promoted beside a read-only primary, without replicas": {func(v View) {
			change(v, "db1", func(n *NodeView) { n.Writable = false })
			promote(v, "db2")
		}, false, "", "it has no replicas", "`resilver open` on db1, or run `resilver accept --role-only db2`"},
		"promoted beside the primary":                {func(v View) { promote(v, "db2") }, false, "db1", "db2 is also writable (risk of split brain) and has no replicas", "read_only=ON` on db2, or `resilver accept --role-only db2`"},
		"an old one comes back":                      {func(v View) { restartWritable(v, "db2") }, false, "db1", "db2 is also writable", "SET GLOBAL read_only=ON"},
		"the primary was removed":                    {func(v View) { delete(v.Nodes, "db1") }, false, "", "db1 was removed", "promote the replica"},
		"nothing is recorded, and two accept writes": {func(v View) { v.Nodes["none"] = NodeView{}; restartWritable(v, "db2") }, false, "", "db1 and db2 are writable", "read_only=ON"},
	} {
		v := clusterWithRecord()
		c.happens(v)
		if _, none := v.Nodes["none"]; none {
			delete(v.Nodes, "none")
			v.Primary = nil
		}
		got := WritesOf(v, ClusterRecord{Quorum: !c.lost, Members: v.Names()}, time.Minute)
		if got.Node != c.node || (got.Reason == "") != (c.reason == "") || !strings.Contains(got.Reason, c.reason) || !strings.Contains(got.Hint, c.cure) {
			t.Errorf("%s: %+v, want %q, %q, %q", name, got, c.node, c.reason, c.cure)
		}
	}
}

// TestNoAdviceToMakeAFormerPrimaryWritable matters because it lacks the writes of the current primary, which may
// return.
func TestNoAdviceToMakeAFormerPrimaryWritable(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(v View)
		opens   bool
	}{
		"the present one is dead":         {func(v View) { markDead(v, "db2") }, false},
		"it started read-only":            {func(v View) { change(v, "db2", func(n *NodeView) { n.Writable = false }) }, false},
		"it was removed from the cluster": {func(v View) { delete(v.Nodes, "db2") }, true},
		"its machine has another server":  {func(v View) { change(v, "db2", func(n *NodeView) { n.ServerUUID = "new" }) }, true},
	} {
		v := clusterWithRecord()
		promote(v, "db2")
		change(v, "db1", func(n *NodeView) { n.Writable = false }) // db3 still follows it
		v.Primary = &PrimaryRecord{Node: "db2", ServerUUID: "uuid-db2"}
		c.happens(v)
		w := WritesOf(v, ClusterRecord{Quorum: true, FormerPrimaries: []string{"uuid-db1"}, Members: v.Names()}, time.Minute)
		if opens := strings.Contains(w.Hint, "on db1"); opens != c.opens || w.Hint == "" {
			t.Errorf("%s: %s -> %s", name, w.Reason, w.Hint)
		}
	}
}

// TestNewClusterIsStarting checks that a new cluster raises no alarm, and that no other cluster is taken for a new one.
func TestNewClusterIsStarting(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(v *View)
		want    bool
	}{
		"none has data": {func(*View) {}, true},
		"one makes the first": {func(v *View) {
			change(*v, "db1", func(n *NodeView) { n.NoData, n.Conditions = false, []Condition{{ID: Starting}} })
		}, true},
		"one has data, is down": {func(v *View) { change(*v, "db1", func(n *NodeView) { n.NoData = false }) }, false},
		"one is unreachable":    {func(v *View) { change(*v, "db1", func(n *NodeView) { n.Alive = false }) }, false},
		"there was a primary":   {func(v *View) { v.Primary = clusterWithRecord().Primary }, false},
	} {
		v := clusterWithRecord()
		v.Primary = nil
		for node := range v.Nodes {
			change(v, node, func(n *NodeView) { n.NoData, n.Reachable, n.Writable = true, false, false })
		}
		c.happens(&v)
		if w := WritesOf(v, ClusterRecord{Quorum: true}, time.Minute); w.Starting != c.want || w.Reason == "" {
			t.Errorf("%s: %+v", name, w)
		}
	}
}

// TestIsolatedPrimary: a fenced primary does not claim that no node takes writes, and never advises SQL.
func TestIsolatedPrimary(t *testing.T) {
	for name, c := range map[string]struct {
		conditions       []Condition
		quorum, isolated bool
	}{
		"fenced before Raft notices the partition": {[]Condition{{ID: Fenced}}, true, true},
		"restarted without a quorum":               {[]Condition{{ID: NoSource}}, false, true},
		"set read-only by an operator":             {[]Condition{{ID: NoSource}}, true, false},
	} {
		v := clusterWithRecord()
		v.Self, v.Primary.Lease = "db1", &PrimaryLease{FailoverAfter: 10 * time.Second}
		change(v, "db1", func(n *NodeView) { n.Writable, n.Conditions = false, c.conditions })
		got := WritesOf(v, ClusterRecord{Quorum: c.quorum}, time.Minute)
		if got.Isolated != c.isolated || strings.Contains(got.Reason, "another node may be the primary") != c.isolated || strings.Contains(got.Hint, "read_only") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
