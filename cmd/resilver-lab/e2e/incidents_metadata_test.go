//go:build proof

package e2e

import (
	"os"
	"path/filepath"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// metadataIncidents damage the files from which a replica resumes replication.
var metadataIncidents = []incident{
	{
		name:    "damaged-metadata-after-two-crashes",
		engines: []string{lab.MariaDB},
		clients: 2,
		policy:  map[string]string{"policy.broken_for": "5s"},
		event: func(r *incidentRun) {
			must(r.t, r.Isolate(r.ctx, r.db3))
			r.crashAndRestart(r.db3)
			r.pause(8 * time.Second)
			r.crashAndRestart(r.db3)
			must(r.t, r.RestoreNetwork(r.ctx))
			r.awaitHealedWithoutClone(r.db3)

			r.restartWithEmpty(r.db3, "master.info")
			r.awaitHealedWithoutClone(r.db3)
		},
		want: outcome{downtime: failoverDowntime},
	},
	{
		name:    "damaged-metadata-and-an-operators-stop",
		clients: 2,
		event: func(r *incidentRun) {
			r.addOptions(r.db3, "skip_slave_start=ON")
			r.restartWithEmpty(r.db3, "*relay*.index")
			r.pause(8 * time.Second)
			r.awaitCondition(r.db3, state.ThreadsStopped)

			r.addOptions(r.db3, "skip_slave_start=OFF")
			r.restartWithEmpty(r.db3, "*relay*.index")
			r.awaitCondition(r.db3, state.NotStarted)
			r.sql(r.db3, "STOP REPLICA")
			r.pause(3 * time.Second)
			if self, err := r.db3.OwnStatus(r.ctx); err != nil || (state.State{Conditions: self.Conditions}).Has(state.NotStarted) {
				r.t.Fatalf("the stop is ignored: %+v, %v", self, err)
			}

			r.restartWithEmpty(r.db3, "*relay*")
			r.awaitHealedWithoutClone(r.db3)
		},
		want: outcome{downtime: failoverDowntime},
	},
}

// restartWithEmpty truncates files of the datadir, as a power cut does to those that were never synced.
func (r *incidentRun) restartWithEmpty(n *lab.Node, pattern string) {
	r.t.Helper()
	must(r.t, n.StopServer(r.ctx))
	files, err := filepath.Glob(filepath.Join(n.Datadir, pattern))
	if len(files) == 0 {
		r.t.Fatalf("%s has no %s: %v", n.Name, pattern, err)
	}
	for _, file := range files {
		must(r.t, os.Truncate(file, 0))
	}
	must(r.t, n.StartServer(r.ctx))
}

func (r *incidentRun) awaitHealedWithoutClone(n *lab.Node) {
	r.t.Helper()
	must(r.t, n.WaitReplicating(r.ctx, 90*time.Second))
	history, err := n.RebuildHistory(r.ctx)
	must(r.t, err)
	for _, record := range history {
		if record.Donor != "" {
			r.t.Fatalf("%s was rebuilt: %+v", n.Name, record)
		}
	}
}
