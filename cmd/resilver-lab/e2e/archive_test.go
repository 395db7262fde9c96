package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/datadir"
	"resilver/healing/rows/archive"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/series/seriestest"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// upWithoutSidecars starts replicating servers without sidecars.
func upWithoutSidecars(t *testing.T, engine string, nodes int) *lab.Cluster {
	t.Helper()
	return upIdle(t, lab.Options{Engine: engine, Nodes: nodes})
}

// upIdle starts small servers without data.
func upIdle(t *testing.T, o lab.Options) *lab.Cluster {
	t.Helper()
	testtier.Integration(t)
	dir, err := lab.NewDir("bare")
	must(t, err)
	release, err := lab.StartCleanupProcess(dir)
	must(t, err)
	o.Dir, o.PoolMB, o.Out = dir, 16, logWriter{t}
	c, err := lab.Up(t.Context(), o)
	if err != nil {
		t.Fatal(errors.Join(err, release()))
	}
	t.Cleanup(func() {
		if err := errors.Join(c.Close(), release()); err != nil {
			t.Error(err)
		}
	})
	return c
}

func connectAsRoot(t *testing.T, n *lab.Node) *mysql.Server {
	t.Helper()
	s, err := mysql.Open(mysql.Options{Socket: n.Socket, User: rootOf(t, n), Timeout: 10 * time.Second, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	t.Cleanup(func() { _ = s.Disconnect() })
	return s
}

func rootOf(t *testing.T, n *lab.Node) string {
	t.Helper()
	if n.Engine() == lab.MySQL {
		return "root"
	}
	u, err := user.Current()
	must(t, err)
	return u.Username
}

// errantCase has a replica, db2, with errant transactions. db3 lacks them, and stands in for the primary.
type errantCase struct {
	*testing.T
	c             *lab.Cluster
	db1, db2, db3 *lab.Node
	own, other    *mysql.Server
	paths         map[string]string
	stagingArea   datadir.StagingArea
	archivedGTIDs string
}

func newErrantCase(t *testing.T, engine string) *errantCase {
	return errantCaseOn(t, upWithoutSidecars(t, engine, 3))
}

func newEncryptedErrantCase(t *testing.T, engine string) *errantCase {
	// An encrypted MySQL lab starts only under resilver's supervisor, which comes with sidecars.
	c := upIdle(t, lab.Options{Engine: engine, Nodes: 3, Encrypted: true, Binary: binary})
	for _, n := range c.Nodes {
		must(t, n.StopSidecar(t.Context()))
	}
	return errantCaseOn(t, c)
}

func errantCaseOn(t *testing.T, c *lab.Cluster) *errantCase {
	e := &errantCase{T: t, c: c, db1: c.Node(1), db2: c.Node(2), db3: c.Node(3)}
	e.own, e.other = connectAsRoot(t, e.db2), connectAsRoot(t, e.db3)
	var err error
	e.paths, err = e.own.PathVariables(t.Context())
	must(t, err)
	e.stagingArea, err = datadir.StagingAreaFor(e.db2.Datadir, "")
	must(t, err)
	err = e.stagingArea.Prepare()
	must(t, err)
	gtids, err := e.db1.ExecutedGTIDs(t.Context())
	must(t, err)
	must(t, e.db3.WaitExecuted(t.Context(), gtids, time.Minute))
	must(t, e.db3.ExecSQL(t.Context(), "STOP REPLICA"))
	if c.Engine() == lab.MySQL {
		must(t, e.db3.ExecSQL(t.Context(), "SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"))
	}
	return e
}

// finderFor returns a Finder for db2's logs that treats self as db2's state.
func (e *errantCase) finderFor(self state.Observation) (*archive.Finder, string) {
	e.Helper()
	primary := e.other.Observe(e.Context())
	if !primary.Reachable {
		e.Fatal(primary.Err)
	}
	held, err := gtidset.Union(self.Executed, self.Source().Retrieved)
	must(e.T, err)
	set, err := state.ErrantGTIDs(held, self.ServerID, primary)
	must(e.T, err)
	set, err = gtidset.Subtract(set, e.archivedGTIDs)
	must(e.T, err)
	memory, err := e.other.MemoryTables(e.Context())
	must(e.T, err)
	return &archive.Finder{Datadir: e.db2.Datadir, Paths: e.paths, Self: self, Primary: primary, PrimaryAtDetection: primary,
		Objects: e.own.Objects, PrimaryContents: model.Contents{MemoryTables: memory}, PrimaryObjects: func(ctx context.Context) (keys []string, err error) {
			there, err := e.other.Objects(ctx)
			for _, o := range there {
				keys = append(keys, o.Key())
			}
			return keys, err
		}}, set
}

func (e *errantCase) liveFinder() (*archive.Finder, string) {
	e.Helper()
	self := e.own.Observe(e.Context())
	if !self.Reachable {
		e.Fatal(self.Err)
	}
	return e.finderFor(self)
}

// archiveAndReplay archives set and replays it into db3, with the original GTIDs if the engine allows that.
func (e *errantCase) archiveAndReplay(id string, t *archive.Finder, set string) archive.Manifest {
	e.Helper()
	found, err := t.Find(e.Context(), set, e.archivedGTIDs)
	must(e.T, err)
	dir, err := e.stagingArea.EnsureArchive(id)
	must(e.T, err)
	m, err := found.Save(dir, archive.Manifest{Rebuild: id, Node: "db2"})
	must(e.T, err)
	if m.Transactions != found.Count() || m.Bytes < found.Bytes() {
		e.Errorf("%s: found %d transactions of %d bytes, archived %+v", id, found.Count(), found.Bytes(), m)
	}
	for _, f := range m.Files {
		b, err := os.ReadFile(filepath.Join(dir.Ref.Path, f.Name))
		must(e.T, err)
		if sum := sha256.Sum256(b); hex.EncodeToString(sum[:]) != f.SHA256 || int64(len(b)) != f.Bytes {
			e.Errorf("%s: it is not the file of the manifest", f.Name)
		}
	}
	replayArchive(e.T, dir.Ref.Path, e.db3, len(m.Replay)-1)
	e.archivedGTIDs, err = gtidset.Union(e.archivedGTIDs, m.GTIDs)
	must(e.T, err)
	e.Logf("%s: %s, %d transactions in %d files", id, m.GTIDs, m.Transactions, len(m.Files))
	return m
}

// rows returns the rows of every table in the schemas that the case writes to.
func (e *errantCase) rows(n *lab.Node) string {
	e.Helper()
	out := ""
	tables, err := n.QueryRows(e.Context(), "SELECT CONCAT(TABLE_SCHEMA, '.', TABLE_NAME) AS t FROM information_schema.TABLES WHERE TABLE_SCHEMA IN ('lab', 'mine') AND TABLE_TYPE = 'BASE TABLE' ORDER BY 1")
	must(e.T, err)
	for _, table := range tables {
		rows, err := n.QueryRows(e.Context(), "SELECT * FROM "+table["t"]+" ORDER BY 1")
		must(e.T, err)
		out += fmt.Sprintln(table["t"], rows)
	}
	return out
}

func (e *errantCase) requireSameRows(want, have string) {
	e.Helper()
	if want != have {
		e.Errorf("replayed it is\n%s\nwant\n%s", have, want)
	}
}

// TestArchive archives a replica's errant transactions from its relay logs, and from its binary logs while it runs and
// once it is dead. Replaying them into another server must give the same rows. Damaged, encrypted, purged or truncated
// logs must give no archive.
func TestArchive(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		e := newErrantCase(t, engine)
		e.fromRelayLogs()
		e.fromRunningServer()
		e.fromDeadServer()
	})
}

