//go:build proof

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// externalSourceIncidents have a primary that replicates from a server outside the cluster. That server is a second
// lab, which is reachable only on the loopback network.
var externalSourceIncidents = []incident{
	{
		name:     "external-source-healing-and-restart",
		loopback: true,
		policy:   map[string]string{"policy.broken_for": "5s", "policy.failover_after": "1m", "policy.failover_after_crash": lab.Omitted},
		event:    healAndRestartWithFeed,
		want:     outcome{downtime: restartDowntime},
	},
	{
		name:     "external-source-failover",
		loopback: true,
		event:    failOverWithFeed,
		want:     outcome{newPrimary: true, downtime: failoverDowntime},
	},
}

// feed is a server outside the cluster.
type feed struct {
	*incidentRun
	server *lab.Node
	rows   int
}

func startFeed(r *incidentRun) *feed {
	dir, err := lab.NewDir("feed")
	must(r.t, err)
	release, err := lab.StartCleanupProcess(dir)
	must(r.t, err)
	r.t.Cleanup(func() { must(r.t, release()) })

	outside, err := lab.Up(r.ctx, lab.Options{
		Engine: r.Engine(), Nodes: 1, Dir: dir, DataMB: 1, PoolMB: 32, Out: logWriter{r.t},
		MysqldOptions: []string{"server_id=99", "loose_gtid_domain_id=9"},
	})
	must(r.t, err)
	r.t.Cleanup(func() { must(r.t, outside.Close()) })

	f := &feed{incidentRun: r, server: outside.Node(1)}
	r.sql(f.server, "CREATE USER feed IDENTIFIED BY 'feed'", "GRANT REPLICATION SLAVE ON *.* TO feed")
	must(r.t, f.server.ResetLogs(r.ctx))
	r.sql(f.server, "CREATE DATABASE feed", "CREATE TABLE feed.t (id INT PRIMARY KEY)")

	f.attach(r.db1)
	f.writeAndAwait(r.db2)
	return f
}

// attach runs the statements of docs/external-source.md.
func (f *feed) attach(primary *lab.Node) {
	change := "CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_PORT=%d, SOURCE_USER='feed', SOURCE_PASSWORD='feed', " +
		"SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1 FOR CHANNEL 'old'"
	start := "START REPLICA FOR CHANNEL 'old'"
	if f.Engine() == lab.MariaDB {
		change = "CHANGE MASTER 'old' TO MASTER_HOST='%s', MASTER_PORT=%d, MASTER_USER='feed', MASTER_PASSWORD='feed', MASTER_USE_GTID=slave_pos"
		start = "START REPLICA 'old'"
	}
	f.sql(primary, fmt.Sprintf(change, f.server.Address, f.server.Port), start)
}

// writeAndAwait adds a row on the external server, and waits until a node has all of them. One that was just rebuilt
// first has to apply the clients' commits since its clone.
func (f *feed) writeAndAwait(n *lab.Node) {
	f.t.Helper()
	f.rows++
	f.sql(f.server, fmt.Sprintf("INSERT INTO feed.t VALUES (%d)", f.rows))
	must(f.t, lab.WaitFor(f.ctx, recoveryLimit, "the external rows to reach "+n.Name, func(ctx context.Context) (bool, string) {
		count, err := n.QueryValue(ctx, "SELECT COUNT(*) FROM feed.t")
		return count == fmt.Sprint(f.rows), fmt.Sprint(count, err)
	}))
}

// end removes the channel, which must end the warning.
func (f *feed) end(primary *lab.Node) {
	if f.Engine() == lab.MariaDB {
		f.sql(primary, "STOP REPLICA 'old'", "RESET REPLICA 'old' ALL")
	} else {
		f.sql(primary, "STOP REPLICA", "RESET REPLICA ALL")
	}
	awaitStatusText(f.t, f.db2, "HEALTHY")
}

func healAndRestartWithFeed(r *incidentRun) {
	f := startFeed(r)
	injectFault(r.t, r.Cluster, r.db2, "row-missing")
	awaitRepair(r.t, r.db2, 1)

	r.command(r.db3, "rebuild", "--from", "db1", "--follow")
	f.writeAndAwait(r.db3)
	awaitStatusText(r.t, r.db2, "will not move to a new primary")
	r.requireRefusal("that channel would not move", "switch")

	r.addOptions(r.db1, "skip_slave_start=ON")
	r.crashAndRestart(r.db1)
	r.awaitCommits(false)
	f.writeAndAwait(r.db2)
	f.end(r.db1)
}

func failOverWithFeed(r *incidentRun) {
	f := startFeed(r)
	r.pause(3 * time.Second) // the sidecar sees the channel
	primaryDies(r)
	primary := r.awaitCommits(true)

	// mysqld resumes the channel before its sidecar is back.
	must(r.t, r.db1.StartServer(r.ctx))
	f.writeAndAwait(r.db1)
	must(r.t, r.db1.StartSidecar())
	awaitStatusText(r.t, primary, "outside the cluster, up to binlog.000001:")
	awaitHealthCheck(r.t, r.db1, "/replica", http.StatusServiceUnavailable, "")

	r.awaitCondition(r.db1, state.ErrantTransactions)
	r.t.Log(r.command(r.db1, "rejoin", "--follow"))
	r.awaitCondition(r.db1, state.ExternalSourceRemoved)
	saved, err := os.ReadFile(statedir.ExternalSourceFile.In(r.db1.StateDir()))
	must(r.t, err)
	r.t.Logf("db1 has saved %s", saved)

	f.attach(primary)
	f.writeAndAwait(r.db1)
	r.awaitCondition(primary, state.ExternalSource)
	r.pause(3 * time.Second) // db1 learns that from gossip
	f.end(primary)
}
