//go:build proxysql

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestProxySQL is `make proxysql`. The steps share one cluster, and each leaves it healthy. The engines run one after
// the other, so that they do not disturb each other's figures.
func TestProxySQL(t *testing.T) {
	must(t, lab.FindProxySQL())

	steps := []struct {
		name string
		run  func(*proxyLab, *testing.T)
	}{
		{"switchovers", (*proxyLab).switchovers},
		{"auto-increment", (*proxyLab).autoIncrement},
		{"prepared-statements", (*proxyLab).preparedStatements},
		{"aborted-switchover", (*proxyLab).abortedSwitchover},
		{"restart-during-drain", (*proxyLab).restartDuringDrain},
		{"proxysql-restart", (*proxyLab).proxyRestart},
		{"broken-replica", (*proxyLab).brokenReplica},
		{"sidecars-unreachable", (*proxyLab).sidecarsUnreachable},
		{"replication-hostgroups", (*proxyLab).replicationHostgroups},
		{"missing-row", (*proxyLab).missingRow},
		{"killed-primary", (*proxyLab).killedPrimary},
		{"frozen-primary", (*proxyLab).frozenPrimary},
	}
	for _, engine := range lab.Engines() {
		t.Run(engine, func(t *testing.T) {
			l := upWithProxySQL(t, engine)
			before := l.operatorData(t)

			for _, step := range steps {
				if !t.Run(step.name, func(t *testing.T) { step.run(l, t); l.awaitHealthy(t) }) {
					return
				}
			}

			if after := l.operatorData(t); after != before {
				t.Errorf("the operator's rows and columns changed from\n%s\nto\n%s", before, after)
			}
			l.app.Stop()
			missing, err := l.primary(t).MissingRows(t.Context(), l.app.Commits())
			must(t, err)
			if len(missing) > 0 {
				t.Errorf("%d acknowledged rows are missing, the first is %+v", len(missing), missing[0])
			}
			t.Logf("%s through ProxySQL: %d rows acknowledged, %d missing", engine, len(l.app.Commits()), len(missing))
		})
	}
}

// proxyLab is a cluster with automatic failover and managed semi-sync, to which an application writes through ProxySQL.
type proxyLab struct {
	*lab.Cluster
	proxy *lab.ProxySQL
	app   *lab.Application
}

func upWithProxySQL(t *testing.T, engine string) *proxyLab {
	ctx := t.Context()
	l := &proxyLab{Cluster: upWith(t, lab.Options{Engine: engine, NetworkNamespaces: true, DataMB: 1, PoolMB: 32, SidecarConfig: map[string]string{
		"policy.failover": "auto", "policy.semi_sync": "auto", "policy.open_primary": "auto", "policy.former_primary": "close",
		"policy.errant": "archive", "policy.errant_confirm": "2s", "policy.cooldown": "0s", "repair.max_rows": "1000",
		"policy.budget.node_per_day": "1000", "policy.budget.cluster_per_hour": "1000",
	}})}
	must(t, l.WaitRecordedAsPrimary(ctx, l.Node(1), time.Minute))

	page, err := os.ReadFile("../../../docs/proxysql.md")
	must(t, err)
	setupCommand, err := lab.ProxySQLSetupCommand(page)
	must(t, err)
	l.proxy, err = l.StartProxySQL(ctx, setupCommand)
	must(t, err)
	t.Cleanup(func() {
		must(t, l.proxy.Close())
		if t.Failed() {
			for _, path := range []string{l.proxy.ControllerLog(), l.proxy.ProxyLog()} {
				text, _ := os.ReadFile(path) // a missing log shows as empty
				t.Logf("=== the end of %s\n%s", path, text[max(0, len(text)-12000):])
			}
		}
	})

	// Add what resilver must leave alone: other columns, a server of the cluster in another hostgroup, and a foreign
	// server in the cluster's hostgroup. Nothing listens at the foreign address, which is within the lab's network.
	must(t, l.proxy.ExecAdmin(ctx,
		"UPDATE mysql_servers SET weight = 7, max_connections = 77, comment = 'of ' || hostname",
		fmt.Sprintf("INSERT INTO mysql_servers (hostgroup_id, hostname, port, status) VALUES (30, '%s', 3306, 'ONLINE'), (%d, '%[1]s', 3399, 'OFFLINE_SOFT')",
			l.Node(1).Address, lab.WriterHostgroup),
		"LOAD MYSQL SERVERS TO RUNTIME",
		"SAVE MYSQL SERVERS TO DISK"))
	l.awaitHealthy(t)

	l.app, err = l.StartApplication(ctx, l.proxy.Address)
	must(t, err)
	t.Cleanup(l.app.Stop)
	l.impactSince(t, time.Now())
	return l
}