// TestArchiveFromEncryptedLogs archives errant transactions that the server decrypts, also after a key rotation and a
// crash. Nothing can be archived from encrypted relay logs, or while the server is down.
func TestArchiveFromEncryptedLogs(t *testing.T) {
	onEngines(t, func(t *testing.T, engine string) {
		e, ctx := newEncryptedErrantCase(t, engine), t.Context()
		requireRefused := func(finder *archive.Finder, set, reason string) {
			finder.Server = e.own
			_, err := finder.Find(ctx, set, e.archivedGTIDs)
			if _, never := errors.AsType[*archive.NotArchivableError](err); !never || !strings.Contains(err.Error(), reason) {
				t.Errorf("want a refusal because %s: %v", reason, err)
			}
		}

		must(t, e.db2.ExecSQL(ctx, "STOP REPLICA SQL_THREAD"))
		must(t, e.db1.ExecSQL(ctx, "CREATE DATABASE mine"))
		gtids, err := e.db1.ExecutedGTIDs(ctx)
		must(t, errors.Join(err, e.db2.WaitReceived(ctx, gtids)))
		finder, set := e.liveFinder()
		requireRefused(finder, set, "the relay logs are encrypted")

		must(t, errors.Join(e.db2.ExecSQL(ctx, "START REPLICA SQL_THREAD"), e.db2.WaitExecuted(ctx, gtids, time.Minute)))
		must(t, e.db2.ExecSQL(ctx, e.errantStatements(10)...))
		if engine == lab.MySQL {
			must(t, e.db2.ExecSQL(ctx, "ALTER INSTANCE ROTATE BINLOG MASTER KEY"))
		}
		must(t, e.db2.ExecSQL(ctx, e.errantStatements(20)...))
		self := e.own.Observe(ctx)
		must(t, e.db2.KillAll())
		self.Reachable = false
		finder, set = e.finderFor(self)
		requireRefused(finder, set, "only a running mysqld can decrypt it")

		must(t, e.db2.StartServer(ctx))
		finder, set = e.liveFinder()
		finder.Server = e.own
		e.archiveAndReplay("decrypted", finder, set)
		e.requireSameRows(e.rows(e.db2), e.rows(e.db3))
	})
}

