package cli

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

func TestRestorePlanTellsClustersOfTheSameNameApart(t *testing.T) {
	for _, other := range []bool{false, true} {
		var out strings.Builder
		printRestorePlan(&out, admin.RestorePlan{Cluster: "orders", Backup: model.BackupSummary{Cluster: "orders"}, OtherCluster: other}, nil, time.Now())
		for _, text := range []string{"another cluster with the same name", "discards all the data that this cluster has now"} {
			if strings.Contains(out.String(), text) != other {
				t.Errorf("other cluster: %t; looked for %q in:\n%s", other, text, &out)
			}
		}
	}
}

func TestRestorePlanNamesTheUpgradeAndTheNodesOfAnotherSeries(t *testing.T) {
	const older, newer = "10.11.18-MariaDB", "11.8.9-MariaDB"
	for _, version := range []string{older, newer} { // of the backup, and of db1
		view := state.View{Nodes: map[string]state.NodeView{}}
		for name, version := range map[string]string{"db1": version, "db2": newer, "db3": newer} {
			var n state.NodeView
			n.Version = version
			view.Nodes[name] = n
		}
		plan := admin.NewRestorePlan("orders", "db2", model.BackupSummary{Cluster: "orders", Flavor: "mariadb", ServerVersion: version},
			view, model.ConsensusState{Members: []string{"db1", "db2", "db3"}}, time.Minute)

		var out strings.Builder
		printRestorePlan(&out, plan, nil, time.Now())
		for _, text := range []string{"is of MariaDB 10.11.18, and is upgraded to MariaDB 11.8", "until you install MariaDB 11.8 there, as on db2: db1."} {
			if strings.Contains(out.String(), text) != (version == older) {
				t.Errorf("%s: looked for %q in:\n%s", version, text, &out)
			}
		}
	}
}

func TestRestoreWaitsBrieflyForFailoverToBeReady(t *testing.T) {
	restored := func(failover *state.Readiness) pollResponse {
		return pollResponse{status: admin.Status{Restore: &state.Restore{ID: "r1"}, Writes: &state.Writes{Node: "db2"}, Failover: failover}}
	}
	suspended, ready := restored(&state.Readiness{}), restored(&state.Readiness{Ready: true})

	for name, c := range map[string]struct {
		responses []pollResponse
		want      time.Duration
	}{
		"no automatic failover": {[]pollResponse{restored(nil)}, followPollInterval},
		"ready soon":            {[]pollResponse{suspended, suspended, ready}, 3 * followPollInterval},
		"never ready":           {[]pollResponse{suspended}, followPollInterval + failoverReadyWithin},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := awaitRestoredNodes(t.Context(), &scriptedClient{responses: c.responses}, io.Discard, admin.RestorePlan{ID: "r1"})
			if took := time.Since(began); err != nil || took != c.want {
				t.Errorf("%s: %v after %s, want success after %s", name, err, took, c.want)
			}
		})
	}
}
