//go:build proof

package e2e

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/workload"
)

// controlReplica is a replica without a sidecar. It applies transactions only on request, and cannot go back.
type controlReplica struct{ *lab.Node }

// startControlReplica starts a server with the data that the primary's lab began with, which must be 1 MB.
func startControlReplica(t *testing.T, primary *lab.Node) controlReplica {
	t.Helper()
	must(t, primary.ExecSQL(t.Context(), "CREATE USER control IDENTIFIED BY 'control'", "GRANT REPLICATION SLAVE ON *.* TO control"))

	n := upIdle(t, lab.Options{Engine: primary.Engine(), Nodes: 1, DataMB: 1,
		MysqldOptions: []string{"server_id=100", "sync_binlog=0", "innodb_flush_log_at_trx_commit=0"}}).Node(1)
	must(t, n.ExecSQL(t.Context(), "DROP USER repl")) // the primary's log creates it
	must(t, n.ResetLogs(t.Context()))

	change := "CHANGE REPLICATION SOURCE TO SOURCE_HOST='%s', SOURCE_PORT=%d, SOURCE_USER='control', SOURCE_PASSWORD='control', " +
		"SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1"
	if n.Engine() == lab.MariaDB {
		change = "CHANGE MASTER TO MASTER_HOST='%s', MASTER_PORT=%d, MASTER_USER='control', MASTER_PASSWORD='control', MASTER_USE_GTID=slave_pos"
	}
	must(t, n.ExecSQL(t.Context(), fmt.Sprintf(change, primary.Address, primary.Port)))
	return controlReplica{n}
}

// contentsAt applies the transactions up to a GTID position, and describes the result.
func (c controlReplica) contentsAt(t *testing.T, position string) workload.Contents {
	t.Helper()
	until := "SQL_AFTER_GTIDS"
	if c.Engine() == lab.MariaDB {
		until = "master_gtid_pos"
	}
	must(t, c.ExecSQL(t.Context(), fmt.Sprintf("START REPLICA UNTIL %s='%s'", until, position)))
	must(t, c.WaitExecuted(t.Context(), position, 3*time.Minute))
	must(t, c.ExecSQL(t.Context(), "STOP REPLICA"))

	executed, err := c.ExecutedGTIDs(t.Context())
	must(t, err)
	if executed != position {
		t.Fatalf("the control is at %s, want %s", executed, position)
	}
	return contentsOf(t, openAsRoot(t, c.Node))
}

func openAsRoot(t *testing.T, n *lab.Node) *sql.DB {
	t.Helper()
	db, err := lab.OpenSocket(n.Socket, rootOf(t, n))
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func contentsOf(t *testing.T, db *sql.DB) workload.Contents {
	t.Helper()
	contents, err := workload.Describe(t.Context(), db)
	must(t, err)
	return contents
}

var clientLoginPattern = regexp.MustCompile(`socket="(.+)"\nuser=(.+)\npassword=(.+)\n`)

// restoredContents restores into a new directory, and describes what the login of `restore --serve` sees there.
func restoredContents(t *testing.T, c *lab.Cluster, args ...string) (contents workload.Contents, output string) {
	t.Helper()
	dir := filepath.Join(c.Dir, "restored")
	defer func() { must(t, os.RemoveAll(dir)) }()
	output, stop := serveRestored(t, c, c.Node(2), append(args, "--to", dir)...)
	defer stop()

	login := clientLoginPattern.FindStringSubmatch(readFileOrError(filepath.Join(serveHomePattern.FindString(output), "client.cnf")))
	if login == nil {
		t.Fatal("client.cnf has no login")
	}
	conf := mysql.NewConfig()
	conf.Net, conf.Addr, conf.User, conf.Passwd = "unix", login[1], login[2], login[3]
	connector, err := mysql.NewConnector(conf)
	must(t, err)
	db := sql.OpenDB(connector)
	defer db.Close()

	return contentsOf(t, db), output
}

func checkSameContents(t *testing.T, what string, got, control workload.Contents) {
	t.Helper()
	for _, difference := range got.Differences(control) {
		t.Errorf("%s differs from the control: %s", what, difference)
	}
	t.Logf("%s: compared %d definitions and results", what, len(control))
}