// fromRelayLogs lets db2 receive transactions that db3 never will.
func (e *errantCase) fromRelayLogs() {
	ctx := e.Context()
	must(e.T, e.db2.ExecSQL(ctx, map[string]string{lab.MySQL: "STOP REPLICA SQL_THREAD", lab.MariaDB: "STOP SLAVE SQL_THREAD"}[e.db2.Engine()]))
	must(e.T, e.db1.ExecSQL(ctx, "CREATE DATABASE mine", "CREATE TABLE mine.t (id INT PRIMARY KEY, body BLOB)", "INSERT INTO mine.t VALUES (1, 'received'), (2, x'00ff0a27')",
		"FLUSH BINARY LOGS", "INSERT INTO lab.faults (note) VALUES ('received')"))
	gtids, err := e.db1.ExecutedGTIDs(ctx)
	must(e.T, err)
	must(e.T, e.db2.WaitReceived(ctx, gtids))
	must(e.T, e.db2.ExecSQL(ctx, "FLUSH LOCAL RELAY LOGS"))
	must(e.T, e.db1.ExecSQL(ctx, "UPDATE mine.t SET body='received later' WHERE id=1"))
	gtids, err = e.db1.ExecutedGTIDs(ctx)
	must(e.T, err)
	must(e.T, e.db2.WaitReceived(ctx, gtids))
	t, set := e.liveFinder()
	m := e.archiveAndReplay("received", t, set)
	if m.Transactions != 5 {
		e.Errorf("%d transactions were received, want 5", m.Transactions)
	}
	e.requireSameRows(e.rows(e.db1), e.rows(e.db3))
	must(e.T, e.db2.ExecSQL(ctx, map[string]string{lab.MySQL: "START REPLICA SQL_THREAD", lab.MariaDB: "START SLAVE SQL_THREAD"}[e.db2.Engine()]))
	must(e.T, e.db2.WaitExecuted(ctx, gtids, time.Minute))
	must(e.T, e.db2.ExecSQL(ctx, "STOP REPLICA"))
}