func (l *proxyLab) switchovers(t *testing.T) {
	l.switchWithoutErrors(t, "switchover", 20)
}

// autoIncrement shows both that the optional setting works and that it is needed. A server reports an insert ID
// for an explicit value too, so the application needs no change.
func (l *proxyLab) autoIncrement(t *testing.T) {
	setDelay := func(statements int) {
		must(t, l.proxy.ExecAdmin(t.Context(), fmt.Sprint("SET mysql-auto_increment_delay_multiplex = ", statements),
			"LOAD MYSQL VARIABLES TO RUNTIME", "SAVE MYSQL VARIABLES TO DISK"))
	}
	must(t, l.primary(t).ExecSQL(t.Context(), "ALTER TABLE lab.writes MODIFY id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT"))
	setDelay(0)
	l.impactSince(t, time.Now())
	l.switchWithoutErrors(t, "switchover with AUTO_INCREMENT", 3)

	setDelay(5)
	defer setDelay(0)
	l.impactSince(t, time.Now())
	impact := l.switchOver(t)
	l.logImpacts(t, "switchover with AUTO_INCREMENT and the default delay", impact)
	if len(impact.Failures) == 0 {
		t.Error("ProxySQL's default caused no error: either the test does not exercise it, or the setting is no longer needed")
	}
}

// preparedStatements writes as JDBC applications do, with autocommit=0 and a statement that is prepared once.
func (l *proxyLab) preparedStatements(t *testing.T) {
	conn := l.connect(t)
	_, err := conn.ExecContext(t.Context(), "SET autocommit = 0")
	must(t, err)
	insert, err := conn.PrepareContext(t.Context(), "INSERT INTO lab.writes (id, sum, body) VALUES (?, 0, 'prepared')")
	must(t, err)
	defer insert.Close()

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	failure := make(chan error, 1)
	go func() {
		var err error
		for id := 1 << 30; err == nil && lab.Sleep(ctx, 20*time.Millisecond) == nil; id++ {
			if _, err = insert.ExecContext(t.Context(), id); err == nil {
				_, err = conn.ExecContext(t.Context(), "COMMIT")
			}
		}
		failure <- err
	}()

	l.switchWithoutErrors(t, "switchover with autocommit=0 and prepared statements", 3)
	stop()
	must(t, <-failure)
}

// abortedSwitchover holds a table lock, which keeps the primary from becoming read-only.
func (l *proxyLab) abortedSwitchover(t *testing.T) {
	primary := l.primary(t)
	drains := l.countInLog(t, "server drained")
	must(t, primary.ExecSQL(t.Context(), "CREATE TABLE lab.locked (id INT PRIMARY KEY)"))

	began := time.Now()
	must(t, primary.WithSession(t.Context(), func(ctx context.Context, conn *sql.Conn) error {
		if _, err := conn.ExecContext(ctx, "LOCK TABLES lab.locked WRITE"); err != nil {
			return err
		}
		if l.runSwitch(ctx, primary) == nil {
			return errors.New("the switchover succeeded despite the lock")
		}
		_, err := conn.ExecContext(ctx, "UNLOCK TABLES")
		return err
	}))

	l.requireNoErrors(t, "aborted switchover", l.impactSince(t, began))
	if l.countInLog(t, "server drained") == drains {
		t.Error("the switchover was aborted before the drain")
	}
	l.awaitOnline(t, lab.WriterHostgroup, primary.Name)
}

