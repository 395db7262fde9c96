//go:build proof

package e2e

import (
	"regexp"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// unmanagedIncidents turn db4 into a replica without a sidecar.
var unmanagedIncidents = []incident{
	{
		name:    "unmanaged-replica-repair-and-flashback",
		nodes:   4,
		clients: 2,
		policy:  map[string]string{"policy.broken_for": "2s", "policy.errant": "archive"},
		event: func(r *incidentRun) {
			reporting := r.removeLastSidecar()
			r.attachUnmanaged(reporting, r.db2)
			injectFault(r.t, r.Cluster, r.db2, "row-missing")
			awaitRepair(r.t, r.db2, 1)
			r.rejoinWithUnmanaged(reporting, true, "INSERT INTO lab.faults (id, note) VALUES (900000, 'errant')")
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "unmanaged-replica-and-clone",
		nodes:   4,
		clients: 2,
		policy:  map[string]string{"policy.broken_for": "2s", "policy.errant": "archive"},
		event: func(r *incidentRun) {
			r.rejoinWithUnmanaged(r.removeLastSidecar(), false, "CREATE TABLE lab.errant (id INT PRIMARY KEY)")
		},
		want: outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// removeLastSidecar takes db4 out of the cluster, and leaves its server running.
func (r *incidentRun) removeLastSidecar() *lab.Node {
	n := r.Node(4)
	must(r.t, n.StopSidecar(r.ctx))
	r.sql(n, "STOP REPLICA", "SET GLOBAL "+semiSyncs[r.Engine()].replica+"=OFF")
	r.command(r.db1, "node", "remove", n.Name, "--force", "--dir", r.t.TempDir())

	all := r.Nodes
	r.Nodes = all[:3:3]
	r.t.Cleanup(func() { r.Nodes = all })
	r.awaitProtected()
	return n
}

func (r *incidentRun) attachUnmanaged(n, source *lab.Node) {
	must(r.t, n.ReplicateFrom(r.ctx, source))
	must(r.t, n.WaitReplicating(r.ctx, time.Minute))
}

var repointAdvice = regexp.MustCompile("without a sidecar: server_id 4.*`(STOP REPLICA[^`]+)`")

// rejoinWithUnmanaged lets db1 return with an errant transaction, and with the unmanaged replica connected to it.
func (r *incidentRun) rejoinWithUnmanaged(reporting *lab.Node, byFlashback bool, errant string) {
	r.attachUnmanaged(reporting, r.db1)
	r.pause(8 * time.Second) // the lease takes it up
	r.awaitProtected()
	for _, args := range [][]string{{"doctor"}, {"switch", "--plan"}} {
		if _, out := runResilver(r.t, r.db1, args...); !strings.Contains(out, "server_id 4") {
			r.t.Errorf("%s does not name the replica: %s", args[0], out)
		}
	}

	// The replica must not apply what db1 will roll back.
	r.sql(reporting, "STOP REPLICA SQL_THREAD")
	r.began = time.Now()
	primaryDies(r)
	primary := r.awaitCommits(true)
	awaitStatusText(r.t, primary, "without a sidecar: server_id 4")
	_, status := runResilver(r.t, primary, "status")

	must(r.t, r.db1.StartServer(r.ctx))
	if r.Engine() == lab.MySQL {
		r.sql(r.db1, "SET GLOBAL super_read_only=OFF", errant, "SET GLOBAL super_read_only=ON")
	} else {
		r.sql(r.db1, errant)
	}
	r.sql(reporting, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
	must(r.t, r.db1.StartSidecar())
	must(r.t, r.db1.WaitReplicating(r.ctx, 2*time.Minute))
	if rejoin := awaitHealed(r.t, r.db1, 1); (rejoin.Method == model.MethodFlashback) != byFlashback {
		r.t.Errorf("db1 has rejoined by %s", rejoin.Method)
	}

	r.sql(reporting, strings.Split(repointAdvice.FindStringSubmatch(status)[1], "; ")...)
	executed, err := primary.ExecutedGTIDs(r.ctx)
	must(r.t, err)
	must(r.t, reporting.WaitExecuted(r.ctx, executed, time.Minute))
	must(r.t, reporting.StopServer(r.ctx))
}
