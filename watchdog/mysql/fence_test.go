package mysql

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/sys/testtier"
)

// semiSyncMariaDB is a primary whose commits wait for a replica that does not exist.
func semiSyncMariaDB(t *testing.T) *node {
	t.Helper()
	n := mariaNode(t, "fence", 9)
	if err := errors.Join(n.initMariaDBDatadir(), n.start()); err != nil {
		t.Fatal(err)
	}
	n.mustExec(t, "CREATE DATABASE t", "CREATE TABLE t.a (id INT PRIMARY KEY)", "INSERT INTO t.a VALUES (0)",
		"CREATE USER app@localhost", "GRANT ALL ON t.* TO app@localhost", "FLUSH BINARY LOGS",
		"SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, GLOBAL rpl_semi_sync_master_timeout = 3600000, GLOBAL rpl_semi_sync_master_enabled = ON")
	t.Cleanup(n.killAndDisconnect)
	return n
}

// startInserts starts concurrent inserts, and counts those that receive an OK.
func startInserts(t *testing.T, n *node, writers int) *atomic.Int32 {
	t.Helper()
	acknowledged := new(atomic.Int32)
	for i := range writers {
		db := n.connectAs(t, "app")
		go func() {
			if _, err := db.ExecContext(t.Context(), fmt.Sprintf("INSERT INTO t.a VALUES (%d)", i+1)); err == nil {
				acknowledged.Add(1)
			}
		}()
	}
	waitFor(t, "all writers are in their commit", func() bool {
		return n.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'INSERT%'") == fmt.Sprint(writers)
	})
	time.Sleep(200 * time.Millisecond)
	return acknowledged
}

func fenceWithin(t *testing.T, n *node) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	return n.server.Fence(ctx)
}

func TestMariaDBWithWaitingCommits(t *testing.T) {
	testtier.Integration(t)
	n, ctx := semiSyncMariaDB(t), t.Context()
	locker := n.connectAs(t, "root")
	if _, err := locker.ExecContext(ctx, "FLUSH TABLES WITH READ LOCK"); err != nil {
		t.Fatal(err)
	}
	acknowledged := startInserts(t, n, 8)
	if count, err := n.server.CommitsInProgress(ctx); count != 0 || err != nil {
		t.Errorf("%d commits are in progress under a global read lock: %v", count, err)
	}
	_ = locker.Close()
	waitFor(t, "all commits are in progress", func() bool {
		count, _ := n.server.CommitsInProgress(ctx)
		return count == 8 && n.server.Observe(ctx).SemiSync.Waiting > 0
	})

	for range maxSessions + 1 {
		if _, err := n.server.SchemaSnapshot(ctx); !errors.Is(err, ErrCommitsWait) {
			t.Fatalf("Structure: %v", err)
		}
		if obs := n.server.Observe(ctx); !obs.Reachable || obs.SemiSync.Waiting == 0 {
			t.Fatalf("Observe: %+v", obs)
		}
	}
	if _, err := n.server.PrimarySettings(ctx); err != nil {
		t.Errorf("Duties: %v", err)
	}
	shutdown := n.server.PrepareShutdown(ctx, func() error { return errors.New("MariaDB cannot be drained") })
	for name, err := range map[string]error{"Fence": fenceWithin(t, n), "CloseToWriters": n.server.SetReadOnly(ctx, true), "PrepareShutdown": shutdown} {
		if !errors.Is(err, ErrCommitsWait) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if got := acknowledged.Load(); got > 0 {
		t.Errorf("%d commits were acknowledged without a replica", got)
	}
}

func TestMariaDBFenceInterruptsLongStatement(t *testing.T) {
	testtier.Integration(t)
	n := semiSyncMariaDB(t)
	app, ended := n.connectAs(t, "app"), make(chan error, 1)
	go func() { _, err := app.ExecContext(t.Context(), "UPDATE t.a SET id = 1 + SLEEP(60)"); ended <- err }()
	waitFor(t, "the statement runs", func() bool {
		return n.queryValue(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE STATE = 'User sleep'") == "1"
	})
	if err := fenceWithin(t, n); err != nil || n.queryValue(t, "SELECT @@GLOBAL.read_only") != "1" {
		t.Fatalf("the server is not read-only: %v", err)
	}
	if <-ended == nil {
		t.Error("the statement was acknowledged")
	}
}

// semiSyncMySQL is like semiSyncMariaDB.
func semiSyncMySQL(t *testing.T, name string) *node {
	t.Helper()
	n := startOwnMySQL(t, name)
	n.mustExec(t, "CREATE DATABASE t", "CREATE TABLE t.a (id INT PRIMARY KEY)", "CREATE USER app@localhost", "GRANT ALL ON t.* TO app@localhost",
		"INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
		"SET GLOBAL rpl_semi_sync_source_timeout = 3600000", "SET GLOBAL rpl_semi_sync_source_enabled = ON")
	return n
}

// The shutdown finishes, no client receives an OK, and an administrator cannot write meanwhile.
func TestShutdownWithWaitingCommits(t *testing.T) {
	testtier.Integration(t)
	n := semiSyncMySQL(t, "shutdown")
	n.mustExec(t, "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 2") // with 1, a shutdown ends the wait itself
	acknowledged := startInserts(t, n, 8)

	drained := false
	err := n.server.PrepareShutdown(t.Context(), func() error { drained = true; return nil })
	if err != nil || !drained {
		t.Fatalf("drained: %t, %v", drained, err)
	}
	if obs := n.server.Observe(t.Context()); !obs.SuperReadOnly || !obs.OfflineMode {
		t.Errorf("an administrator can write: %+v", obs)
	}

	n.stop()
	if !n.cmd.ProcessState.Success() {
		t.Errorf("the shutdown did not finish: %s", n.cmd.ProcessState)
	}
	if got := acknowledged.Load(); got > 0 {
		t.Errorf("%d commits were acknowledged without a replica", got)
	}
}

// TestFenceWithWaitingCommits: MySQL becomes read-only without being killed, and no client receives an OK.
func TestFenceWithWaitingCommits(t *testing.T) {
	testtier.Integration(t)
	n := semiSyncMySQL(t, "fence")
	acknowledged := startInserts(t, n, 8)
	if err := fenceWithin(t, n); err != nil || n.queryValue(t, "SELECT @@GLOBAL.super_read_only") != "1" {
		t.Fatalf("the server is not read-only: %v", err)
	}
	if got := acknowledged.Load(); got > 0 {
		t.Errorf("%d commits were acknowledged without a replica", got)
	}
}

// TestPendingSuperReadOnlyIsWritable: MySQL shows super_read_only=ON before the statement has its locks. If that
// counted as read-only, a primary whose commits hang would not be killed before its lease expires.
func TestPendingSuperReadOnlyIsWritable(t *testing.T) {
	testtier.Integration(t)
	n := semiSyncMySQL(t, "pending")
	t.Cleanup(n.killAndDisconnect)
	startInserts(t, n, 1)

	ctx, cancel := context.WithCancel(t.Context())
	root, ended := n.connectAs(t, "root"), make(chan struct{})
	go func() { _, _ = root.ExecContext(ctx, "SET GLOBAL super_read_only = ON"); close(ended) }()
	defer func() { cancel(); <-ended }()
	waitFor(t, "the statement waits", func() bool { return n.queryValue(t, "SELECT @@GLOBAL.super_read_only") == "1" })

	if obs := n.server.Observe(t.Context()); !obs.Writable() {
		t.Errorf("the server does not count as writable: %+v", obs)
	}
}
