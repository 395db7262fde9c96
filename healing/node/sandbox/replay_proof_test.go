//go:build proof

package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/stall"
)

// harmfulOptions would make a replica skip, change or refuse transactions.
func (c *replayCase) harmfulOptions() []string {
	return append(strings.Fields(c.pick(
		"--replica-skip-errors=all --replica-exec-mode=IDEMPOTENT --sql-require-primary-key=ON --replica-parallel-workers=4 --password-history=3 "+
			"--replicate-ignore-db=:shop",
		"--slave-skip-errors=all --slave-exec-mode=IDEMPOTENT --replicate-events-marked-for-skip=FILTER_ON_SLAVE --slave-parallel-threads=4 --log-slave-updates")),
		"--server-id=7", "--replicate-do-db=other", "--replicate-wild-ignore-table=shop.%", "--replicate-ignore-table=shop.t",
		"--replicate-rewrite-db=shop->other", "--max-allowed-packet=1M", "--autocommit=0", "--sql-mode=ANSI,NO_BACKSLASH_ESCAPES,TRADITIONAL")
}

func TestReplayRestoresEveryKindOfTransaction(t *testing.T) {
	oneBatchPerPiece(t)
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		const daily = " ON SCHEDULE EVERY 1 DAY "
		c.takeBackup("CREATE EVENT kept"+daily+"DO DO 0", "CREATE EVENT stopped"+daily+"DO DO 0", "CREATE EVENT dropped"+daily+"DO DO 0",
			"CREATE EVENT idle"+daily+"DISABLE DO DO 0")
		file := filepath.Join(c.options.StagingArea, "rows.txt")
		check(t, os.WriteFile(file, []byte("loaded 1\nloaded 2\n"), 0o644))

		c.primary.exec("INSERT INTO t (v) VALUES ('row'), (REPEAT('large', 4e6))", "UPDATE t SET v = UUID() WHERE i = 1",
			"CREATE TABLE nokey (i INT)", "CREATE FUNCTION f() RETURNS INT RETURN 7",
			"CREATE USER app IDENTIFIED BY 'secret'", "GRANT SELECT ON shop.* TO app", "FLUSH PRIVILEGES",
			"CREATE EVENT added"+daily+"COMMENT '"+strings.Repeat("x", 50)+"' DO DO 0", "CREATE EVENT off"+daily+"DISABLE DO DO 0",
			"ALTER EVENT stopped DISABLE", "DROP EVENT dropped",

			"SET binlog_format = STATEMENT", "CREATE TEMPORARY TABLE scratch (v TEXT)", "SET @v = 'variable'",
			"INSERT INTO scratch VALUES (@v), (RAND()), (NOW(6)), (f())", "LOAD DATA INFILE '"+file+"' INTO TABLE scratch",
			"INSERT INTO t (v) SELECT v FROM scratch", "INSERT INTO t (v) VALUES (LAST_INSERT_ID())")
		c.newSession()

		c.primary.exec(c.pick("SET binlog_transaction_compression = ON", "SET GLOBAL log_bin_compress = ON, GLOBAL log_bin_compress_min_len = 10"),
			"INSERT INTO t (v) VALUES (REPEAT('compressed', 1000))", "ALTER EVENT added RENAME TO renamed",
			"FLUSH BINARY LOGS", "ALTER TABLE t ADD COLUMN w INT")
		queries := []string{shopRows, "SELECT User, Host FROM mysql.user ORDER BY 1, 2", "SELECT shop.f()"}
		if c.flavor() == "mariadb" {
			c.primary.exec("SET gtid_domain_id = 5, skip_replication = ON, binlog_alter_two_phase = ON", "ALTER TABLE t ADD INDEX (w)",
				"CREATE TABLE m (i INT) ENGINE=MyISAM", "CREATE TABLE a (i INT) ENGINE=Aria", "INSERT INTO m VALUES (1)",
				"SET gtid_domain_id = 0, server_id = 4294967295", "INSERT INTO a VALUES (2)")
			queries = append(queries, "SELECT * FROM shop.m, shop.a")
		} else {
			c.primary.exec("SET gtid_next = '"+uuidA+":1'", "INSERT INTO t (v) VALUES ('of another primary')", "SET gtid_next = AUTOMATIC")
		}
		want, archive := rowsOf(t, c.primary.db, queries...), c.archive(1)

		for _, mode := range []string{"clone", "directory"} {
			var progress int
			replay := Replay{Executed: c.backup, Source: &pieces{list: archive}, Progress: func(n int) { progress = n },
				Events: []state.Event{{Schema: "shop", Name: "dropped"}, {Schema: "shop", Name: "kept"}, {Schema: "shop", Name: "stopped"}}}
			datadir := c.unpack()

			var result ReplayResult
			var err error
			if mode == "clone" {
				o := c.options.Options
				o.CommandLine.Args = slices.Concat(o.CommandLine.Args, c.harmfulOptions())
				result, err = ReplayOnClone(t.Context(), o, datadir, replay)
				c.checkNothingLeft()
			} else {
				result, err = ReplayInDirectory(t.Context(), c.serveOptions(t), datadir, replay)
			}
			check(t, err)

			equal, _ := gtidset.Equal(result.Executed, strings.ReplaceAll(c.primary.read(c.executed), "\n", ""))
			if !equal || result.Transactions != len(archive) || progress != len(archive) || result.PreparedXA != 0 ||
				fmt.Sprint(result.Events) != fmt.Sprint([]state.Event{{Schema: "shop", Name: "kept"}, {Schema: "shop", Name: "renamed"}}) {
				t.Errorf("%s: %+v, progress %d; want %d transactions", mode, result, progress, len(archive))
			}
			if mode == "clone" {
				c.checkTestStart(datadir, result)
			}
			c.checkServed(c.serveOptions(t), datadir, want, queries...)
		}
	})
}

