package mysql

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/series/seriestest"
	"resilver/watchdog/sys/testtier"
)

// encryptedLogs is a server with encrypted binary logs.
type encryptedLogs struct {
	*node
	binlog.Logs
}

func TestEncryptedBinlogsAreReadThroughServer(t *testing.T) {
	testtier.Integration(t)
	for engine, encrypting := range map[string]func(*testing.T) *node{"MySQL": encryptingMySQL, "MariaDB": encryptingMariaDB} {
		t.Run(engine, func(t *testing.T) {
			n := encrypting(t)
			paths, err := n.server.PathVariables(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			e := encryptedLogs{n, binlog.LogsOf(n.queryValue(t, "SELECT @@GLOBAL.datadir"), paths, "log_bin", false).Through(n.server)}
			n.mustExec(t, "CREATE DATABASE secret", "CREATE TABLE secret.t (id INT PRIMARY KEY, body LONGBLOB)", "SET GLOBAL max_allowed_packet = 64 << 20")

			t.Run("every way of ending a log", e.testWholeHistory)
			t.Run("incomplete dump", e.testIncompleteDump)
			t.Run("no replica", e.testDumpIsNoReplica)
			t.Run("missing privilege", e.testMissingPrivilege)
			if n.isMariaDB {
				t.Run("partial event", e.testPartialEvent)
			} else {
				t.Run("reset", e.testResetIsDetected)
			}
		})
	}
}

// findMarked returns the transactions in all logs that change rows of secret.t.
func (e encryptedLogs) findMarked(t *testing.T) []binlog.Transaction {
	t.Helper()
	found, _, err := e.Find(t.Context(), binlog.Query{
		Match:      func(string) bool { return true },
		NoneBefore: func(string) (bool, error) { return false, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(found, func(tx binlog.Transaction) bool {
		effect, err := binlog.Describe(tx, 0)
		if err != nil {
			t.Fatal(err)
		}
		return !slices.Contains(effect.Descriptions, "rows in secret.t")
	})
}

func (e encryptedLogs) restart(t *testing.T) {
	t.Helper()
	if err := e.start(); err != nil {
		t.Fatal(err)
	}
}

func (e encryptedLogs) newestPath(t *testing.T) string {
	t.Helper()
	id, err := e.Newest()
	if err != nil {
		t.Fatal(err)
	}
	name, _, _ := strings.Cut(id, "@")
	return filepath.Join(filepath.Dir(e.Basename), name)
}

func (e encryptedLogs) testWholeHistory(t *testing.T) {
	e.root.SetMaxIdleConns(0) // only new sessions have the larger max_allowed_packet
	const large = 17 << 20    // more than one packet
	e.mustExec(t, "INSERT INTO secret.t VALUES (1, CONCAT('marker-1', REPEAT('x', 17 << 20)))", "FLUSH BINARY LOGS", "INSERT INTO secret.t VALUES (2, 'marker-2')")
	e.stop()
	e.restart(t)
	e.mustExec(t, "INSERT INTO secret.t VALUES (3, 'marker-3')")
	e.killProcess()
	e.restart(t)
	e.mustExec(t, "INSERT INTO secret.t VALUES (4, 'marker-4')")

	fingerprint, err := binlog.FingerprintOf(e.findMarked(t)[3])
	if err != nil {
		t.Fatal(err)
	}
	logID, _ := e.NewestUnique()
	if !e.isMariaDB {
		e.mustExec(t, "ALTER INSTANCE ROTATE BINLOG MASTER KEY")
	}
	if matches, _, err := e.Matches(fingerprint); !matches || !e.ContinuesFrom(logID) {
		t.Errorf("the logs look replaced: %v", err)
	}
	e.mustExec(t, "SET GLOBAL binlog_checksum = NONE", "INSERT INTO secret.t VALUES (5, 'marker-5')", "SET GLOBAL binlog_checksum = CRC32")

	found := e.findMarked(t)
	if len(found) != 5 || found[0].Events[0].Length < large {
		t.Fatalf("found %+v", found)
	}
	for i, tx := range found {
		marker := []byte("marker-" + string(rune('1'+i)))
		if stored, err := os.ReadFile(tx.Events[0].File); err != nil || bytes.Contains(stored, marker) {
			t.Errorf("%s is not encrypted: %v", tx.Events[0].File, err)
		}

		var extracted bytes.Buffer
		path := filepath.Join(t.TempDir(), "extracted")
		err := errors.Join(binlog.Extract(&extracted, found[i:i+1]), os.WriteFile(path, extracted.Bytes(), 0o600))
		set, _, checkErr := binlog.CheckExtracted(path)
		if err != nil || checkErr != nil || set != tx.GTID || !bytes.Contains(extracted.Bytes(), marker) {
			t.Errorf("extracted %s as %q: %v, %v", tx.GTID, set, err, checkErr)
		}

		if at, err := binlog.ShutdownAfter(tx); err != nil || at.IsZero() == (i == 1) {
			t.Errorf("shutdown after %s: %v, %v", tx.GTID, at, err)
		}
		if origin, err := e.Origin(t.Context(), tx.GTID); err != nil || origin.GTID != tx.GTID {
			t.Errorf("origin of %s: %+v, %v", tx.GTID, origin, err)
		}
	}

	// The crash counts only if no shared transaction follows it.
	for _, errant := range []bool{true, false} {
		at, err := e.RestartAfterCrash(t.Context(), func(string) bool { return errant }, e.server.BinlogClosedCleanly)
		if err != nil || at.IsZero() == errant {
			t.Errorf("later transactions errant: %t; restarted after a crash at %v, %v", errant, at, err)
		}
	}
}

// cutDump is a server whose dumps end at a position.
type cutDump struct {
	rowlog.Server
	end int64
}

func (c cutDump) ReadBinlog(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	events, err := c.Server.ReadBinlog(ctx, name, offset)
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(events, c.end-offset), events}, err
}

func (e encryptedLogs) testIncompleteDump(t *testing.T) {
	e.mustExec(t, "INSERT INTO secret.t VALUES (10, 'a')", "INSERT INTO secret.t VALUES (11, 'b')")
	found := e.findMarked(t)
	last := found[len(found)-1].Events[0]

	// Between two transactions, within a header, within a body, and one byte short.
	for _, end := range []int64{last.Offset, last.Offset + 5, last.Offset + rowlog.HeaderSize + 3, last.Offset + last.Length - 1} {
		_, _, err := e.Through(cutDump{e.server, end}).Find(t.Context(), binlog.Query{
			Match:      func(string) bool { return true },
			NoneBefore: func(string) (bool, error) { return true, nil },
		})
		if _, failed := errors.AsType[*rowlog.ServerError](err); !failed || errors.Is(err, io.EOF) {
			t.Errorf("a dump that ends at %d: %v", end, err)
		}
	}

	if _, err := e.server.ReadBinlog(t.Context(), "none.000001", 4); err == nil {
		t.Error("the server sent a log that does not exist")
	}
}

// openLarge opens a log that is too large for the socket's buffer, so that its dump thread keeps running.
func (e encryptedLogs) openLarge(t *testing.T) *rowlog.Log {
	t.Helper()
	log, err := rowlog.Open(t.Context(), e.server, e.findMarked(t)[0].Events[0].File, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	if _, err := log.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return log
}

func (e encryptedLogs) testDumpIsNoReplica(t *testing.T) {
	if e.isMariaDB {
		e.mustExec(t, "SET GLOBAL rpl_semi_sync_master_enabled = ON")
		defer e.mustExec(t, "SET GLOBAL rpl_semi_sync_master_enabled = OFF")
	}
	first, second := e.openLarge(t), e.openLarge(t)
	if obs := e.server.Observe(t.Context()); !obs.Reachable || len(obs.Attached) > 0 || obs.SemiSync.Clients > 0 {
		t.Errorf("replicas %v, semi-sync %+v, %s", obs.Attached, obs.SemiSync, obs.Err)
	}
	if n, err := io.Copy(io.Discard, first); err != nil || n != first.Size-5 {
		t.Errorf("the second dump has ended the first after %d bytes: %v", n, err)
	}

	const dumps = "FROM information_schema.PROCESSLIST WHERE COMMAND = 'Binlog Dump'"
	e.mustExec(t, "KILL "+e.queryValue(t, "SELECT MAX(ID) "+dumps))
	if _, err := io.Copy(io.Discard, second); !errors.Is(err, rowlog.ErrEncrypted) {
		t.Errorf("a killed dump: %v", err)
	}
	_ = first.Close()
	waitFor(t, "the dump threads to end", func() bool { return e.queryValue(t, "SELECT COUNT(*) "+dumps) == "0" })
}

func (e encryptedLogs) testMissingPrivilege(t *testing.T) {
	e.mustExec(t, "CREATE USER older@localhost", "GRANT "+map[bool]string{true: "BINLOG ADMIN", false: "SYSTEM_VARIABLES_ADMIN"}[e.isMariaDB]+" ON *.* TO older@localhost")
	older := openServer(t, Options{Socket: e.socket, User: "older"})

	const statement = "GRANT REPLICATION SLAVE ON *.* TO 'older'@'localhost'"
	if _, err := rowlog.FormatDescription(t.Context(), older, e.newestPath(t)); !errors.Is(err, ErrDenied) || !strings.HasSuffix(err.Error(), statement) {
		t.Errorf("without the privilege: %v", err)
	}
	e.mustExec(t, statement)
	if _, err := rowlog.FormatDescription(t.Context(), older, e.newestPath(t)); err != nil {
		t.Errorf("with the privilege: %v", err)
	}
}

// MariaDB keeps the partial event that it was writing when it was killed.
func (e encryptedLogs) testPartialEvent(t *testing.T) {
	e.mustExec(t, "FLUSH BINARY LOGS", "INSERT INTO secret.t VALUES (20, 'complete')", "INSERT INTO secret.t VALUES (21, REPEAT('cut off', 100))")
	found := e.findMarked(t)
	last := found[len(found)-1].Events[0]
	e.killProcess()
	if err := os.Truncate(e.newestPath(t), last.Offset+last.Length-200); err != nil {
		t.Fatal(err)
	}
	e.restart(t)

	if after := e.findMarked(t); len(after) != len(found)-1 {
		t.Errorf("found %d transactions, want %d", len(after), len(found)-1)
	}
}

// The first bytes of all encrypted MySQL logs are the same.
func (e encryptedLogs) testResetIsDetected(t *testing.T) {
	reset := seriestest.ResetLogsStatement(flavorMySQL, e.version)
	e.mustExec(t, reset)
	before, err := e.NewestUnique()
	e.mustExec(t, reset)
	if err != nil || !e.ResetSince(before) || e.ContinuesFrom(before) {
		t.Errorf("the reset after %s is not detected: %v", before, err)
	}
}