// errantStatements returns one transaction for each way in which a transaction can end in a binary log.
func (e *errantCase) errantStatements(from int) []string {
	list := []string{
		fmt.Sprintf("CREATE TABLE mine.t%d (id INT PRIMARY KEY, note VARCHAR(64)) ENGINE=InnoDB", from),
		fmt.Sprintf("INSERT INTO mine.t%d VALUES (1, 'BEGIN'), (2, 'COMMIT')", from),
		fmt.Sprintf("CREATE TABLE mine.c%[1]d AS SELECT * FROM mine.t%[1]d", from),
		"FLUSH BINARY LOGS",
		"BEGIN", fmt.Sprintf("UPDATE mine.t%d SET note='x' WHERE id=1", from), "SAVEPOINT s",
		fmt.Sprintf("DELETE FROM mine.t%d WHERE id=2", from), "ROLLBACK TO s", "COMMIT",
		"SET SESSION binlog_format='STATEMENT'", "SET @note='by statement'", fmt.Sprintf("INSERT INTO mine.t%d VALUES (3, @note)", from), "SET SESSION binlog_format='ROW'",
		"XA START 'x'", fmt.Sprintf("INSERT INTO mine.t%d VALUES (4, 'in two phases')", from), "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'",
	}
	version, err := e.db2.Version(e.Context())
	must(e.T, err)
	if seriestest.SupportsTags(e.db2.Engine(), version) {
		list = append(list, "SET gtid_next='AUTOMATIC:mine'", fmt.Sprintf("INSERT INTO mine.t%d VALUES (5, 'tagged')", from), "SET gtid_next='AUTOMATIC'")
	}
	if e.db2.Engine() == lab.MySQL {
		list = append(list, "SET SESSION binlog_transaction_compression=1", fmt.Sprintf("INSERT INTO mine.t%d VALUES (6, REPEAT('compressed', 6))", from))
		return slices.Concat([]string{"SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"}, list)
	}
	return list
}

func (e *errantCase) fromRunningServer() {
	must(e.T, e.db2.ExecSQL(e.Context(), e.errantStatements(10)...))
	t, set := e.liveFinder()
	e.requireDamagedLogsRefused(t, set)
	e.archiveAndReplay("executed", t, set)
	e.requireSameRows(e.rows(e.db2), e.rows(e.db3))
}

func (e *errantCase) fromDeadServer() {
	must(e.T, e.db2.ExecSQL(e.Context(), e.errantStatements(20)...))
	self, want := e.own.Observe(e.Context()), e.rows(e.db2)
	must(e.T, e.db2.Kill(e.Context(), lab.Mysqld))
	t, set := e.finderFor(self)
	e.archiveAndReplay("dead", t, set)
	e.requireSameRows(want, e.rows(e.db3))
}

// requireDamagedLogsRefused damages copies of the logs.
func (e *errantCase) requireDamagedLogsRefused(t *archive.Finder, set string) {
	first := func(t *archive.Finder) string { return logFiles(e.T, t)[0] }
	last := func(t *archive.Finder) string { files := logFiles(e.T, t); return files[len(files)-1] }
	for name, c := range map[string]struct {
		spoil func(t *archive.Finder)
		never bool
	}{
		"encrypted": {func(t *archive.Finder) { overwrite(e.T, last(t), 0, []byte{0xfd}) }, true},
		"damaged":   {func(t *archive.Finder) { overwrite(e.T, last(t), -40, []byte("damaged")) }, false},
		"purged": {func(t *archive.Finder) {
			for _, path := range logFiles(e.T, t)[:len(logFiles(e.T, t))-1] {
				must(e.T, os.Remove(path))
			}
			must(e.T, os.WriteFile(t.Paths["log_bin_index"], []byte(last(t)+"\n"), 0o644))
		}, true},
		"lost":    {func(t *archive.Finder) { must(e.T, os.Remove(last(t))) }, false},
		"cut off": {func(t *archive.Finder) { must(e.T, os.Truncate(last(t), size(e.T, last(t))-31)) }, true},
		"cut off in the middle": {func(t *archive.Finder) {
			must(e.T, os.Truncate(first(t), size(e.T, first(t))-3))
			overwrite(e.T, last(t), 0, []byte{0xfd})
		}, true},
		"not logged": {func(t *archive.Finder) { t.Self.LogBin = false }, true},
	} {
		spoiled := e.finderForCopiedLogs(t)
		if _, err := spoiled.Find(e.Context(), set, e.archivedGTIDs); err != nil {
			e.Errorf("as they are: %v", err)
		}
		c.spoil(spoiled)
		_, err := spoiled.Find(e.Context(), set, e.archivedGTIDs)
		var never *archive.NotArchivableError
		if err == nil || errors.As(err, &never) != c.never {
			e.Errorf("%s: %v", name, err)
		}
		e.Logf("%s: %v", name, err)
	}
}

