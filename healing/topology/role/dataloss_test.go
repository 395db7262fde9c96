package role

import (
	"testing"

	"resilver/healing/topology/promotion"
	"resilver/watchdog/state"
)

// If the primary needs more acknowledgements than the cluster has replicas, the semi-sync guard passes
// even though no sidecar has seen the primary since it started.
func TestUnseenPrimaryIsNotFailedOverAsLossless(t *testing.T) {
	lease := &state.PrimaryLease{
		Members:  []string{"db1", "db2", "db3"},
		SemiSync: map[string]string{"wait_for_replica_count": "3", "timeout": "3600000"},
	}
	plan := &failoverPlan{
		record:    &state.PrimaryRecord{Node: "db1", Lease: lease},
		dataNodes: lease.Members,
		ranking:   promotion.Ranking{{Node: promotion.Node{Name: "db2"}}, {Node: promotion.Node{Name: "db3"}}},
	}

	if plan.semiSyncPreventsLoss() {
		t.Error("the failover counts as lossless without evidence")
	}
}
