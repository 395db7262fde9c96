//go:build proof

package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestProvision: a person has an empty node made a replica. It is refused on
// the primary, on a replica, and wherever the server holds something; what
// comes into it right before it is closed stays, and so does how open it was.
// The sidecar is killed in the swap, and the node is a replica all the same.
func TestProvision(t *testing.T) { onEngines(t, provision) }

func provision(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.errant": "archive"})
	n := c.Node(3)
	provisionMistakes(t, c)
	stopLoad := underLoad(t, c)
	refusesProvision(t, c.Node(1), "replicate from")
	refusesProvision(t, n, "rebuild a replica without --provision")

	must(t, n.Empty(t.Context()))
	open := opened(t, n)
	provisionable(t, n)
	before := identityOf(t, n)
	refusesWhatItHolds(t, n)
	madeMeanwhile(t, n, "stop.begin", 1, open, func() string {
		dirty(t, n, "CREATE USER ann@'%'")
		return "DROP USER ann@'%'"
	}, "account ann@%")
	madeMeanwhile(t, n, "stop.closing", 2, open, func() string {
		dirty(t, n, "CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)", "INSERT INTO shop.orders VALUES (1)")
		return "DROP DATABASE shop"
	}, "table shop.orders")
	madeMeanwhile(t, n, "stop.closing", 3, open, func() string {
		must(t, n.SQL(t.Context(), onEmpty(n, "SET SESSION sql_log_bin=1", "CREATE DATABASE shop")...))
		return "DROP DATABASE shop"
	}, ownGTID(before))
	forget(t, n)
	provisionKilled(t, c, n, "stop.closed", 4, open)
	provisionSpoilt(t, n, 5, open)
	before.untouched(t, n)
	quiet(t, c, 5, brokenFor+time.Second) // by policy nothing is done to it

	killedProvisioning(t, n, before)
	provisionedAtOnce(t, c, n)
	stopLoad()
	equal(t, c)
	if code, said := resilver(t, n, "plan", "--rollback"); code != 0 || !strings.Contains(said, "is from an empty server with no replication source") {
		t.Errorf("plan --rollback: exit code %d: %s", code, said)
	}
}

// provisionMistakes: what cannot be meant is told in one line.
func provisionMistakes(t *testing.T, c *lab.Cluster) {
	t.Helper()
	n := c.Node(2)
	mistakes := [][]string{{"rebuild", "--provision", "--wipe-first"}, {"rebuild", "--provision", "--rollback"}, {"plan", "--provision", "--rollback"}, {"plan", "--provision", "--wipe-first"},
		{"drill", "--provision"}, {"rollback", "--provision"}, {"rebuild", "--provision", "--override", "provision"}}
	for _, args := range mistakes {
		code, said := resilver(t, n, args...)
		if code != 2 || strings.Count(strings.TrimSpace(said), "\n") > 0 {
			t.Errorf("resilver %v: exit code %d: %s", args, code, said)
		}
		t.Logf("resilver %v: %s", args, said)
	}
}

// opened opens the empty server to writers where it may be: MariaDB's must be
// read-only by its option files, or nothing would close the rebuilt one.
func opened(t *testing.T, n *lab.Node) map[string]string {
	t.Helper()
	if n.Engine() == lab.MariaDB {
		return replicaDoors
	}
	must(t, n.SQL(t.Context(), "SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"))
	return primaryDoors
}

// onEmpty are statements of a person at an empty server, open or not.
func onEmpty(n *lab.Node, statements ...string) []string {
	return slices.Concat([]string{"SET SESSION sql_log_bin=0"}, statements)
}

// dirty makes something on an empty server, without a trace in its binary log.
func dirty(t *testing.T, n *lab.Node, statements ...string) {
	t.Helper()
	must(t, n.SQL(t.Context(), onEmpty(n, statements...)...))
}

