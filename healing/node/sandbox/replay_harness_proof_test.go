//go:build proof

package sandbox

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// replayCase is a primary, a backup of it, and the transactions since then.
type replayCase struct {
	maintenanceCase
	t       *testing.T
	args    []string // of the primary
	primary *mariaDBServer
	backup  string // its GTID set
	copies  int
}

func onBothPrimaries(t *testing.T, test func(*testing.T, *replayCase)) {
	onBothEngines(t, func(t *testing.T, c maintenanceCase) { test(t, &replayCase{maintenanceCase: c, t: t}) })
}

// pick returns the first value on MySQL, and the second on MariaDB.
func (c *replayCase) pick(onMySQL, onMariaDB string) string {
	if c.flavor() == "mysql" {
		return onMySQL
	}
	return onMariaDB
}

func (c *replayCase) primaryDir() string { return filepath.Join(c.options.StagingArea, "primary") }

// start starts the primary, which has one client session.
func (c *replayCase) start() {
	t, line, datadir := c.t, c.options.CommandLine, c.primaryDir()
	t.Helper()
	if c.primary == nil {
		c.copyOfClone(t, "primary")
	}
	m := &mariaDBServer{t: t, socket: datadir + ".sock"}
	args := slices.Concat((&Options{Paths: c.serveOptions(t).Paths}).minimalOptions(), []string{"--datadir=" + datadir, "--socket=" + m.socket,
		"--log-error=" + datadir + ".err", "--tmpdir=" + c.options.StagingArea, "--skip-networking", "--server-id=7", "--log-bin=db1-bin",
		"--performance-schema=OFF", "--event-scheduler=OFF", "--innodb-flush-log-at-trx-commit=0", "--sync-binlog=0", "--secure-file-priv=",
		"--max-allowed-packet=1G", "--binlog-format=ROW", "--log-bin-trust-function-creators"}, c.args)
	if c.flavor() == "mysql" {
		args = append(args, "--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--mysqlx=OFF")
	}

	m.cmd = exec.Command(line.Prefix[0], line.argv(args)[1:]...)
	m.cmd.Dir = "/"
	runtime.LockOSThread() // Pdeathsig fires when the forking thread exits
	t.Cleanup(runtime.UnlockOSThread)
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL, Credential: line.credential()}
	var err error
	m.db, err = sql.Open("mysql", c.root+"@unix("+m.socket+")/")
	check(t, err)
	m.db.SetMaxOpenConns(1)
	check(t, m.cmd.Start())
	t.Cleanup(m.kill)
	eventually(t, 2*time.Minute, "boot of the primary", func() bool { return ProbeSocket(t.Context(), m.socket) })
	c.primary = m
}