// restartDuringDrain keeps a drain open with a transaction, and meanwhile replaces `resilver proxysql`.
func (l *proxyLab) restartDuringDrain(t *testing.T) {
	tx, err := l.connect(t).BeginTx(t.Context(), nil)
	must(t, err)
	defer tx.Rollback()
	_, err = tx.Exec("INSERT INTO lab.writes (id, sum, body) VALUES (1 << 31, 0, 'open during the drain')")
	must(t, err)

	began := time.Now()
	primary := l.primary(t)
	switched := make(chan error, 1)
	go func() { switched <- l.runSwitch(t.Context(), primary) }()
	l.awaitOnline(t, lab.WriterHostgroup)

	must(t, l.proxy.StartController())
	must(t, lab.Sleep(t.Context(), 300*time.Millisecond))
	must(t, tx.Commit())
	must(t, <-switched)
	l.requireNoErrors(t, "switchover with a restart of resilver proxysql", l.impactSince(t, began))
}

func (l *proxyLab) proxyRestart(t *testing.T) {
	l.switchWithoutErrors(t, "switchover before a restart of ProxySQL", 1)
	var saved string
	must(t, l.proxy.Admin.QueryRow(fmt.Sprintf(
		"SELECT GROUP_CONCAT(hostname) FROM disk.mysql_servers WHERE hostgroup_id = %d AND status = 'ONLINE'", lab.WriterHostgroup)).Scan(&saved))
	if want := l.primary(t).Address; saved != want {
		t.Errorf("ProxySQL would start with the writer %s, want %s", saved, want)
	}

	must(t, l.proxy.StartProxy(t.Context()))
	l.impactSince(t, time.Now())
	l.switchWithoutErrors(t, "switchover after a restart of ProxySQL", 1)
}

// brokenReplica stops one replica and then the other. Semi-sync continues, because their I/O threads run.
func (l *proxyLab) brokenReplica(t *testing.T) {
	primary, replicas := l.primary(t), l.replicas(t)
	l.command(t, primary, "mode", "observe")

	must(t, replicas[0].ExecSQL(t.Context(), "STOP REPLICA SQL_THREAD"))
	began := time.Now()
	l.awaitOnline(t, lab.ReaderHostgroup, replicas[1].Name)
	t.Logf("%s through ProxySQL: a broken replica left the reader hostgroup after %.1f s", l.Engine(), time.Since(began).Seconds())

	must(t, replicas[1].ExecSQL(t.Context(), "STOP REPLICA SQL_THREAD"))
	l.awaitOnline(t, lab.ReaderHostgroup, primary.Name)

	for _, replica := range replicas {
		must(t, replica.ExecSQL(t.Context(), "START REPLICA SQL_THREAD"))
	}
	l.awaitOnline(t, lab.ReaderHostgroup, replicas[0].Name, replicas[1].Name)
	l.command(t, primary, "mode", "heal")
}

func (l *proxyLab) sidecarsUnreachable(t *testing.T) {
	changes := l.countInLog(t, "server status set")
	unreachable := l.countInLog(t, "sidecar unreachable")

	began := time.Now()
	must(t, l.proxy.BlockHealthChecks(t.Context()))
	must(t, lab.Sleep(t.Context(), 4*time.Second))
	if got := l.countInLog(t, "sidecar unreachable") - unreachable; got != len(l.Nodes) {
		t.Errorf("%d sidecars became unreachable, want all", got)
	}
	l.awaitHealthy(t)
	if got := l.countInLog(t, "server status set") - changes; got > 0 {
		t.Errorf("%d statuses changed", got)
	}

	must(t, l.RestoreNetwork(t.Context()))
	l.requireNoErrors(t, "all sidecars unreachable", l.impactSince(t, began))
}

// replicationHostgroups checks that the command in the refusal works.
func (l *proxyLab) replicationHostgroups(t *testing.T) {
	must(t, l.proxy.ExecAdmin(t.Context(), fmt.Sprintf(
		"INSERT INTO mysql_replication_hostgroups (writer_hostgroup, reader_hostgroup) VALUES (%d, %d)", lab.WriterHostgroup, lab.ReaderHostgroup)))

	var fix string
	must(t, lab.WaitFor(t.Context(), 10*time.Second, "the refusal", func(context.Context) (bool, string) {
		_, advice, _ := strings.Cut(l.controllerLog(t), "admin interface, run `")
		fix, _, _ = strings.Cut(advice, ";`")
		return fix != "", "it is not in the log"
	}))
	must(t, l.proxy.ExecAdmin(t.Context(), strings.Split(fix, ";")...))

	must(t, l.proxy.StartController())
	l.impactSince(t, time.Now())
	l.switchWithoutErrors(t, "switchover after the refusal", 1)
}