// provisionable waits until the node's plan would provision it.
func provisionable(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to be ready to be provisioned", func(ctx context.Context) (bool, string) {
		var plan admin.Plan
		if err := n.Ask(ctx, &plan, "plan", "--provision"); err != nil {
			return false, err.Error()
		}
		return plan.WouldAct, fmt.Sprint(model.Failing(plan.Guards))
	}))
}

// provisionNow asks for it, however many rebuilds there were just now.
var provisionNow = []string{"rebuild", "--provision", "--override", "cooldown", "--override", "breaker", "--override", "budget-node", "--override", "budget-cluster"}

// refusesProvision checks that it is refused for that, and nothing was touched.
func refusesProvision(t *testing.T, n *lab.Node, why string) {
	t.Helper()
	dir, pid := statOf(t, n), n.PID(lab.Mysqld)
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to refuse for "+why, func(context.Context) (bool, string) {
		code, said := resilver(t, n, provisionNow...)
		return code == 3 && strings.Contains(said, "provision") && strings.Contains(said, why), said
	}))
	if now := statOf(t, n); now != dir || n.PID(lab.Mysqld) != pid {
		t.Fatalf("%s: refused for %s, and its data were touched", n.Name, why)
	}
}

// refusesWhatItHolds: whatever a person makes on the empty server is no.
func refusesWhatItHolds(t *testing.T, n *lab.Node) {
	t.Helper()
	for _, made := range []struct{ make, why, drop string }{
		{"CREATE DATABASE shop", "schema shop", "DROP DATABASE shop"},
		{"CREATE TABLE mysql.mine (id INT PRIMARY KEY)", "table mysql.mine", "DROP TABLE mysql.mine"},
		{"CREATE USER ann@localhost", "account ann@localhost", "DROP USER ann@localhost"},
		{"CREATE USER resilver@'%'", "account resilver@%", "DROP USER resilver@'%'"},
	} {
		dirty(t, n, made.make)
		refusesProvision(t, n, made.why)
		dirty(t, n, made.drop)
	}
	must(t, n.SQL(t.Context(), "CREATE DATABASE shop", "DROP DATABASE shop"))
	refusesProvision(t, n, "errant transactions (if they are not needed")
	forget(t, n)
	provisionable(t, n)
}

// forget has the empty server forget its own transactions.
func forget(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, n.ResetLogs(t.Context()))
}

// madeMeanwhile: a person makes something while the rebuild is about to close
// the server. It is given up, says why, and all is as it was.
func madeMeanwhile(t *testing.T, n *lab.Node, point string, rebuilds int, open map[string]string, make func() (undo string), why string) {
	t.Helper()
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, point+"=wait:"+gate)
	provisionable(t, n)
	cli(t, n, 0, provisionNow...)
	reached(t, gate)
	undo := make()
	must(t, os.WriteFile(gate, nil, 0o644))
	waitsInVain(t, n, rebuilds, why)
	r := ended(t, n, rebuilds, time.Minute)
	asItWas(t, n, before, pid, open)
	if strings.Contains(undo, "shop") {
		rows, err := n.Rows(t.Context(), "SHOW DATABASES LIKE 'shop'")
		must(t, err)
		if len(rows) != 1 {
			t.Fatalf("%s: what was made meanwhile is gone", n.Name)
		}
	}
	if r.Archive != nil || exists(filepath.Join(areaOf(t, n), "new")) {
		t.Errorf("%s: left behind: archive %v, or a copy", n.Name, r.Archive)
	}
	dirty(t, n, undo)
}

// asItWas: the same server on its own data, without a source, and as open as it
// was.
func asItWas(t *testing.T, n *lab.Node, before identity, pid int, open map[string]string) {
	t.Helper()
	settled(t, n)
	before.untouched(t, n)
	doors(t, n, open)
	letBe(t, n)
	if now := n.PID(lab.Mysqld); now != pid {
		t.Errorf("%s: mysqld is process %d, it was %d", n.Name, now, pid)
	}
	status, err := n.Replica(t.Context())
	must(t, err)
	if status != nil {
		t.Errorf("%s: it has a source: %v", n.Name, status)
	}
}

