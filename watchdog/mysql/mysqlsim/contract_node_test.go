package mysqlsim_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	driver "github.com/go-sql-driver/mysql"

	"resilver/config/secret"
	"resilver/watchdog/mysql"
	"resilver/watchdog/state"
)

// node is a server of a scenario, with the sidecar's view of it.
type node struct {
	*mysql.Server
	lab       *lab
	dir       string
	port      int
	process   process
	root, app *sql.DB // each statement has a session of its own
}

func (n *node) datadir() string { return filepath.Join(n.dir, "data") }
func (n *node) socket() string  { return filepath.Join(n.dir, "socket") }

func (n *node) open(user, password string) *sql.DB {
	conf := driver.NewConfig()
	conf.User, conf.Passwd, conf.Net, conf.Addr = user, password, "unix", n.socket()
	conf.Logger = &driver.NopLogger{}
	connector, err := driver.NewConnector(conf)
	n.lab.must(err)
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(-1)
	n.lab.Cleanup(func() { _ = db.Close() })
	return db
}

// sql translates a statement from MySQL's terms to the engine's.
func (l *lab) sql(text string) string {
	if l.isMySQL() {
		return text
	}
	return strings.NewReplacer("REPLICATION SOURCE", "MASTER", "SOURCE_", "MASTER_", "_source_", "_master_", "_replica_", "_slave_",
		"replica_net", "slave_net", " REPLICA ", " SLAVE ", "super_read_only", "read_only").Replace(text)
}

// session runs statements as root, and returns their session.
func (n *node) session(statements ...string) *sql.Conn {
	n.lab.Helper()
	conn, err := n.root.Conn(n.lab.Context())
	n.lab.must(err)
	n.lab.Cleanup(func() { _ = conn.Close() })
	for _, text := range statements {
		if _, err := conn.ExecContext(n.lab.Context(), n.lab.sql(text)); err != nil {
			n.lab.Fatalf("%s: %v", text, err)
		}
	}
	return conn
}

func (n *node) exec(statements ...string) {
	n.lab.Helper()
	n.lab.must(n.session(statements...).Close())
}

func (n *node) execUnlogged(statements ...string) {
	n.lab.Helper()
	n.exec(append([]string{"SET sql_log_bin = 0"}, statements...)...)
}

// lostConnection is the outcome of a statement that gets no reply.
const lostConnection = -1

// outcome returns 0 for success, the number of a server's error, or lostConnection.
func outcome(err error) int {
	if refusal, refused := errors.AsType[*driver.MySQLError](err); refused {
		return int(refusal.Number)
	}
	if err != nil {
		return lostConnection
	}
	return 0
}

// try runs a statement as root, and returns its outcome.
func (n *node) try(text string) int {
	_, err := n.root.ExecContext(n.lab.Context(), n.lab.sql(text))
	return outcome(err)
}

func insertSQL(id int) string { return fmt.Sprintf("INSERT INTO shop.t VALUES (%d, 0)", id) }

// startInsert inserts a row as an ordinary client, and delivers the outcome.
func (n *node) startInsert(id int) <-chan int {
	done := make(chan int, 1)
	go func() {
		_, err := n.app.ExecContext(n.lab.Context(), insertSQL(id))
		done <- outcome(err)
	}()
	return done
}

func (n *node) insert(ids ...int) {
	n.lab.Helper()
	for _, id := range ids {
		n.lab.ends("the insert", n.startInsert(id), 0)
	}
}

// column returns the values of a column of a query, separated by spaces. The name "" selects the last column.
func (n *node) column(name, query string) string {
	n.lab.Helper()
	rows, err := n.root.QueryContext(n.lab.Context(), n.lab.sql(query))
	n.lab.must(err)
	defer func() { _ = rows.Close() }()
	names, err := rows.Columns()
	n.lab.must(err)

	var values []string
	for rows.Next() {
		var value sql.NullString
		cells := make([]any, len(names))
		for i := range names {
			cells[i] = new(any)
			if names[i] == name || name == "" && i == len(names)-1 {
				cells[i] = &value
			}
		}
		n.lab.must(rows.Scan(cells...))
		values = append(values, value.String)
	}
	n.lab.must(rows.Err())
	return strings.Join(values, " ")
}

