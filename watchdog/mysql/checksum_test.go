package mysql

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/user"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/sys/testtier"
)

func TestChecksums(t *testing.T) {
	testtier.Integration(t)
	testChecksums(t, &lab.pair)
}

func TestMariaDBChecksums(t *testing.T) { testChecksums(t, mariaPair(t)) }

// comparedTables defines tables with every kind of column and key.
var comparedTables = map[string]string{
	"ints":    "a INT, b INT UNSIGNED, v INT, f FLOAT, d DOUBLE, PRIMARY KEY (b, a)",
	"texts":   "k VARCHAR(20) CHARACTER SET latin1 COLLATE latin1_swedish_ci, v INT, t LONGTEXT, PRIMARY KEY (k)",
	"wide":    "k VARCHAR(20) CHARACTER SET utf16, d DATE, v INT, n VARCHAR(20) NULL, PRIMARY KEY (d, k)",
	"bytes":   "k VARBINARY(16), v INT, b LONGBLOB, PRIMARY KEY (k)",
	"times":   "k TIMESTAMP(6) NOT NULL DEFAULT '2000-01-01', m DECIMAL(20,5), v INT, y YEAR, c TIME(3), PRIMARY KEY (k, m)",
	"odd":     "id BIGINT PRIMARY KEY AUTO_INCREMENT, v INT, e ENUM('', 'x', 'y'), s SET('p', 'q'), b BIT(17), j JSON, g GEOMETRY, w INT AS (v * 2) VIRTUAL, z INT AS (v + 1) STORED",
	"keyless": "v INT, n VARCHAR(20) NULL",
	"enums":   "e ENUM('z', 'a', 'm') PRIMARY KEY, v INT",
	"kinds":   "e ENUM('z', 'a', 'it''s, m'), s SET('p', 'q'), b BIT(9), f FLOAT, d DOUBLE, v INT, PRIMARY KEY (e, s, b, f, d)",
}

func createComparedTables(t *testing.T, p *pair) {
	list := []string{"CREATE DATABASE cmp", "USE cmp"}
	for name, columns := range comparedTables {
		list = append(list, "CREATE TABLE "+name+" ("+columns+")")
	}
	for i := range 60 {
		list = append(list,
			fmt.Sprintf("INSERT INTO ints VALUES (%d, %d, 0, %d.1, %d.3)", i-30, i%7, i, i),
			fmt.Sprintf("INSERT INTO texts VALUES ('k%d %c', 0, 'text %d')", i, 'a'+i%5, i),
			fmt.Sprintf("INSERT INTO wide VALUES ('é%d', '2020-01-%02d', 0, '')", i, 1+i%28),
			fmt.Sprintf("INSERT INTO bytes VALUES (UNHEX('%04x00'), 0, REPEAT(X'00ff', 50))", i*7),
			fmt.Sprintf("INSERT INTO times VALUES ('2020-01-%02d 10:00:00.%06d', -%d.5, 0, 2000, '-10:00:00.5')", 1+i%28, i, i),
			fmt.Sprintf(`INSERT INTO odd (v, e, s, b, j, g) VALUES (0, 'x', 'p', %d, '{"a": %d}', ST_GeomFromText('POINT(%d 2)'))`, i, i, i),
			fmt.Sprintf("INSERT INTO kinds VALUES (%d, %d, %d, %d.1, -%d.7, 0)", 1+i%3, i%4, i%5, i%2, i),
			fmt.Sprintf("INSERT INTO keyless VALUES (%d, 'a')", i%3))
	}
	p.source.mustExec(t, append(list, "INSERT INTO enums VALUES ('z', 1), ('a', 2), ('m', 3)")...)
}

// allTableRanges returns one unbounded range for each of comparedTables.
func allTableRanges() []model.TableRange {
	var out []model.TableRange
	for name := range comparedTables {
		out = append(out, model.TableRange{TableName: model.TableName{Schema: "cmp", Table: name}})
	}
	return out
}

