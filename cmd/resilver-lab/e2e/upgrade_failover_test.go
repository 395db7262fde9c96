//go:build proof

package e2e

import (
	"strings"
	"testing"
	"time"

	"resilver/cmd/internal/version"
	"resilver/cmd/resilver-lab/lab"
)

// TestUpgradeWithFailover is a rolling upgrade of a semi-sync cluster with automatic failover, while
// clients write. Switchover, failover and rebuild work between the two releases, the stored state
// survives, and no acknowledged row is lost.
func TestUpgradeWithFailover(t *testing.T) {
	previous := buildRelease(t, version.PreviousRelease)
	onEngines(t, func(t *testing.T, engine string) {
		incident{
			binary:   previous,
			fastLab:  true,
			semiSync: true,
			policy:   map[string]string{"repair.max_rows": "0"}, // a missing row causes a rebuild
			before:   upgradeOneReplica,
			event:    primaryDies,
			want:     outcome{newPrimary: true, downtime: failoverDowntime},
			after:    finishUpgrade,
		}.run(t, engine)
	})
}

// upgradeOneReplica upgrades db2, rebuilds it from a node of the previous release, and switches over
// to it and back.
func upgradeOneReplica(r *incidentRun) {
	r.command(r.db1, "config", "set", "scan.max_rate=77MiB")
	restartWithBinary(r.t, r.db2, binary)
	r.awaitHealthyCluster()

	injectFault(r.t, r.Cluster, r.db2, "row-missing")
	awaitHealed(r.t, r.db2, 1)

	r.switchOver(r.db2)
	r.switchOver(r.db1)
	r.pause(3 * time.Second) // db1's sidecar sends its semi-sync settings with the next lease renewals
}

// finishUpgrade lets the former primary rejoin, and upgrades the remaining nodes.
func finishUpgrade(r *incidentRun) {
	r.startStoppedPrograms()
	primary := r.awaitHealthyCluster()
	stored := awaitSameConsensusState(r.t, r.Cluster, nil)

	for _, n := range []*lab.Node{r.db3, r.db1} {
		restartWithBinary(r.t, n, binary)
		r.awaitHealthyCluster()
	}

	r.requirePrimary(primary)
	r.awaitLease(primary)
	awaitSameConsensusState(r.t, r.Cluster, stored)
	if out := r.command(r.db3, "config", "scan.max_rate"); !strings.Contains(out, "77MiB") {
		r.t.Errorf("the cluster-wide setting was lost: %s", out)
	}
}

// switchOver makes the node the primary, and waits until it holds the primary's lease.
func (r *incidentRun) switchOver(to *lab.Node) {
	r.t.Helper()
	r.awaitHealthyCluster()
	r.command(to, "switch", to.Name)
	r.awaitHealthyCluster()
	r.requirePrimary(to)
	r.awaitLease(to)
}
