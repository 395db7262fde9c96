//go:build proof

package e2e

import (
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestRestartWatchesProgress checks that a transaction may take longer than rebuild.stall_timeout, but a frozen start
// may not.
func TestRestartWatchesProgress(t *testing.T) { onEngines(t, restartWatchesProgress) }

func restartWatchesProgress(t *testing.T, engine string) {
	const stallTimeout = 10 * time.Second
	ctx := t.Context()
	c := upWith(t, lab.Options{Engine: engine, DataMB: 1, PoolMB: 32,
		SidecarConfig: map[string]string{"policy.drain_timeout": "0s", "rebuild.stall_timeout": stallTimeout.String()}})
	db1, db2 := c.Node(1), c.Node(2)
	must(t, c.WaitRecordedAsPrimary(ctx, db1, time.Minute))
	await := func(what string, done func(context.Context) bool) {
		must(t, lab.Poll(ctx, time.Minute, 2*time.Millisecond, what, func(ctx context.Context) (bool, string) { return done(ctx), "" }))
	}

	restarted := startRestartCommand(t, db1, db2.Name)
	await("the shutdown", func(ctx context.Context) bool {
		_, err := db2.QueryValue(ctx, "SELECT 1")
		return err != nil
	})
	written := time.Now()
	must(t, db1.ExecSQL(ctx, "SET SESSION binlog_format=STATEMENT", // it takes 16 s, and only on the replicas
		"UPDATE lab.bulk SET touched = touched + 1 + SLEEP(0.02 * @@GLOBAL.read_only) WHERE id <= 800"))
	must(t, <-restarted)
	if took := time.Since(written); took < stallTimeout {
		t.Errorf("the restart waited only %s for the transaction", took)
	}
	requireEqualData(t, c)

	before := db2.PID(lab.Mysqld)
	restarted = startRestartCommand(t, db1, db2.Name)
	await("the new process", func(context.Context) bool {
		pid := db2.PID(lab.Mysqld)
		return pid != 0 && pid != before
	})
	must(t, db2.Signal(lab.Mysqld, syscall.SIGSTOP))
	err := <-restarted
	must(t, db2.Signal(lab.Mysqld, syscall.SIGCONT))
	if err == nil || !strings.Contains(err.Error(), "made no progress for 10s") {
		t.Errorf("a restart whose mysqld is frozen: %v", err)
	}
}