func TestReplayKeepsXATransactionsPrepared(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		prepare := func(name string) []string {
			return []string{"XA START '" + name + "'", "INSERT INTO t (v) VALUES ('" + name + "')", "XA END '" + name + "'", "XA PREPARE '" + name + "'"}
		}
		c.takeBackup(prepare("before")...)
		c.primary.exec("XA COMMIT 'before'")
		c.primary.exec(append(prepare("committed"), "XA COMMIT 'committed'")...)
		c.primary.exec(append(prepare("undone"), "XA ROLLBACK 'undone'")...)
		c.primary.exec(prepare("open")...)
		c.newSession()
		c.primary.exec("INSERT INTO t (v) VALUES ('later')", "FLUSH PRIVILEGES")
		c.primary.exec(prepare("last")...)
		c.newSession()

		oneBatchPerPiece(t)
		datadir := c.unpack()
		result, err := ReplayOnClone(t.Context(), c.options.Options, datadir, Replay{Executed: c.backup, Source: &pieces{list: c.archive(2)}})
		check(t, err)
		if result.PreparedXA != 2 {
			t.Errorf("%+v, want two prepared transactions", result)
		}
		c.checkServed(c.serveOptions(t), datadir, rowsOf(t, c.primary.db, shopRows), shopRows)
		c.checkTestStart(datadir, result)

		result, err = ReplayInDirectory(t.Context(), c.serveOptions(t), c.unpack(), Replay{Executed: c.backup, Source: &pieces{}})
		if err != nil || result.PreparedXA != 1 || result.Executed != c.backup || result.Transactions != 0 {
			t.Errorf("without transactions: %+v, %v", result, err)
		}
	})
}

func TestReplayFailsRatherThanSkip(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		c.takeBackup("INSERT INTO t VALUES (9, 'only in the backup')")
		c.primary.exec("INSERT INTO t VALUES (1, '')", "INSERT INTO t VALUES (2, '')", "INSERT INTO t VALUES (3, '')",
			"SET sql_log_bin = 0", "DELETE FROM t WHERE i = 9", "SET sql_log_bin = 1", "INSERT INTO t VALUES (9, '')", "INSERT INTO t VALUES (10, '')")
		archive := c.archive(1)
		o := c.options.Options
		o.CommandLine.Args = slices.Concat(o.CommandLine.Args, c.harmfulOptions())

		fails := func(ctx context.Context, name string, replay Replay, words ...string) error {
			t.Helper()
			_, err := ReplayOnClone(ctx, o, c.unpack(), replay)
			t.Logf("%s: %v", name, err)
			if err == nil || slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(err.Error(), word) }) {
				t.Errorf("%s: %v, want %q", name, err, words)
			}
			c.checkNothingLeft()
			return err
		}
		from := func(list ...testPiece) Replay { return Replay{Executed: c.backup, Source: &pieces{list: list}} }

		_ = fails(t.Context(), "another backup", Replay{Executed: archive[0].Executed.String(), Source: &pieces{}}, "its manifest says")
		_ = fails(t.Context(), "an applier error", from(archive...), "piece 4", archive[3].gtid, "1062", "Duplicate entry")

		withGap := archive[2]
		withGap.Transactions = 2
		_ = fails(t.Context(), "a missing transaction", from(archive[0], withGap), "piece 3 has 1 transactions instead of 2")
		if c.flavor() == "mysql" {
			_ = fails(t.Context(), "a missing piece", from(archive[0], archive[2]), "GTID check", "piece 3")
			_ = fails(t.Context(), "a repeated piece", from(archive[0], archive[0]), "applied 1 transactions")
		}

		oneBatchPerPiece(t)
		broken := fmt.Errorf("read the store: %w", io.EOF)
		replay := Replay{Executed: c.backup, Source: &pieces{list: archive[:2], atEnd: func() error { return broken }}}
		if err := fails(t.Context(), "a failed source", replay); !errors.Is(err, broken) {
			t.Errorf("%v does not wrap the source's error", err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		replay = from(archive[:3]...)
		replay.Progress = func(int) { cancel() }
		if err := fails(ctx, "cancellation", replay); !errors.Is(err, context.Canceled) {
			t.Errorf("%v is no cancellation", err)
		}
	})
}

