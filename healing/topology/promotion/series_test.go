package promotion

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

func TestPromotionKeepsThePrimarysSeries(t *testing.T) {
	const older, newer = 101118, 110809
	for name, c := range map[string]struct {
		primary              int
		change               func(newReplica, oldReplica *Node)
		switchover, failover string // the first eligible replica; db2 is new and db3 is old
	}{
		"an old primary": {older, func(db2, _ *Node) { db2.Priority = 9 }, "db3", "db3"},
		"a new primary":  {newer, func(_, db3 *Node) { db3.Priority = 9 }, "db2", "db2"},
		"a new primary that one replica has not seen": {newer, func(db2, _ *Node) { db2.PrimarySeries = 0 }, "db2", "db2"},
		"only the new replica is up":                  {older, func(_, db3 *Node) { *db3 = Node{Name: "db3", UnreachableReason: "down"} }, "", "db2"},
		"only the old replica is up":                  {newer, func(db2, _ *Node) { *db2 = Node{Name: "db2", UnreachableReason: "down"} }, "db3", "db3"},
		"the old replica cannot get every transaction": {older, func(db2, db3 *Node) {
			db2.Observation.Purged, db3.Observation.Executed = "0-1-90", "0-1-80"
		}, "db3", "db2"},
		"the new replica cannot get every transaction": {newer, func(db2, db3 *Node) {
			db3.Observation.Purged, db2.Observation.Executed = "0-1-90", "0-1-80"
		}, "db2", "db3"},
		"mariadb-upgrade was skipped on one of two new replicas": {newer, func(db2, db3 *Node) {
			db2.Report.Conditions = []state.Condition{{ID: state.UpgradeSkipped}}
			db3.Observation.VersionNumber = newer
		}, "db3", "db3"},
	} {
		for purpose, want := range map[Purpose]string{Switchover: c.switchover, Failover: c.failover} {
			db1, db2, db3 := healthyNode(1), healthyNode(2), healthyNode(3)
			db1.Observation.VersionNumber, db2.Observation.VersionNumber = c.primary, newer
			db2.PrimarySeries, db3.PrimarySeries = c.primary/100, c.primary/100
			c.change(&db2, &db3)

			cluster := Cluster{Purpose: purpose, MaxLag: 10 * time.Second, Replicas: []Node{db2, db3}, Primary: Primary{
				Name: "db1", ServerUUID: "server-id:1", LastSeen: &state.Observation{Executed: primaryGTIDs},
			}}
			if purpose == Switchover {
				cluster.Primary.Node = &db1
			}

			ranking, got := mustRank(cluster), ""
			if ranking[0].Eligible() {
				got = ranking[0].Name
			}
			if got != want {
				t.Errorf("%s, purpose %d: %q is promoted, want %q: %+v", name, purpose, got, want, ranking.Refused())
			}
		}
	}
}