// missingRow relies on the final comparison, which shows that the new row has the columns of the server's other row.
func (l *proxyLab) missingRow(t *testing.T) {
	replica := l.replicas(t)[0]
	must(t, l.proxy.ExecAdmin(t.Context(),
		fmt.Sprintf("DELETE FROM mysql_servers WHERE hostgroup_id = %d AND hostname = '%s'", lab.ReaderHostgroup, replica.Address),
		"LOAD MYSQL SERVERS TO RUNTIME",
		"SAVE MYSQL SERVERS TO DISK"))
	l.awaitHealthy(t)

	l.switchWithoutErrors(t, "switchover with a recreated row", 1)
	var saved int
	must(t, l.proxy.Admin.QueryRow(fmt.Sprintf(
		"SELECT COUNT(*) FROM disk.mysql_servers WHERE hostgroup_id = %d AND hostname = '%s'", lab.ReaderHostgroup, replica.Address)).Scan(&saved))
	if saved != 1 {
		t.Error("the recreated row would be lost in a restart of ProxySQL")
	}
}

func (l *proxyLab) killedPrimary(t *testing.T) {
	primary := l.primary(t)
	began := time.Now()
	must(t, primary.KillAll())
	l.logImpacts(t, "killed primary", l.impactSince(t, began))
	must(t, primary.Start(t.Context()))
}