// provisionKilled: the sidecar dies with the server closed, and opens it when it
// is started again.
func provisionKilled(t *testing.T, c *lab.Cluster, n *lab.Node, point string, rebuilds int, open map[string]string) {
	t.Helper()
	before, pid := identityOf(t, n), n.PID(lab.Mysqld)
	restartWith(t, n, point+"=kill")
	provisionable(t, n)
	cli(t, n, 0, provisionNow...)
	died(t, n)
	cli(t, c.Node(1), 0, "pause", "--reason", "so that its copy waits")
	n.Env()
	must(t, n.StartSidecar())
	waitsInVain(t, n, rebuilds, "the sidecar exited")
	cli(t, n, 0, "resume")
	asItWas(t, n, before, pid, open)
}

// provisionSpoilt: the copy does not come up once it is in the place of the
// empty data. They are in service again, as open as they were, whatever the
// option files say.
func provisionSpoilt(t *testing.T, n *lab.Node, rebuilds int, open map[string]string) {
	t.Helper()
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "swap.exchanged=wait:"+gate)
	provisionable(t, n)
	cli(t, n, 0, provisionNow...)
	reached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, vital[n.Engine()]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := ended(t, n, rebuilds, 3*time.Minute)
	if r.Outcome != model.RolledBack {
		t.Fatalf("spoilt copy: outcome %s: %s", r.Outcome, r.Error)
	}
	asItWas(t, n, before, n.PID(lab.Mysqld), open)
	cli(t, n, 0, "ack")
}

// killedProvisioning: the sidecar dies right after the exchange.
func killedProvisioning(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	restartWith(t, n, "swap.exchanged=kill")
	provisionable(t, n)
	cli(t, n, 0, provisionNow...)
	died(t, n)
	notRunning(t, n)
	n.Env()
	must(t, n.StartSidecar())
	r := healed(t, n, 6)
	settled(t, n)
	isReplica(t, n, before)
	quarantined(t, n, before, r.ID)
}

// isReplica: who it was, and a replica of the primary by the configured account.
func isReplica(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	now := identityOf(t, n)
	if now.data == before.data || now.uuid != before.uuid || now.serverID != before.serverID {
		t.Errorf("%s: it was %+v, it is %+v", n.Name, before, now)
	}
	owned(t, n.Datadir, before.uid, before.gid)
	doors(t, n, replicaDoors)
	status, err := n.Replica(t.Context())
	must(t, err)
	if status["Source_User"] != "repl" || status["Auto_Position"] != "1" && status["Using_Gtid"] != "Slave_Pos" {
		t.Errorf("%s: its source is %v", n.Name, status)
	}
	if tls := map[string]string{lab.MySQL: "Yes", lab.MariaDB: "No"}[n.Engine()]; status["Source_SSL_Allowed"] != tls { // the lab's MariaDB offers none
		t.Errorf("%s: TLS %s, want %s", n.Name, status["Source_SSL_Allowed"], tls)
	}
}

// provisionedAtOnce: nobody is killed, and the server was never open.
func provisionedAtOnce(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.Empty(t.Context()))
	provisionable(t, n)
	before := identityOf(t, n)
	closed := neverWritable(t, n)
	if code, said := resilver(t, n, slices.Concat(provisionNow, []string{"--follow"})...); code != 0 {
		t.Errorf("rebuild --provision --follow: exit code %d: %s", code, said)
	}
	r := healed(t, n, 7)
	settled(t, n)
	closed()
	isReplica(t, n, before)
	if r.By == "" || r.Trigger != state.TriggerManual {
		t.Errorf("by %q, trigger %s", r.By, r.Trigger)
	}
	together(t, c)
	refusesProvision(t, n, "rebuild a replica without --provision")
}
