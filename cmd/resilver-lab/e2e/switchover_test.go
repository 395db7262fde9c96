//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestSwitchoverCommand covers a plan, a switchover that a lock blocks, one that succeeds, and restarts of the new
// primary. `make switches` repeats switchovers and kills processes.
func TestSwitchoverCommand(t *testing.T) { onEngines(t, switchoverCommand) }

func switchoverCommand(t *testing.T, engine string) {
	told := filepath.Join(t.TempDir(), "told")
	s := upSwitchoverLab(t, engine, true, map[string]string{
		"node.on_role": fmt.Sprintf(`[/bin/sh, -c, 'echo "$RESILVER_NODE $1 $RESILVER_PRIMARY" >> %s', hook]`, told)})
	db1, db2, db3, ctx := s.Node(1), s.Node(2), s.Node(3), t.Context()
	says := func(n *lab.Node, code int, words string, args ...string) {
		t.Helper()
		if got, said := runResilver(t, n, args...); got != code || !strings.Contains(said, words) {
			t.Fatalf("resilver %v: exit code %d, want %d and %q: %s", args, got, code, words, said)
		}
	}
	s.awaitHealthyCluster()
	must(t, db2.ExecSQL(ctx, "STOP REPLICA SQL_THREAD"))
	says(db3, 3, "FAIL  candidate: the SQL thread on db2 is stopped", "switch", "db2")
	says(db3, 0, "db3 would become the primary", "switch", "--plan")
	must(t, db2.ExecSQL(ctx, "START REPLICA"))
	s.awaitHealthyCluster()
	awaitHealthyStatus(t, db2)

	must(t, db1.WithSession(ctx, func(ctx context.Context, conn *sql.Conn) error {
		_, err := conn.ExecContext(ctx, "LOCK TABLES lab.faults WRITE")
		says(db3, 1, "the switchover was aborted, and db1 is writable again: set db1 read-only", "switch", "db2")
		if _, still := conn.ExecContext(ctx, "UNLOCK TABLES"); still != nil {
			t.Errorf("the session that was in the way: %v", still)
		}
		return err
	}))
	if primary := s.awaitHealthyCluster(); primary != db1 {
		t.Fatalf("the primary is %s", primary.Name)
	}
	must(t, lab.WaitFor(ctx, time.Minute, "its event", func(ctx context.Context) (bool, string) {
		events, _, _, _ := db3.RunResilverOutput(ctx, "events")
		return strings.Contains(events, "was aborted"), events
	}))

	says(db3, 0, "db2 is now the primary, replacing db1", "switch", "db2")
	requirePrimaryEndpoint(t, db2)
	says(db1, 0, "db2 is already the primary", "switch", "db2")
	says(db1, 3, "the primary is db2", "open")
	s.awaitHealthyCluster()
	must(t, lab.WaitFor(ctx, time.Minute, "the programs and the events", func(ctx context.Context) (bool, string) {
		lines, _ := os.ReadFile(told)
		events, _, _, _ := db3.RunResilverOutput(ctx, "events")
		said, all := string(lines)+events, true
		for _, words := range []string{"db1 primary db1", "db1 replica db2", "db2 primary db2", "switchover from db1, requested by", "hook ran for role replica"} {
			all = all && strings.Contains(said, words)
		}
		return all && strings.Count(string(lines), "\n") == 3, said
	}))

	// Semi-sync, which no option file turns on, comes back with it.
	must(t, db2.Kill(ctx, lab.Mysqld))
	s.awaitHealthyCluster()
	must(t, db1.StopSidecar(ctx))
	must(t, db3.StopSidecar(ctx))
	must(t, db2.Kill(ctx, lab.Mysqld))
	awaitStatusText(t, db2, "resilver open --no-majority")
	if says(db2, 3, "no quorum to confirm the primary", "open"); isWritable(ctx, db2) {
		t.Fatal("db2 is open without a majority")
	}
	says(db2, 0, "is the primary and is writable", "open", "--no-majority")
	_, err := s.client.LongestGap(ctx, time.Minute)
	must(t, err)
	requirePrimaryEndpoint(t, db2)
	must(t, db1.StartSidecar())
	must(t, db3.StartSidecar())
	s.requireNothingLost()
}