// frozenPrimary checks that a client without a timeout of its own is released from the former primary.
func (l *proxyLab) frozenPrimary(t *testing.T) {
	primary := l.primary(t)
	signalAll := func(signal syscall.Signal) {
		for _, program := range []lab.Program{lab.Sidecar, lab.Supervisor, lab.Mysqld} {
			must(t, primary.Signal(program, signal))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn := l.connect(t)
	_, err := conn.ExecContext(ctx, "BEGIN")
	must(t, err)

	began := time.Now()
	signalAll(syscall.SIGSTOP)
	defer signalAll(syscall.SIGCONT)
	_, err = conn.ExecContext(ctx, "SELECT COUNT(*) FROM lab.writes")
	if err == nil || ctx.Err() != nil {
		t.Errorf("a query on the frozen primary returned %v, want an error from ProxySQL", err)
	}
	t.Logf("%s through ProxySQL: a query on a frozen primary failed after %.1f s", l.Engine(), time.Since(began).Seconds())
	l.logImpacts(t, "frozen primary", l.impactSince(t, began))
}

func (l *proxyLab) switchWithoutErrors(t *testing.T, event string, times int) {
	t.Helper()
	var impacts lab.Impacts
	for range times {
		impacts = append(impacts, l.switchOver(t))
	}
	l.requireNoErrors(t, event, impacts...)
}

func (l *proxyLab) switchOver(t *testing.T) lab.Impact {
	t.Helper()
	l.awaitHealthy(t)
	primary := l.primary(t)
	began := time.Now()
	must(t, l.runSwitch(t.Context(), primary))
	return l.impactSince(t, began)
}

// runSwitch moves the primary role to the next node, so that all nodes take turns.
func (l *proxyLab) runSwitch(ctx context.Context, primary *lab.Node) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	next := l.Nodes[(slices.Index(l.Nodes, primary)+1)%len(l.Nodes)]
	stdout, stderr, code, err := primary.RunResilverOutput(ctx, "switch", next.Name)
	if err == nil && code != 0 {
		err = fmt.Errorf("resilver switch %s: exit code %d: %s%s", next.Name, code, stdout, stderr)
	}
	return err
}

func (l *proxyLab) command(t *testing.T, n *lab.Node, args ...string) {
	t.Helper()
	stdout, stderr, code, err := n.RunResilverOutput(t.Context(), args...)
	if err != nil || code != 0 {
		t.Fatalf("resilver %v: exit code %d, %v: %s%s", args, code, err, stdout, stderr)
	}
}

func (l *proxyLab) impactSince(t *testing.T, since time.Time) lab.Impact {
	t.Helper()
	impact, err := l.app.AwaitRecovery(t.Context(), since, time.Minute)
	must(t, err)
	return impact
}

func (l *proxyLab) logImpacts(t *testing.T, event string, impacts ...lab.Impact) {
	t.Helper()
	t.Logf("%s through ProxySQL: %s, %s", l.Engine(), event, lab.Impacts(impacts))
}

func (l *proxyLab) requireNoErrors(t *testing.T, event string, impacts ...lab.Impact) {
	t.Helper()
	l.logImpacts(t, event, impacts...)
	for i, impact := range impacts {
		if len(impact.Failures) > 0 {
			t.Errorf("%s %d: %d client errors, the first is %+v", event, i+1, len(impact.Failures), impact.Failures[0])
		}
	}
}

// awaitHealthy waits until a failover would be lossless, the primary is the writer, and the replicas are the readers.
func (l *proxyLab) awaitHealthy(t *testing.T) {
	t.Helper()
	primary, replicas := l.primary(t), l.replicas(t)
	must(t, primary.WaitReadyForLosslessFailover(t.Context(), 3*time.Minute))
	for _, replica := range replicas {
		awaitHealthyStatus(t, replica)
	}
	l.awaitOnline(t, lab.WriterHostgroup, primary.Name)
	l.awaitOnline(t, lab.ReaderHostgroup, replicas[0].Name, replicas[1].Name)
}

func (l *proxyLab) awaitOnline(t *testing.T, hostgroup int, want ...string) {
	t.Helper()
	what := fmt.Sprintf("hostgroup %d to consist of %v", hostgroup, want)
	must(t, lab.Poll(t.Context(), time.Minute, 20*time.Millisecond, what, func(ctx context.Context) (bool, string) {
		online, err := l.proxy.OnlineNodes(ctx, hostgroup)
		return err == nil && slices.Equal(online, want), fmt.Sprint(online, err)
	}))
}

// primary returns the node that ProxySQL and its own sidecar agree on.
func (l *proxyLab) primary(t *testing.T) (primary *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "one writer", func(ctx context.Context) (bool, string) {
		online, err := l.proxy.OnlineNodes(ctx, lab.WriterHostgroup)
		if err != nil || len(online) != 1 {
			return false, fmt.Sprint(online, err)
		}
		primary, err = l.NodeNamed(online[0])
		if err != nil {
			return false, err.Error()
		}
		status, err := primary.Status(ctx)
		return err == nil && status.Writes.Node == primary.Name, fmt.Sprintf("%+v, %v", status.Writes, err)
	}))
	return primary
}

func (l *proxyLab) replicas(t *testing.T) []*lab.Node {
	t.Helper()
	primary := l.primary(t)
	return slices.DeleteFunc(slices.Clone(l.Nodes), func(n *lab.Node) bool { return n == primary })
}

// connect opens one client connection through ProxySQL.
func (l *proxyLab) connect(t *testing.T) *sql.Conn {
	t.Helper()
	db, err := l.proxy.OpenClient()
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })

	conn, err := db.Conn(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// operatorData returns mysql_servers without the statuses that resilver manages.
func (l *proxyLab) operatorData(t *testing.T) (text string) {
	t.Helper()
	must(t, l.proxy.Admin.QueryRow(`SELECT GROUP_CONCAT(line, '; ') FROM (
		SELECT PRINTF('%d %s:%d %d %d %s %s', hostgroup_id, hostname, port, weight, max_connections, comment,
			CASE WHEN hostgroup_id = 30 OR port = 3399 THEN status ELSE '' END) AS line
		FROM mysql_servers ORDER BY line)`).Scan(&text))
	return text
}

func (l *proxyLab) controllerLog(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(l.proxy.ControllerLog())
	must(t, err)
	return string(text)
}

func (l *proxyLab) countInLog(t *testing.T, message string) int {
	t.Helper()
	return strings.Count(l.controllerLog(t), `msg="`+message+`"`)
}
