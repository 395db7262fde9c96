//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// errantIncidents are failures of a primary whose replicas have errant GTIDs.
var errantIncidents = []incident{
	{
		name:     "errant-flush",
		semiSync: true,
		event: func(r *incidentRun) {
			flushOnReplicas(r)
			primaryDies(r)
		},
		want: outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "errant-flush-purged",
		semiSync: true,
		before: func(r *incidentRun) {
			pausePrimary(r)
			flushOnReplicas(r)
			r.pause(3 * time.Second)
			purgeBinaryLogs(r.t, r.db2)
			purgeBinaryLogs(r.t, r.db3)
			if _, plan := runResilver(r.t, r.db3, "plan"); strings.Contains(plan, "purged") || !strings.Contains(plan, "nothing to do") {
				r.t.Errorf("after the purge, plan reports the errant GTID:\n%s", plan)
			}
		},
		event: primaryDiesUnpaused,
		want:  outcome{newPrimary: true, downtime: promptDowntime},
	},
	{
		name:     "errant-debian-password",
		engines:  []string{lab.MySQL},
		semiSync: true,
		before: func(r *incidentRun) {
			createDebianAccounts(r)
			pausePrimary(r)
			setDebianPasswords(r)
		},
		event: primaryDiesUnpaused,
		want:  outcome{newPrimary: true, downtime: promptDowntime},
		after: rejoinAndCheckDebianPasswords,
	},
	{
		// The old primary has a transaction to roll back, and the GTID that it must skip is purged.
		name:    "errant-debian-password-errant-tail",
		async:   true,
		engines: []string{lab.MySQL},
		before: func(r *incidentRun) {
			createDebianAccounts(r)
			pausePrimary(r)
			setDebianPasswords(r)
			r.pause(3 * time.Second)
			purgeBinaryLogs(r.t, r.db2)
			purgeBinaryLogs(r.t, r.db3)
		},
		event: func(r *incidentRun) {
			primaryIsIsolated(r)
			resumePrimary(r)
		},
		want:  outcome{newPrimary: true, downtime: failoverDowntime, mayLose: true},
		after: rejoinAndCheckDebianPasswords,
	},
	{
		name:     "errant-debian-switchover",
		engines:  []string{lab.MySQL},
		semiSync: true,
		before: func(r *incidentRun) {
			createDebianAccounts(r)
			setDebianPasswords(r)
			awaitCovered(r)
			purgeBinaryLogs(r.t, r.db2)
		},
		event: func(r *incidentRun) { r.command(r.db1, "switch", r.db2.Name) },
		want:  outcome{newPrimary: true, downtime: promptDowntime},
		after: rejoinAndCheckDebianPasswords,
	},
}

func flushOnReplicas(r *incidentRun) {
	r.sql(r.db2, "FLUSH SLOW LOGS")
	r.sql(r.db3, "FLUSH SLOW LOGS")
}

// pausePrimary leaves the GTIDs uncovered, as a primary that dies at once does.
func pausePrimary(r *incidentRun) {
	r.command(r.db1, "pause", "--node", r.db1.Name, "--reason", "leave errant GTIDs uncovered")
}

func primaryDiesUnpaused(r *incidentRun) {
	primaryDies(r)
	resumePrimary(r)
}

// resumePrimary may have to wait for a new Raft leader.
func resumePrimary(r *incidentRun) {
	must(r.t, lab.WaitFor(r.ctx, 10*time.Second, "the pause to end", func(context.Context) (bool, string) {
		code, out := runResilver(r.t, r.db2, "resume", "--node", r.db1.Name)
		return code == 0, out
	}))
}

// createDebianAccounts does what the package does at its installation, outside the binary log.
func createDebianAccounts(r *incidentRun) {
	for _, n := range r.Nodes {
		runUnlogged(r, n, n == r.db1, "CREATE USER "+debianAccount, debianPassword(n.Name))
	}
}

func runUnlogged(r *incidentRun, n *lab.Node, isPrimary bool, statements ...string) {
	if isPrimary { // Alone would leave it read-only
		r.sql(n, append([]string{"SET sql_log_bin = 0"}, statements...)...)
		return
	}
	must(r.t, n.ExecUnlogged(r.ctx, statements...))
}

func setDebianPasswords(r *incidentRun) {
	for _, n := range []*lab.Node{r.db2, r.db3} {
		r.sql(n, onReplica(n, debianPassword(n.Name))...)
	}
}

// awaitCovered waits until every node has the GTIDs that the replicas wrote.
func awaitCovered(r *incidentRun) {
	for _, writer := range []*lab.Node{r.db2, r.db3} {
		uuid, err := writer.QueryValue(r.ctx, "SELECT @@server_uuid")
		must(r.t, err)
		for _, n := range r.Nodes {
			must(r.t, lab.WaitFor(r.ctx, 15*time.Second, n.Name+" to have the GTID of "+writer.Name, func(ctx context.Context) (bool, string) {
				executed, err := n.ExecutedGTIDs(ctx)
				return state.ContainsGTID(executed, uuid+":1"), fmt.Sprint(executed, err)
			}))
		}
	}
}

// rejoinAndCheckDebianPasswords brings db1 back, and checks that no node has another node's password.
func rejoinAndCheckDebianPasswords(r *incidentRun) {
	primary := r.restoreCluster()
	awaitCovered(r)
	for _, n := range r.Nodes {
		if err := logInAsDebian(r.ctx, n); err != nil {
			r.t.Errorf("%s has lost its own password of debian-sys-maint: %v", n.Name, err)
		}
		runUnlogged(r, n, n == primary, "DROP USER "+debianAccount) // the nodes are compared at the end
	}
}

func logInAsDebian(ctx context.Context, n *lab.Node) error {
	db, err := sql.Open("mysql", "debian-sys-maint:"+n.Name+"@unix("+n.Socket+")/")
	if err != nil {
		return err
	}
	return errors.Join(db.PingContext(ctx), db.Close())
}
