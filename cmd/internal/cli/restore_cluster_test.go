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