// finderForCopiedLogs returns a Finder for a copy of the logs.
func (e *errantCase) finderForCopiedLogs(t *archive.Finder) *archive.Finder {
	dir, err := os.MkdirTemp(e.c.Dir, "copy-")
	must(e.T, err)
	must(e.T, os.Chmod(dir, 0o755))
	for _, name := range []string{"ibdata1", "mysql.ibd", "aria_log_control"} { // a datadir by its looks
		must(e.T, os.WriteFile(filepath.Join(dir, name), nil, 0o644))
	}
	paths := map[string]string{}
	for _, kind := range []string{"log_bin", "relay_log"} {
		index := filepath.Join(dir, kind+".index")
		paths[kind+"_basename"], paths[kind+"_index"] = filepath.Join(dir, filepath.Base(t.Paths[kind+"_basename"])), index
		text := ""
		for _, path := range filesOf(e.T, binlog.LogsOf(t.Datadir, t.Paths, kind, kind == "relay_log")) {
			b, err := os.ReadFile(path)
			must(e.T, err)
			to := filepath.Join(dir, filepath.Base(path))
			must(e.T, os.WriteFile(to, b, 0o644))
			text += to + "\n"
		}
		must(e.T, os.WriteFile(index, []byte(text), 0o644))
	}
	spoiled := *t
	spoiled.Datadir, spoiled.Paths = dir, paths
	return &spoiled
}

func logFiles(t *testing.T, tr *archive.Finder) []string {
	t.Helper()
	return filesOf(t, binlog.LogsOf(tr.Datadir, tr.Paths, "log_bin", false))
}

func filesOf(t *testing.T, l binlog.Logs) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(l.Datadir, filepath.Base(l.Index)))
	must(t, err)
	var out []string
	for line := range strings.FieldsSeq(string(text)) {
		if !filepath.IsAbs(line) {
			line = filepath.Join(l.Datadir, line)
		}
		out = append(out, line)
	}
	return out
}

func overwrite(t *testing.T, path string, at int64, b []byte) {
	t.Helper()
	if at < 0 {
		at += size(t, path)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	_, err = f.WriteAt(b, at)
	must(t, errors.Join(err, f.Close()))
}

func size(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	must(t, err)
	return info.Size()
}

// replayArchive runs one of the archive's own replay commands against another server.
func replayArchive(t *testing.T, archive string, into *lab.Node, which int) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(archive, "manifest.json"))
	must(t, err)
	var manifest struct{ Replay []string }
	must(t, json.Unmarshal(text, &manifest))
	server, err := lab.FindOrDownloadServer(t.Context(), into.Engine(), into.Series(), logWriter{t})
	must(t, err)
	command := fmt.Sprintf("%s -u %s -S '%s'", manifest.Replay[which], rootOf(t, into), into.Socket)
	sh := exec.CommandContext(t.Context(), "/bin/bash", "-o", "pipefail", "-c", command)
	sh.Dir, sh.Env = archive, []string{"PATH=" + filepath.Dir(server.Mysqld) + ":/usr/bin:/bin"}
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
}