func TestReplayStaysInsideTheDatadir(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		outside := filepath.Join(c.options.StagingArea, "outside") // no kernel sandbox protects this
		check(t, os.Mkdir(outside, 0o755))
		check(t, os.Chown(outside, int(c.options.CommandLine.UID), int(c.options.CommandLine.GID)))
		c.args = []string{"--loose-innodb-directories=" + outside}
		c.takeBackup()
		c.primary.exec("CREATE TABLE far (i INT) DATA DIRECTORY = '"+outside+"'", "INSERT INTO far VALUES (7)")
		if c.flavor() == "mariadb" {
			c.primary.exec("CREATE TABLE m (i INT) ENGINE=MyISAM DATA DIRECTORY = '"+outside+"'",
				"CREATE TABLE p (i INT) PARTITION BY HASH (i) (PARTITION p0 DATA DIRECTORY = '"+outside+"')")
		}
		archive := c.archive(10)
		c.primary.kill()
		files, _ := filepath.Glob(outside + "/*")
		for _, file := range files {
			check(t, os.RemoveAll(file))
		}

		datadir := c.unpack()
		_, err := ReplayOnClone(t.Context(), c.options.Options, datadir, Replay{Executed: c.backup, Source: &pieces{list: archive}})
		if files, _ := filepath.Glob(outside + "/*"); len(files) > 0 {
			t.Errorf("the replay has created %v", files)
		}
		check(t, err)
		c.checkServed(c.serveOptions(t), datadir, "7|\n", "SELECT * FROM shop.far")
	})
}

func TestReplayEndsIfTheApplierIsStuck(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		c.takeBackup("INSERT INTO t VALUES (1, '')", "XA START 'x'", "UPDATE t SET v = 'locked'", "XA END 'x'", "XA PREPARE 'x'")
		c.primary.exec("XA COMMIT 'x'", "UPDATE t SET v = 'later'")
		update := c.archive(1)[1:] // it waits for the lock of the prepared transaction
		c.primary.kill()

		o := c.options.Options
		o.BootTimeout = 8 * time.Second
		_, err := ReplayOnClone(t.Context(), o, c.unpack(), Replay{Executed: c.backup, Source: &pieces{list: update}})
		if !errors.Is(err, stall.ErrStalled) || !strings.Contains(err.Error(), "piece 2") {
			t.Errorf("got %v", err)
		}
		c.checkNothingLeft()
	})
}

func TestReplayLeavesMemoryTablesEmpty(t *testing.T) {
	onBothPrimaries(t, func(t *testing.T, c *replayCase) {
		c.takeBackup("CREATE TABLE cache (i INT PRIMARY KEY) ENGINE=MEMORY", "CREATE TABLE replaced LIKE cache",
			c.pick("DO 0", "CREATE TRIGGER copy AFTER UPDATE ON cache FOR EACH ROW INSERT INTO t (v) VALUES (NEW.i)"))
		c.primary.exec("SET sql_log_bin = 0", "INSERT INTO cache VALUES (1), (2)", "INSERT INTO replaced VALUES (1)", "SET sql_log_bin = 1",
			c.pick("SET binlog_transaction_compression = ON", "DO 0"),
			"UPDATE cache SET i = 3 WHERE i = 1",
			c.pick("DO 0", "BEGIN"), "INSERT INTO t (v) VALUES ('mixed')", "DELETE FROM cache WHERE i = 2", "COMMIT",
			"DELETE FROM replaced WHERE i = 1", "CREATE TABLE durable (i INT)", "RENAME TABLE replaced TO old, durable TO `replaced`",
			"INSERT INTO replaced VALUES (7)",
			"CREATE DATABASE gone", "USE gone", "DROP DATABASE gone", "CREATE TABLE shop.noschema (i INT)")
		queries := []string{shopRows, "SELECT * FROM shop.replaced", "SELECT COUNT(*) FROM shop.noschema"}

		datadir := c.unpack()
		_, err := ReplayInDirectory(t.Context(), c.serveOptions(t), datadir, Replay{Executed: c.backup, Source: &pieces{list: c.archive(3)}})
		check(t, err)
		c.checkServed(c.serveOptions(t), datadir, rowsOf(t, c.primary.db, queries...)+"0|\n", append(queries, "SELECT COUNT(*) FROM shop.cache")...)
	})
}
