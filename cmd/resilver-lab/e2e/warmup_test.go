//go:build proof

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestRebuildLoadsTheDonorsPages uses a dump with its own name, outside the datadir.
func TestRebuildLoadsTheDonorsPages(t *testing.T) { onEngines(t, rebuildLoadsTheDonorsPages) }

func rebuildLoadsTheDonorsPages(t *testing.T, engine string) {
	const dataMB = 16
	ctx := t.Context()
	c := upWith(t, lab.Options{Engine: engine, Layout: lab.LayoutSplit, DataMB: dataMB, PoolMB: 64,
		SidecarConfig: map[string]string{"policy.cooldown": "0s"},
		MysqldOptions: []string{"innodb_buffer_pool_filename=pages", "innodb_buffer_pool_dump_pct=100"}})
	db2, db3 := c.Node(2), c.Node(3)
	rebuild := func(n int) string {
		must(t, lab.WaitFor(ctx, time.Minute, "the rebuild to begin", func(context.Context) (bool, string) {
			code, said := runResilver(t, db2, "rebuild", "--from", db3.Name)
			return code == 0, said
		}))
		awaitHealed(t, db2, n)
		awaitHealthCheck(t, db2, "/replica", 200, `"reason":null`)
		dump, _ := os.ReadFile(filepath.Join(db2.InnoDBDir(), "pages")) // there may be none
		return string(dump)
	}
	const tablePages = dataMB * 1_000_000 / (16 << 10)

	// Only the donor has read the table, and it has not dumped its pool since.
	must(t, db3.ExecSQL(ctx, "SELECT SUM(touched) FROM lab.bulk"))
	if lines := strings.Count(rebuild(1), "\n"); lines < tablePages {
		t.Errorf("the rebuilt server's dump lists %d pages, but the table has %d", lines, tablePages)
	}
	before := pagesRead(t, db2)
	must(t, db2.ExecSQL(ctx, "SELECT SUM(touched) FROM lab.bulk"))
	if read := pagesRead(t, db2) - before; read > tablePages/10 {
		t.Errorf("the first scan read %d of %d pages from disk", read, tablePages)
	}

	// A donor that does not dump keeps its file, and passes that on.
	must(t, db3.ExecSQL(ctx, "SET GLOBAL innodb_buffer_pool_dump_at_shutdown=OFF"))
	donorsDump := filepath.Join(db3.InnoDBDir(), "pages")
	must(t, os.WriteFile(donorsDump, []byte("0,5\n"), 0o640))
	if dump := rebuild(2); dump != "0,5\n" {
		t.Errorf("the rebuilt server's dump has %d bytes, and is not the donor's", len(dump))
	}
	if _, said := runResilver(t, db3, "doctor", "--all"); !strings.Contains(said, "innodb_buffer_pool_dump_at_shutdown is OFF on db3") {
		t.Errorf("doctor does not mention the setting:\n%s", said)
	}

	// Without a dump the rebuild succeeds, and the old server's dump does not outlive its data files.
	must(t, os.Remove(donorsDump))
	if dump := rebuild(3); dump != "" {
		t.Errorf("the rebuilt server has a dump of %d bytes", len(dump))
	}
	requireEqualData(t, c)
}

func pagesRead(t *testing.T, n *lab.Node) int {
	t.Helper()
	rows, err := n.QueryRows(t.Context(), "SHOW GLOBAL STATUS LIKE 'Innodb_pages_read'")
	must(t, err)
	pages, err := strconv.Atoi(rows[0]["Value"])
	must(t, err)
	return pages
}

// blockBufferPoolLoad makes the load at the node's next start last until release is called. The dump becomes a FIFO,
// on which mysqld waits as it would on a slow disk.
func blockBufferPoolLoad(t *testing.T, c *lab.Cluster, n *lab.Node) (release func()) {
	t.Helper()
	must(t, n.ExecSQL(t.Context(), "SET GLOBAL innodb_buffer_pool_dump_at_shutdown=OFF"))
	path := filepath.Join(n.Datadir, "ib_buffer_pool")
	must(t, os.RemoveAll(path))
	must(t, syscall.Mkfifo(path, 0o600))
	must(t, c.ChownToServerUser(path))

	release = func() {
		if fifo, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0); err == nil {
			must(t, os.Remove(path))
			must(t, fifo.Close())
		}
	}
	t.Cleanup(release)
	return release
}

func TestRestartWaitsForWarmUp(t *testing.T) { onEngines(t, restartWaitsForWarmUp) }

func restartWaitsForWarmUp(t *testing.T, engine string) {
	ctx := t.Context()
	c := upWith(t, lab.Options{Engine: engine, DataMB: 1, PoolMB: 32,
		SidecarConfig: map[string]string{"policy.drain_timeout": "0s", "policy.open_primary": "auto"}})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	must(t, c.WaitRecordedAsPrimary(ctx, db1, time.Minute))
	releaseDB2 := blockBufferPoolLoad(t, c, db2)
	blockBufferPoolLoad(t, c, db3)
	db3PID := db3.PID(lab.Mysqld)

	restarted := startRestartCommand(t, db1, "--all")
	awaitHealthCheck(t, db2, "/replica", 503, "warming-up")
	awaitHealthCheck(t, db2, "/candidate", 200, `"reason":null`)
	must(t, lab.WaitFor(ctx, 30*time.Second, "status to give the reason, and the lease to be free", func(context.Context) (bool, string) {
		_, said := runResilver(t, db1, "status")
		status, err := db1.Status(ctx)
		return strings.Contains(said, "db2: it is loading its buffer pool") && err == nil && status.Lease == nil, said
	}))

	// The only replica that can serve does so, warm or not.
	must(t, db3.ExecSQL(ctx, "STOP REPLICA"))
	awaitHealthCheck(t, db2, "/replica", 200, `"reason":null`)
	must(t, db3.ExecSQL(ctx, "START REPLICA"))
	awaitHealthCheck(t, db2, "/replica", 503, "warming-up")
	if db3.PID(lab.Mysqld) != db3PID {
		t.Fatal("db3 was restarted while db2 was warming up")
	}

	releaseDB2()
	awaitHealthCheck(t, db2, "/replica", 200, `"reason":null`)
	awaitHealthCheck(t, db3, "/replica", 503, "warming-up")
	awaitHealthCheck(t, db1, "/primary", 200, `"reason":null`)

	// db3 never finishes, so only the timeout lets the command go on.
	must(t, db1.RunResilver(ctx, "config", "set", "policy.warmup_timeout=5s"))
	must(t, <-restarted)
	awaitHealthCheck(t, db1, "/replica", 200, `"reason":null`)
	requireEqualData(t, c)
}

// startRestartCommand runs `resilver restart` in the background, once its safety checks pass.
func startRestartCommand(t *testing.T, n *lab.Node, target string) <-chan error {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, "the safety checks to pass", func(context.Context) (bool, string) {
		code, said := runResilver(t, n, "restart", target, "--plan")
		return code == 0 && !strings.Contains(said, "would be refused"), said
	}))

	done := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		done <- n.RunResilver(ctx, "restart", target)
	}()
	return done
}
