//go:build proof

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
)

// readinessIncidents have replicas from which the other nodes could not replicate.
var readinessIncidents = []incident{
	{
		name:     "readiness-candidate-reports-wrong-port",
		semiSync: true,
		before:   firstCandidateReportsWrongPort,
		event:    primaryStallsAndDies,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after: func(r *incidentRun) {
			if writer := r.awaitCommits(true); writer != r.db3 {
				r.t.Errorf("%s was promoted", writer.Name)
			}
			r.restartWithReportPort(r.db2, r.db2.Port)
		},
	},
	{
		name:     "readiness-replication-password-changed",
		semiSync: true,
		before:   passwordIsChangedAndRestored,
		event:    primaryDies,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:    "readiness-only-replica-refuses-login",
		arbiter: true,
		managed: state.SemiSyncAuto,
		before:  passwordIsChangedAndRestored,
		event:   primaryDies,
		want:    outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// firstCandidateReportsWrongPort misconfigures db2, which would be promoted otherwise.
func firstCandidateReportsWrongPort(r *incidentRun) {
	r.restartWithReportPort(r.db2, r.db2.Port+1)
	r.awaitLoginForecast(func(f *state.Readiness) bool {
		return f.Ready && slices.Equal(f.Candidates, []string{"db3"}) && strings.Contains(f.Reason, "db3 cannot connect to db2")
	})
}

func (r *incidentRun) restartWithReportPort(n *lab.Node, port int) {
	r.addOptions(n, fmt.Sprintf("report_port=%d", port))
	must(r.t, n.StopServer(r.ctx))
	must(r.t, n.StartServer(r.ctx))
}

// passwordIsChangedAndRestored changes the account, but not the password that the connected replicas have stored.
func passwordIsChangedAndRestored(r *incidentRun) {
	ready := func(f *state.Readiness) bool { return f.Ready && f.Reason == "" }
	failedLogins := func() string {
		rows, err := r.db2.QueryRows(r.ctx, "SHOW GLOBAL STATUS LIKE 'Aborted_connects'")
		must(r.t, err)
		return fmt.Sprint(rows)
	}
	r.awaitLoginForecast(ready)

	r.sql(r.db1, "ALTER USER repl@'%' IDENTIFIED BY 'changed'")
	r.awaitLoginForecast(func(f *state.Readiness) bool {
		return !f.Ready && strings.Contains(f.Reason, "refused the replication login")
	})

	r.pause(35 * time.Second) // a login is repeated once if the replica was lagging
	before := failedLogins()
	r.pause(35 * time.Second)
	if now := failedLogins(); now != before {
		r.t.Errorf("failed logins are repeated: %s, then %s", before, now)
	}

	r.sql(r.db1, "ALTER USER repl@'%' IDENTIFIED BY '"+replicationPassword(r.t, r.Cluster)+"'")
	r.pause(2 * time.Second)
	runResilver(r.t, r.db2, "doctor") // it may have other findings
	r.awaitLoginForecast(ready)
}

// awaitLoginForecast is awaitReadiness with time for the next test login.
func (r *incidentRun) awaitLoginForecast(is func(*state.Readiness) bool) {
	r.t.Helper()
	must(r.t, lab.Poll(r.ctx, time.Minute, time.Second, "the forecast of a failover", func(ctx context.Context) (bool, string) {
		status, err := r.db1.Status(ctx)
		return err == nil && status.Failover != nil && is(status.Failover), fmt.Sprintf("%+v, %v", status.Failover, err)
	}))
	r.awaitReadiness(is)
}
