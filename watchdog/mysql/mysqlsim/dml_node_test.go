package mysqlsim_test

import (
	"database/sql"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/mysqlsim"
)

// dataNode is a simulated server that fails the test on anything that it does not model.
type dataNode struct {
	t       *testing.T
	engine  mysqlsim.Engine
	dir     string
	port    int
	root    *sql.DB       // has one session
	product *mysql.Server // has the privileges that `resilver grants` prints
}

func forDataEngines(t *testing.T, test func(*testing.T, mysqlsim.Engine)) {
	t.Helper()
	for _, engine := range []mysqlsim.Engine{mysqlsim.MySQL, mysqlsim.MariaDB} {
		t.Run(string(engine), func(t *testing.T) { test(t, engine) })
	}
}

func startDataNode(t *testing.T, engine mysqlsim.Engine, serverID int) *dataNode {
	t.Helper()
	n := &dataNode{t: t, engine: engine}
	var err error
	n.dir, err = os.MkdirTemp("", "mysqlsim") // t.TempDir may be too long for a socket
	n.check(err)
	t.Cleanup(func() { n.check(os.RemoveAll(n.dir)) })

	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	n.check(err)
	n.port = listener.Addr().(*net.TCPAddr).Port
	n.check(listener.Close())

	datadir, socket := filepath.Join(n.dir, "data"), filepath.Join(n.dir, "socket")
	n.check(mysqlsim.Initialize(engine, datadir))
	server, err := mysqlsim.Start(engine, []string{
		"--datadir=" + datadir, "--socket=" + socket, "--bind-address=127.0.0.1", fmt.Sprint("--port=", n.port),
		fmt.Sprint("--server-id=", serverID), "--log-bin=binlog", "--binlog-format=ROW", "--log-slave-updates",
	}, mysqlsim.Hooks{Unknown: func(text string, err error) { t.Errorf("%v: %.300s", err, text) }})
	n.check(err)
	t.Cleanup(server.Kill)

	n.root, err = sql.Open("mysql", "root@unix("+socket+")/")
	n.check(err)
	n.root.SetMaxOpenConns(1)
	t.Cleanup(func() { _ = n.root.Close() })

	password := secret.New("password")
	n.grant(mysql.GrantsOptions{Account: mysql.AccountSidecar, Name: "resilver", Password: password, Repair: true})
	n.product, err = mysql.Open(mysql.Options{
		Socket: socket, User: "resilver", Passwords: func() []secret.Secret { return []secret.Secret{password} },
		Timeout: 10 * time.Second, Logger: slog.New(slog.DiscardHandler),
	})
	n.check(err)
	t.Cleanup(func() { _ = n.product.Disconnect() })
	return n
}

func (n *dataNode) check(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *dataNode) exec(statements ...string) {
	n.t.Helper()
	for _, text := range statements {
		if _, err := n.root.ExecContext(n.t.Context(), text); err != nil {
			n.t.Fatalf("%s: %v", text, err)
		}
	}
}

func (n *dataNode) execUnlogged(statements ...string) {
	n.t.Helper()
	n.exec("SET sql_log_bin = 0")
	n.exec(statements...)
	n.exec("SET sql_log_bin = 1")
}

func (n *dataNode) grant(options mysql.GrantsOptions) {
	n.t.Helper()
	options.Flavor = strings.ToLower(string(n.engine))
	statements, err := mysql.Grants(options)
	n.check(err)
	n.execUnlogged(statements...)
}

// contents returns the rows of shop.t as "id:v,id:v".
func (n *dataNode) contents() string {
	n.t.Helper()
	var text string
	n.check(n.root.QueryRowContext(n.t.Context(), "SELECT IFNULL(GROUP_CONCAT(CONCAT(id, ':', v)), '') FROM shop.t").Scan(&text))
	return text
}

func (n *dataNode) executed() string {
	n.t.Helper()
	set, err := n.product.ExecutedGTIDs(n.t.Context())
	n.check(err)
	return set
}

// startReplica starts a replica, and waits until it has caught up.
func (n *dataNode) startReplica() *dataNode {
	n.t.Helper()
	n.execUnlogged("CREATE USER repl@'%' IDENTIFIED BY 'password'", "GRANT REPLICATION SLAVE ON *.* TO repl@'%'")
	replica := startDataNode(n.t, n.engine, 2)
	n.check(replica.product.SetReadOnly(n.t.Context(), true))
	n.check(replica.product.ReplicateFrom(n.t.Context(), mysql.SourceConfig{
		Host: "127.0.0.1", Port: n.port, User: "repl", Password: secret.New("password"), AutoPosition: true, GetSourcePublicKey: true,
	}))
	replica.catchUpWith(n)
	return replica
}

// catchUpWith waits for the source's GTIDs and rows. MariaDB reports a GTID before it commits the rows.
func (n *dataNode) catchUpWith(source *dataNode) {
	n.t.Helper()
	n.await("the source's rows", func() bool { return n.executed() == source.executed() && n.contents() == source.contents() })
}

// drift changes the rows of a read-only server without a GTID.
func (n *dataNode) drift(statements ...string) {
	n.t.Helper()
	n.exec("SET GLOBAL read_only = OFF")
	n.execUnlogged(statements...)
	n.check(n.product.SetReadOnly(n.t.Context(), true))
}

func (n *dataNode) awaitApplierError() (errno int) {
	n.t.Helper()
	n.await("an applier error", func() bool {
		sources, err := n.product.Sources(n.t.Context())
		n.check(err)
		errno = sources[0].Applier.Errno
		return errno != 0
	})
	return errno
}

func (n *dataNode) await(what string, holds func() bool) {
	n.t.Helper()
	for deadline := time.Now().Add(10 * time.Second); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			n.t.Fatalf("timed out waiting for %s", what)
		}
	}
}