func (n *node) value(query string) string {
	n.lab.Helper()
	return n.column("", query)
}

func (n *node) rows() string { return n.value("SELECT id FROM shop.t ORDER BY id") }

func (n *node) probe() state.Observation {
	n.lab.Helper()
	var obs state.Observation
	for range 3 { // a restart leaves dead connections in the pool
		if obs = n.Observe(n.lab.Context()); obs.Reachable && len(obs.Unread) == 0 {
			return obs
		}
	}
	n.lab.Fatalf("probe: %s %v", obs.Err, obs.Unread)
	return obs
}

func (n *node) source() *state.SourceStatus {
	n.lab.Helper()
	obs := n.probe()
	if obs.Source() == nil {
		n.lab.Fatal("the server has no source")
	}
	return obs.Source()
}

// threads describes the I/O thread and the SQL thread, such as "yes no/1062".
func (n *node) threads() string {
	describe := func(t state.ThreadStatus) string {
		return strings.TrimSuffix(fmt.Sprintf("%s/%d", t.Running, t.Errno), "/0")
	}
	source := n.source()
	return describe(source.Receiver) + " " + describe(source.Applier)
}

func (n *node) executed() string  { return n.probe().Executed }
func (n *node) retrieved() string { return n.source().Retrieved }
func (n *node) waiting() int      { return n.probe().SemiSync.Waiting }

// gtids returns the set of the node's first transactions.
func (n *node) gtids(last int) string {
	obs := n.probe()
	switch {
	case !n.lab.isMySQL():
		return fmt.Sprintf("0-%d-%d", obs.ServerID, last)
	case last == 1:
		return obs.ServerUUID + ":1"
	}
	return fmt.Sprintf("%s:1-%d", obs.ServerUUID, last)
}

func (n *node) asSource() mysql.SourceConfig {
	return mysql.SourceConfig{
		Host: "127.0.0.1", Port: n.port, User: "repl", Password: secret.New(password),
		AutoPosition: true, GetSourcePublicKey: true, ConnectRetry: 1, RetryCount: 100,
	}
}

// replicate sets the node read-only and attaches it to a source.
func (n *node) replicate(source mysql.SourceConfig) {
	n.lab.Helper()
	n.exec("SET GLOBAL super_read_only = ON")
	n.lab.must(n.ReplicateFrom(n.lab.Context(), source))
}

// newPair returns a primary with row 1, and its replica.
func (l *lab) newPair() (primary, replica *node) {
	l.Helper()
	primary, replica = l.newNode(), l.newNode()
	replica.replicate(primary.asSource())
	primary.insert(1)
	becomes(l, "the replica's rows", replica.rows, "1")
	return primary, replica
}

// patience bounds the wait for something that must happen, and pause the wait for something that must not.
const patience = 15 * time.Second

func (l *lab) pause() {
	if l.real == nil {
		time.Sleep(50 * time.Millisecond)
	} else {
		time.Sleep(time.Second)
	}
}

func is[T comparable](l *lab, what string, got, want T) {
	l.Helper()
	if got != want {
		l.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func becomes[T comparable](l *lab, what string, get func() T, want T) {
	l.Helper()
	got := get()
	for deadline := time.Now().Add(patience); got != want && time.Now().Before(deadline); got = get() {
		time.Sleep(10 * time.Millisecond)
	}
	is(l, what, got, want)
}

func (l *lab) ends(what string, done <-chan int, want int) {
	l.Helper()
	select {
	case got := <-done:
		is(l, "the outcome of "+what, got, want)
	case <-time.After(patience):
		l.Errorf("%s does not end", what)
	}
}

func (l *lab) blocks(what string, done <-chan int) {
	l.Helper()
	l.pause()
	if len(done) > 0 {
		l.Fatalf("%s has ended with %d", what, <-done)
	}
}

func (l *lab) within(timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(l.Context(), timeout)
	l.Cleanup(cancel)
	return ctx
}
