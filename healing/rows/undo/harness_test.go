package undo

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/config/quote"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql"
	"resilver/watchdog/sys/testtier"
)

var mariaDBSeries = flag.String("undo.mariadb", "", "the release series of MariaDB, such as 11.8")

func TestMain(m *testing.M) {
	lab.RunCleanupProcessIfRequested()
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server is a real mysqld in a time zone with daylight saving time. Its tests use the schema shop.
type server struct {
	*testing.T
	node      *lab.Node
	client    []string // the command-line client, with root's login
	sql       *mysql.Server
	isMariaDB bool
}

// onEngines runs a test on a server of each engine.
func onEngines(t *testing.T, test func(s server)) {
	testtier.Integration(t)
	for _, engine := range lab.Engines() {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			test(startServer(t, engine))
		})
	}
}

func startServer(t *testing.T, engine string) server {
	dir, err := lab.NewDir("undo")
	must(t, err)
	release, err := lab.StartCleanupProcess(dir)
	must(t, err)
	c, err := lab.Up(t.Context(), lab.Options{Nodes: 1, Engine: engine, Dir: dir, TimeZone: "Europe/Berlin", Out: io.Discard,
		Series:        map[string]string{lab.MariaDB: *mariaDBSeries}[engine],
		MysqldOptions: []string{"sync_binlog=0", "innodb_flush_log_at_trx_commit=0", "max_allowed_packet=32M"}})
	if err != nil {
		t.Fatal(errors.Join(err, release()))
	}

	s := server{T: t, node: c.Node(1), isMariaDB: engine == lab.MariaDB}
	user, err := s.node.QueryValue(t.Context(), "SELECT SUBSTRING_INDEX(CURRENT_USER(), '@', 1)")
	must(t, err)
	mysqld, _, _ := c.MysqldBinaryAndOwner()
	s.client = []string{filepath.Join(filepath.Dir(mysqld), engine), "--no-defaults", "--socket=" + s.node.Socket, "--user=" + user}
	s.sql, err = mysql.Open(mysql.Options{Socket: s.node.Socket, User: user, Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)

	t.Cleanup(func() { must(t, errors.Join(s.sql.Disconnect(), c.Close(), release())) })
	return s
}

// run runs a subtest with an empty schema.
func (s server) run(name string, test func(s server)) {
	s.Run(name, func(t *testing.T) {
		s.T = t
		must(t, s.node.ExecSQL(t.Context(), "DROP DATABASE IF EXISTS shop", "CREATE DATABASE shop CHARACTER SET utf8mb4", "FLUSH BINARY LOGS"))
		test(s)
	})
}

// session runs statements in a new session, passes each error to failed, and returns the GTIDs that they have got.
func (s server) session(failed func(error), statements ...string) (gtids []gtidset.GTID) {
	db, err := lab.OpenSocket(s.node.Socket, strings.TrimPrefix(s.client[3], "--user="))
	must(s.T, err)
	defer db.Close()
	conn, err := db.Conn(s.Context())
	must(s.T, err)
	defer conn.Close()

	before := s.executed()
	for _, statement := range slices.Concat([]string{"USE shop", "SET NAMES utf8mb4", "SET sql_log_bin = 1"}, statements) {
		if _, err := conn.ExecContext(s.Context(), statement); err != nil {
			failed(fmt.Errorf("%.200s: %w", statement, err))
		}
	}

	for interval := range gtidset.Intervals(s.executed().Subtract(before).String()) {
		if last, found := before.LastInDomain(0); found {
			interval.First = last + 1
		}
		for n := interval.First; n <= interval.Last; n++ {
			gtid, err := gtidset.ParseGTID(interval.GTID(n))
			must(s.T, err)
			gtids = append(gtids, gtid)
		}
	}
	return gtids
}

func (s server) exec(statements ...string) []gtidset.GTID {
	s.Helper()
	return s.session(func(err error) { s.Fatal(err) }, statements...)
}

func (s server) executed() gtidset.Set {
	text, err := s.sql.ExecutedGTIDs(s.Context())
	must(s.T, err)
	set, err := gtidset.Parse(text)
	must(s.T, err)
	return set
}

// mistake is some transactions, with the GTID set that precedes them.
type mistake struct {
	since gtidset.Set
	gtids []gtidset.GTID
}

func (s server) mistake(statements ...string) mistake {
	s.Helper()
	return mistake{since: s.executed(), gtids: s.exec(statements...)}
}

// plan writes the SQL that undoes a mistake. The server's binary logs stand in for the archive.
func (s server) plan(m mistake, script io.Writer) (Summary, error) {
	p, err := New(s.Context(), Options{GTIDs: m.gtids, Archived: s.executed(), Server: s.sql, TempDir: s.TempDir(), Progress: func(string, int64, int64) {}})
	must(s.T, err)
	defer p.Close()

	if err := p.readServerLogs(s.Context(), m.since); err != nil {
		return Summary{}, err
	}
	summary, err := p.Finish(s.Context())
	if err != nil {
		return summary, err
	}
	return summary, p.WriteSQL(s.Context(), script)
}

func (s server) script(m mistake) (script string, summary Summary) {
	s.Helper()
	var text strings.Builder
	summary, err := s.plan(m, &text)
	must(s.T, err)
	return text.String(), summary
}

// pipe runs SQL through the command-line client, and returns its output.
func (s server) pipe(script string, flags ...string) (string, error) {
	var out bytes.Buffer
	cmd := exec.CommandContext(s.Context(), s.client[0], slices.Concat(s.client[1:], flags)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(script), &out, &out
	err := cmd.Run()
	return out.String(), err
}

func (s server) load(script string) string {
	s.Helper()
	out, err := s.pipe(script)
	if err != nil {
		s.Fatalf("%v: %.2000s", err, out)
	}
	return out
}

// rows returns every row of the schema, sorted, in a form that shows any difference.
func (s server) rows() (all []string) {
	columns, err := s.node.QueryRows(s.Context(), `SELECT TABLE_NAME AS t, COLUMN_NAME AS c, DATA_TYPE AS type FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME <> 'numbers' ORDER BY ORDINAL_POSITION`)
	must(s.T, err)

	selects := map[string][]string{}
	for _, column := range columns {
		format, isSpecial := map[string]string{
			"float": "%s * 1e0", "double": "%s * 1e0", "timestamp": "UNIX_TIMESTAMP(%s)", "enum": "%s + 0", "set": "CAST(%s AS UNSIGNED)",
			"json":     "CONCAT_WS(' ', %s, JSON_TYPE(%[1]s), JSON_TYPE(JSON_EXTRACT(%[1]s, '$[0]')), JSON_TYPE(JSON_EXTRACT(%[1]s, '$[1]')))",
			"longblob": "SHA2(%s, 256)", "longtext": "SHA2(%s, 256)", "int": "%s",
		}[column["type"]]
		if !isSpecial {
			format = "HEX(CAST(%s AS BINARY))"
		}
		selects[column["t"]] = append(selects[column["t"]], fmt.Sprintf(format, quote.Identifier(column["c"])))
	}

	must(s.T, s.node.WithSession(s.Context(), func(ctx context.Context, conn *sql.Conn) error {
		for table, expressions := range selects {
			rows, err := readRows(ctx, conn, table, expressions)
			if err != nil {
				return err
			}
			all = append(all, rows...)
		}
		return nil
	}))
	slices.Sort(all)
	return all
}

func readRows(ctx context.Context, conn *sql.Conn, table string, expressions []string) (lines []string, _ error) {
	rows, err := conn.QueryContext(ctx, "SELECT "+strings.Join(expressions, ", ")+" FROM shop."+quote.Identifier(table))
	if err != nil {
		return nil, err
	}
	defer rows.Close()

	cells := make([]any, len(expressions))
	for i := range cells {
		cells[i] = new(sql.NullString)
	}
	for rows.Next() {
		if err := rows.Scan(cells...); err != nil {
			return nil, err
		}
		line := table
		for _, c := range cells {
			if value := c.(*sql.NullString); value.Valid {
				line += " " + value.String
			} else {
				line += " NULL"
			}
		}
		lines = append(lines, line)
	}
	return lines, rows.Err()
}

func without(rows, others []string) []string {
	return slices.DeleteFunc(slices.Clone(rows), func(row string) bool { return slices.Contains(others, row) })
}

func (s server) requireRows(when string, want []string) {
	s.Helper()
	if got := s.rows(); !slices.Equal(got, want) {
		s.Fatalf("%s, these rows are missing: %.600q\nand these are extra: %.600q", when, without(want, got), without(got, want))
	}
}

// requireExactUndo checks that the SQL leads to these rows, and that a second run keeps them.
func (s server) requireExactUndo(m mistake, want []string) {
	s.Helper()
	script, summary := s.script(m)
	if out := s.load(script); len(summary.Conflicts) > 0 || !strings.Contains(out, "Conflicts: 0.") {
		s.Errorf("the summary has the conflicts %v, and the SQL says: %.600s", summary.Conflicts, out)
	}
	s.requireRows("after the undo", want)
	s.load(script)
	s.requireRows("after a second run", want)
}