// takeBackup runs statements on a new primary, and then replaces the clone with a cold copy of it.
func (c *replayCase) takeBackup(statements ...string) {
	c.t.Helper()
	c.start()
	c.primary.exec("CREATE DATABASE shop", "USE shop", "CREATE TABLE t (i INT PRIMARY KEY AUTO_INCREMENT, v LONGTEXT)")
	c.primary.exec(statements...)
	c.backup = c.primary.read(c.executed)
	if c.flavor() == "mariadb" {
		c.newSession()
		c.primary.exec("SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
	}
	c.primary.shutdown()

	check(c.t, os.RemoveAll(c.options.Datadir))
	check(c.t, exec.Command("cp", "-a", c.primaryDir(), c.options.Datadir).Run())
	c.start()
	c.primary.exec("USE shop")
}

func (c *replayCase) newSession() {
	c.primary.db.SetMaxIdleConns(0)
	c.primary.db.SetMaxIdleConns(1)
	c.primary.exec("USE shop")
}

type testPiece struct {
	binlog.Piece
	gtid string // of its last transaction
	data []byte
}

// pieces is a [binlog.ReplaySource].
type pieces struct {
	list  []testPiece
	atEnd func() error // replaces io.EOF
}

func (p *pieces) Next(_ context.Context, w io.Writer) (binlog.Piece, error) {
	if len(p.list) == 0 {
		if p.atEnd != nil {
			return binlog.Piece{}, p.atEnd()
		}
		return binlog.Piece{}, io.EOF
	}
	next := p.list[0]
	p.list = p.list[1:]
	_, err := w.Write(next.data)
	return next.Piece, err
}

// archive returns the primary's transactions since the backup, in pieces of at most size.
func (c *replayCase) archive(size int) (list []testPiece) {
	t := c.t
	t.Helper()
	executed, err := gtidset.Parse(c.backup)
	check(t, err)
	logs := binlog.Logs{Datadir: c.primaryDir(), Index: "db1-bin.index", Basename: "db1-bin"}
	found, _, err := logs.Find(t.Context(), binlog.Query{
		Match:      func(gtid string) bool { old, _ := gtidset.Subset(gtid, c.backup); return !old },
		NoneBefore: func(string) (bool, error) { return false, nil },
	})
	check(t, err)

	for len(found) > 0 {
		n := 0
		for ; n < min(size, len(found)) && found[n].Format == found[0].Format; n++ {
			set, err := gtidset.Parse(found[n].GTID)
			check(t, err)
			executed = executed.Union(set)
		}
		var data bytes.Buffer
		check(t, binlog.Extract(&data, found[:n]))
		list = append(list, testPiece{binlog.Piece{Name: fmt.Sprint("piece ", len(list)+1), Executed: executed, Transactions: n},
			found[n-1].GTID, data.Bytes()[len(rowlog.Magic):]})
		found = found[n:]
	}
	return list
}

// unpack returns a new copy of the backup.
func (c *replayCase) unpack() string {
	c.copies++
	return c.copyOfClone(c.t, fmt.Sprint("unpacked", c.copies)).Datadir
}

// checkNothingLeft fails if the work directory has more than the error log.
func (c *replayCase) checkNothingLeft() {
	c.t.Helper()
	left, _ := filepath.Glob(filepath.Join(c.options.StagingArea, workDirName, roleReplay, "*"))
	if len(left) != 1 {
		c.t.Errorf("left in the work directory: %v", left)
	}
}

func rowsOf(t *testing.T, db *sql.DB, queries ...string) string {
	t.Helper()
	var text strings.Builder
	for _, query := range queries {
		rows, err := db.Query(query)
		check(t, err)
		columns, _ := rows.Columns()
		for rows.Next() {
			cells := make([]any, len(columns))
			for i := range cells {
				cells[i] = new(sql.NullString)
			}
			check(t, rows.Scan(cells...))
			for _, cell := range cells {
				text.WriteString(cell.(*sql.NullString).String + "|")
			}
			text.WriteString("\n")
		}
		check(t, rows.Err())
		check(t, rows.Close())
	}
	return text.String()
}

const shopRows = "SELECT i, LENGTH(v), SHA2(v, 256) FROM shop.t ORDER BY i"

// checkServed serves the data, and fails unless the queries give the expected rows.
func (c *replayCase) checkServed(o ServeOptions, datadir, want string, queries ...string) {
	t := c.t
	t.Helper()
	served, err := Serve(t.Context(), o, datadir)
	check(t, err)
	defer func() { _ = served.Kill() }()
	login, err := mysql.ReadClientOptions(served.ClientFile)
	check(t, err)
	db, err := sql.Open("mysql", login.User+":"+login.Password.Reveal()+"@unix("+login.Socket+")/")
	check(t, err)
	defer func() { _ = db.Close() }()

	if got := rowsOf(t, db, queries...); got != want {
		t.Errorf("restored:\n%swant:\n%s", got, want)
	}
	check(t, db.Close())
	check(t, served.Stop(t.Context()))
}

// checkTestStart fails unless the data can become the primary's.
func (c *replayCase) checkTestStart(datadir string, result ReplayResult) {
	c.t.Helper()
	o := c.options
	o.Datadir, o.ReportedGTIDs, o.DonorExecuted = datadir, "", ""
	marker := uuidB + ":1"
	if list, ok := gtidset.ParseMariaDB(result.Executed); ok {
		for i := range list {
			list[i].Sequence += 1e9
		}
		marker = gtidset.FromMariaDB(list).Position().String()
	}
	o.Restore = &Restore{Executed: result.Executed, Marker: marker}
	started, err := TestStart(c.t.Context(), o)
	check(c.t, err)
	if started.DisabledEvents > 0 {
		c.t.Errorf("%d events were left enabled", started.DisabledEvents)
	}
}

func oneBatchPerPiece(t *testing.T) {
	before := batchBytes
	batchBytes = 1
	t.Cleanup(func() { batchBytes = before })
}