func testChecksums(t *testing.T, p *pair) {
	source, private := setUpComparison(t, p)
	checkFrozenClone(t, p, source, private)
	writes := startWriters(t, p)
	// Each batch has a later position, and is read while writes continue. A difference counts only if it shows five
	// times in a row.
	const rounds = 4
	before, again := "", 0
	for i := range rounds {
		writes.waitForWrite(t)
		batch := requestChecksums(t, source, allTableRanges(), 7)
		if (batch.RangesDone == 0 || len(batch.Chunks) < 5) && !ranOutOfTime(batch) {
			t.Fatalf("round %d: %d of %d walks, %d chunks", i, batch.RangesDone, len(comparedTables), len(batch.Chunks))
		}
		if batch.Position == before {
			t.Fatalf("round %d: nothing was written since %s", i, before)
		}
		before = batch.Position
		differ := writes.whilePaused(func() []model.Chunk { return differingChunks(t, private, batch) })
		for range 4 {
			if len(differ) > 0 {
				again++
				writes.waitForWrite(t)
				batch := requestChecksums(t, source, rangesOfChunks(differ), 0)
				differ = writes.whilePaused(func() []model.Chunk { return differingChunks(t, private, batch) })
			}
		}
		if len(differ) > 0 {
			t.Fatalf("round %d: %+v", i, differ)
		}
	}
	writes.stop()
	t.Logf("%d rounds under %d transactions; %d times something was asked again", rounds, writes.done.Load(), again)
	checkPlantedDifferences(t, p, source, private)
	checkKeylessChunks(t, source, private)
	checkRandomChunks(t, source, private)
	checkInvalidKeysAreRefused(t, source)
	checkSwappedValuesChangeSum(t, p, source)
	checkOnlyVirtualColumns(t, p, source)
	checkSampling(t, p, source)
	checkBatchedLayouts(t, p, source)
}

