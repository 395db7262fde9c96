//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config/quote"
	"resilver/watchdog/state"
)

// settingsIncidents are about server settings, accounts and commands that undermine a failover.
var settingsIncidents = []incident{
	{
		name:    "settings-logs-reset-after-rebuild",
		async:   true,
		engines: []string{lab.MariaDB},
		policy:  map[string]string{"policy.cooldown": "0s", "policy.broken_for": "5s"}, // db3 is rebuilt twice
		before:  rebuildWhileIdle,
		event:   resetPrimaryLogs,
		want:    outcome{downtime: failoverDowntime},
	},
	{
		name:     "settings-switchover-keeps-safer-settings",
		semiSync: true,
		before:   weakenPrimarySemiSync,
		event:    func(r *incidentRun) { r.command(r.db1, "switch", "db2") },
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
		after:    checkSaferSettingsKept,
	},
	{
		name:     "settings-doctor-checks-durability",
		semiSync: true,
		before:   checkDoctorDurability,
		event:    func(r *incidentRun) { r.command(r.db3, "switch", "db3") },
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
	{
		name:     "settings-account-bypasses-read-only",
		engines:  []string{lab.MariaDB},
		semiSync: true,
		event:    switchWithPrivilegedClients,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// rebuildWhileIdle rebuilds db3 while nothing is written.
func rebuildWhileIdle(r *incidentRun) {
	r.clients.Stop()
	r.pause(2 * gtidSampleInterval)
	r.command(r.db3, "rebuild", "--follow")
	awaitHealed(r.t, r.db3, 1)
	r.pause(gtidSampleInterval)
}

// resetPrimaryLogs makes db1 reuse its GTIDs until it is ahead of the replicas again. Both must
// notice, and are rebuilt once the operator has accepted db1's history.
func resetPrimaryLogs(r *incidentRun) {
	must(r.t, r.db1.ResetLogs(r.ctx))
	insertRows(r.t, r.db1, len(r.clients.Commits())+300)
	awaitReportedReason(r.t, r.db1, r.db2, state.HistoryLost, "logs were reset")
	awaitReportedReason(r.t, r.db1, r.db3, state.HistoryLost, "logs were reset")
	r.command(r.db3, "accept", "db1")
	awaitHealed(r.t, r.db2, 1)
	awaitHealed(r.t, r.db3, 2)

	r.startClients(defaultClients)
}

// sourceVariable is the engine's name for a setting of semi-sync's source side.
func (r *incidentRun) sourceVariable(suffix string) string {
	return semiSyncs[r.Engine()].source + "_" + suffix
}

// weakenPrimarySemiSync leaves the primary as if it had not been restarted since the safe settings
// were added to the option files. On MySQL db2 also has a replica count that can never be met.
func weakenPrimarySemiSync(r *incidentRun) {
	r.sql(r.db1, "SET GLOBAL "+r.sourceVariable("timeout")+"=10000")
	if r.Engine() == lab.MariaDB {
		r.sql(r.db1, "SET GLOBAL "+r.sourceVariable("wait_point")+"=AFTER_COMMIT")
	} else {
		r.sql(r.db2, "SET GLOBAL "+r.sourceVariable("wait_for_replica_count")+"=3")
	}
}

func checkSaferSettingsKept(r *incidentRun) {
	for suffix, want := range map[string]string{"enabled": "1", "timeout": "36000000", "wait_point": "AFTER_SYNC"} {
		if got, err := r.db2.QueryValue(r.ctx, "SELECT @@GLOBAL."+r.sourceVariable(suffix)); err != nil || got != want {
			r.t.Errorf("%s on the new primary is %s, want %s (error: %v)", r.sourceVariable(suffix), got, want, err)
		}
	}
}

const losslessPromise = "no acknowledged write is lost"

// doctorSays requires these texts in the output of `doctor --all` on db3, and returns the output.
func (r *incidentRun) doctorSays(texts ...string) string {
	r.t.Helper()
	_, out := runResilver(r.t, r.db3, "doctor", "--all")
	out = strings.Join(strings.Fields(out), " ")
	for _, text := range texts {
		if !strings.Contains(out, text) {
			r.t.Fatalf("doctor does not say %q: %s", text, out)
		}
	}
	return out
}

// checkDoctorDurability breaks the conditions of a lossless failover, and restores them with the
// statements that doctor prints.
func checkDoctorDurability(r *incidentRun) {
	timeout := r.sourceVariable("timeout")
	r.sql(r.db1, "SET GLOBAL "+timeout+"=500")
	r.sql(r.db2, "SET GLOBAL sync_binlog=0", "SET GLOBAL innodb_flush_log_at_trx_commit=2")
	for _, n := range r.Nodes[1:] {
		r.sql(n, "SET GLOBAL "+semiSyncs[r.Engine()].replica+"=OFF", "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD")
	}
	r.pause(2 * time.Second)
	out := r.doctorSays("semi-sync has timed out on the primary db1", timeout+" is 500 on db1", "sync_binlog is 0 on db2", "innodb_flush_log_at_trx_commit is 2 on db2")
	if strings.Contains(out, losslessPromise) {
		r.t.Fatalf("doctor promises a lossless failover: %s", out)
	}
	for _, fix := range regexp.MustCompile("on (db.|each replica), run `(SET GLOBAL [^`]*)`").FindAllStringSubmatch(out, -1) {
		for _, n := range r.Nodes {
			if fix[1] == n.Name || fix[1] == "each replica" && n != r.db1 {
				r.sql(n, strings.Split(fix[2], "; ")...)
			}
		}
	}
	r.awaitLosslessPromise()

	if r.Engine() == lab.MariaDB {
		options, err := os.ReadFile(r.db2.OptionFile())
		must(r.t, err)
		r.restartWithOptions(r.db2, string(options)+"\n[mysqld]\ninit_rpl_role=SLAVE\n")
		r.doctorSays("init_rpl_role is SLAVE on db2")
		r.restartWithOptions(r.db2, string(options))
		r.awaitLosslessPromise()
	}
}

func (r *incidentRun) awaitLosslessPromise() {
	r.t.Helper()
	must(r.t, lab.WaitFor(r.ctx, time.Minute, "doctor to promise a lossless failover", func(context.Context) (bool, string) {
		out := r.doctorSays()
		return strings.Contains(out, losslessPromise), out
	}))
}

func (r *incidentRun) restartWithOptions(n *lab.Node, options string) {
	r.t.Helper()
	must(r.t, n.StopServer(r.ctx))
	must(r.t, os.WriteFile(n.OptionFile(), []byte(options), 0o600))
	must(r.t, n.StartServer(r.ctx))
	must(r.t, n.WaitReplicating(r.ctx, time.Minute))
}

// connectAs keeps a TCP session of the user open on a node. The password is the user's name.
func (r *incidentRun) connectAs(n *lab.Node, user string) {
	r.t.Helper()
	conf := mysql.NewConfig()
	conf.User, conf.Passwd, conf.Net = user, user, "tcp"
	for i, address := range r.Addresses() {
		if r.Nodes[i] == n {
			conf.Addr = address
		}
	}
	conf.DialFunc = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = r.db3.InNetworkNamespace(func() error {
			conn, err = new(net.Dialer).DialContext(ctx, network, address)
			return err
		})
		return conn, err
	}
	connector, err := mysql.NewConnector(conf)
	must(r.t, err)
	db := sql.OpenDB(connector)
	r.t.Cleanup(func() { _ = db.Close() })
	must(r.t, db.PingContext(r.ctx))
}

// switchWithPrivilegedClients cannot be made safe, so doctor and switch must name the accounts at
// once, with a fix that works. The account "reader" has only a harmless role.
func switchWithPrivilegedClients(r *incidentRun) {
	users := []string{"app's", "job", "reader"}
	for _, user := range users {
		r.sql(r.db1, fmt.Sprintf("CREATE USER %[1]s IDENTIFIED BY %[1]s", quote.Literal(user)))
		r.connectAs(r.db1, user)
	}
	r.sql(r.db1, `GRANT ALL ON *.* TO 'app\'s'`, "CREATE ROLE dba, jobs, reports", "GRANT ALL ON *.* TO dba", "GRANT dba TO jobs", "GRANT jobs TO job",
		"GRANT SELECT ON *.* TO reports", "GRANT reports TO reader")
	const accounts = `: 'app\'s'@'%', 'job'@'%' via role 'dba'. `
	fix := []string{`REVOKE READ_ONLY ADMIN ON *.* FROM 'app\'s'@'%';`, "REVOKE READ_ONLY ADMIN ON *.* FROM 'dba';"}
	r.doctorSays("connected to db1"+accounts, strings.Join(fix, " "))
	for _, args := range [][]string{{"switch", "db2", "--plan"}, {"switch", "db2"}} {
		if out := r.command(r.db3, args...); !strings.Contains(out, accounts) || !strings.Contains(out, strings.Join(fix, " ")) {
			r.t.Errorf("%v does not name the accounts and the fix: %s", args, out)
		}
	}

	for _, user := range users {
		r.connectAs(r.db1, user)
	}
	r.doctorSays("connected to db1"+accounts, "` on db2, then reconnect")
	r.sql(r.db2, fix...)
	must(r.t, lab.WaitFor(r.ctx, 30*time.Second, "the warning to end", func(context.Context) (bool, string) {
		out := r.doctorSays()
		return !strings.Contains(out, "read_only does not stop"), out
	}))
}