// setUpComparison returns the pair's source, and a temporary mysqld on a copy of its replica that is configured to
// replicate from it.
func setUpComparison(t *testing.T, p *pair) (source, private *Server) {
	t.Helper()
	maria, flavor := p != &lab.pair, "mysql"
	me, err := user.Current()
	if err != nil {
		t.Fatal(err)
	}
	o := GrantsOptions{Flavor: flavor, Version: p.source.version, Account: AccountSidecar, Name: "compares", OSUser: me.Username, Checksum: true}
	if maria {
		o.Flavor, o.OSUser, o.Password = "mariadb", "", pw(sidecarPassword)
	}
	statements, err := Grants(o)
	if err != nil {
		t.Fatal(err)
	}
	own := Options{User: "compares", Password: o.Password}
	p.source.mustExec(t, statements...)
	createComparedTables(t, p)
	t.Cleanup(func() { // the test's context has ended
		if err := execAll(p.source.root, "DROP DATABASE cmp", "DROP USER compares@localhost"); err != nil {
			t.Error(err)
		}
	})
	p.waitHealthy(t)
	config, err := p.replica.server.SourceConfig(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	config.Password = pw(replPassword)

	p.replica.stop()
	n, err := newCloneOfReplica(p)
	if err := errors.Join(err, p.replica.start()); err != nil {
		t.Fatal(err)
	}
	if maria {
		p.replica.mustExec(t, "SET GLOBAL read_only=ON")
	} else {
		p.replica.mustExec(t, "SET GLOBAL super_read_only=ON")
	}
	t.Cleanup(n.killAndDisconnect)
	quiet := map[bool][]string{false: {"--skip-replica-start", "--skip-log-bin", "--performance-schema=OFF", "--super-read-only=OFF"}, true: {"--skip-slave-start", "--sync-binlog=0", "--innodb-flush-log-at-trx-commit=0"}}[maria]
	if err := n.start(append([]string{"--skip-networking", "--server-id=77"}, quiet...)...); err != nil {
		t.Fatal(err)
	}
	own.Socket = p.source.socket
	source = openServer(t, own)
	own.Socket = n.socket
	private = openServer(t, own)
	if err := p.source.server.ReplicateUntil(t.Context(), "", "0-1-1", time.Second); !errors.Is(err, ErrNotSandbox) {
		t.Errorf("a server on the network was to follow: %v", err)
	}
	if _, err := p.source.server.Checksums(t.Context(), model.ChecksumRequest{}); !errors.Is(err, ErrDenied) {
		t.Errorf("an account without SELECT compares: %v", err)
	}
	if err := private.ConfigureSource(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	comparedClone = n
	return source, private
}

// checkFrozenClone checks that a clone which is briefly unresponsive still catches up, and that one which stays
// unresponsive counts as stalled. Starting the catch-up twice does no harm.
func checkFrozenClone(t *testing.T, p *pair, source, private *Server) {
	impatient := openServer(t, Options{User: private.opts.User, Password: private.opts.Password, Socket: private.opts.Socket, Timeout: 200 * time.Millisecond})
	p.source.mustExec(t, "INSERT INTO cmp.keyless VALUES (99, 'z')")
	position := requestChecksums(t, source, nil, 0).Position
	done := make(chan error, 1)
	freeze(t, comparedClone, func() {
		if err := impatient.ReplicateUntil(t.Context(), "", position, 500*time.Millisecond); !errors.Is(err, ErrStalled) {
			t.Errorf("it does not answer at all: %v", err)
		}
		go func() { done <- impatient.ReplicateUntil(t.Context(), "", position, 30*time.Second) }()
		select {
		case err := <-done:
			t.Errorf("it gave up: %v", err)
			done <- nil
		case <-time.After(time.Second):
		}
	})
	if err := <-done; err != nil {
		t.Errorf("after a silence: %v", err)
	}
	p.source.mustExec(t, "INSERT INTO cmp.keyless VALUES (99, 'z')")
	f := catchUp{server: private, position: requestChecksums(t, source, nil, 0).Position}
	defer f.releaseSession()
	var err error
	if f.ss, err = private.session(t.Context()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := f.start(t.Context()); err != nil {
			t.Errorf("sent twice: %v", err)
		}
	}
	if err := private.ReplicateUntil(t.Context(), "", f.position, 30*time.Second); err != nil {
		t.Error(err)
	}
}

// comparedClone is the temporary mysqld of the running test.
var comparedClone *node

func newCloneOfReplica(p *pair) (*node, error) {
	var n *node
	var err error
	if p == &lab.pair {
		n, err = newNode("compared", 77)
	} else {
		n, err = newMaria("maria-compared", 77)
	}
	if err == nil {
		err = copyTree(p.replica.datadir, n.datadir)
	}
	return n, err
}

// writers change all tables from several sessions until they are stopped.
type writers struct {
	pause sync.RWMutex // while it is locked, no transaction begins
	done  atomic.Int64 // committed transactions
	seen  int64        // the value of done during the last pause
	stop  func()
}

// whilePaused calls do while no client writes, so that a clone can catch up.
func (w *writers) whilePaused(do func() []model.Chunk) []model.Chunk {
	w.pause.Lock()
	defer w.pause.Unlock()
	w.seen = w.done.Load()
	return do()
}

// waitForWrite waits until a transaction has committed since the last pause.
func (w *writers) waitForWrite(t *testing.T) {
	t.Helper()
	waitFor(t, "a client to write", func() bool { return w.done.Load() > w.seen })
}

func startWriters(t *testing.T, p *pair) *writers {
	ctx, cancel := context.WithCancel(t.Context())
	var wait sync.WaitGroup
	w := &writers{}
	changes := []string{
		"UPDATE cmp.ints SET v = v + 1 WHERE b = %d", "UPDATE cmp.texts SET v = v + 1, t = REPEAT('é', v) WHERE k LIKE 'k%d%%'",
		"UPDATE cmp.wide SET v = v + 1, n = NULL WHERE d = '2020-01-1%d'", "UPDATE cmp.bytes SET v = v + 1, b = REPEAT('x', %d) ORDER BY k LIMIT 5",
		"UPDATE cmp.times SET v = v + %d LIMIT 9", "UPDATE cmp.odd SET v = v + 1, b = v WHERE id %% 7 = %d", "UPDATE cmp.keyless SET v = %d LIMIT 3",
		"UPDATE cmp.enums SET v = v + %d", "INSERT INTO cmp.odd (v) VALUES (%d)", "DELETE FROM cmp.odd WHERE id > 60 AND v = %d ORDER BY id DESC LIMIT 1",
	}
	for range 4 {
		wait.Go(func() {
			pace := time.NewTicker(5 * time.Millisecond) // a copy must be able to follow
			defer pace.Stop()
			for ctx.Err() == nil {
				<-pace.C
				if err := w.runTransaction(ctx, p.source.root, changes); err != nil && ctx.Err() == nil && errno(err) != 1213 && errno(err) != 1205 {
					t.Errorf("write: %v", err)
					return
				}
			}
		})
	}
	w.stop = func() { cancel(); wait.Wait() }
	t.Cleanup(w.stop)
	return w
}

// runTransaction commits three random changes in one transaction.
func (w *writers) runTransaction(ctx context.Context, on *sql.DB, changes []string) error {
	w.pause.RLock()
	defer w.pause.RUnlock()
	tx, err := on.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	for range 3 {
		if _, err := tx.ExecContext(ctx, fmt.Sprintf(changes[rand.IntN(len(changes))], rand.IntN(7))); err != nil {
			_ = tx.Rollback()
			return err
		}
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	w.done.Add(1)
	return nil
}

func requestChecksums(t *testing.T, s *Server, ranges []model.TableRange, rows int) model.Checksums {
	t.Helper()
	batch, err := s.Checksums(t.Context(), model.ChecksumRequest{Ranges: ranges, MaxRows: rows, Hash: model.HashCRC})
	if err != nil {
		t.Fatal(err)
	}
	return batch
}

// ranOutOfTime reports whether a snapshot has reached its time limit, as happens on a busy machine.
func ranOutOfTime(batch model.Checksums) bool { return batch.Seconds >= maxSnapshotAge.Seconds() }

// requestAllChecksums continues in further snapshots until all ranges are finished. Nothing may be written meanwhile.
func requestAllChecksums(t *testing.T, s *Server, ranges []model.TableRange, rows int) (all model.Checksums) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for left := slices.Clone(ranges); len(left) > 0; {
		if time.Now().After(deadline) {
			t.Fatalf("%d tables are still unread after a minute", len(left))
		}
		batch := requestChecksums(t, s, left, rows)
		all.Position = batch.Position
		all.Chunks = append(all.Chunks, batch.Chunks...)
		all.RangesDone += batch.RangesDone

		if left = left[batch.RangesDone:]; len(left) == 0 {
			break
		}
		if !ranOutOfTime(batch) {
			t.Fatalf("the snapshot ended after only %.2f s, at %s", batch.Seconds, left[0].TableName)
		}
		if n := len(batch.Chunks); n > 0 && batch.Chunks[n-1].TableName == left[0].TableName {
			left[0].After = batch.Chunks[n-1].Upto
		}
	}
	return all
}

// differingChunks makes the clone replicate up to the batch's position, and returns the batch's chunks that differ in
// it.
func differingChunks(t *testing.T, private *Server, batch model.Checksums) []model.Chunk {
	t.Helper()
	if err := private.ReplicateUntil(t.Context(), "", batch.Position, 30*time.Second); err != nil {
		t.Fatal(err)
	}
	own, err := private.ChecksumChunks(t.Context(), batch.Chunks)
	if err != nil || len(own) != len(batch.Chunks) {
		t.Fatal(len(own), err)
	}
	var out []model.Chunk
	for i, c := range batch.Chunks {
		if !c.Equal(own[i]) {
			out = append(out, c)
		}
	}
	return out
}

func rangesOfChunks(chunks []model.Chunk) []model.TableRange {
	var out []model.TableRange
	for _, c := range chunks {
		out = append(out, model.TableRange{TableName: c.TableName, After: c.After, Upto: c.Upto, SingleChunk: true})
	}
	return out
}
