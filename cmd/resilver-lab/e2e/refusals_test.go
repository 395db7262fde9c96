//go:build proof

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// TestInvariant7SystemicFaultBlocksAllRebuilds injects the same fault on two replicas, which points to a cause
// upstream.
func TestInvariant7SystemicFaultBlocksAllRebuilds(t *testing.T) {
	onEngines(t, systemicFaultBlocksAllRebuilds)
}

func systemicFaultBlocksAllRebuilds(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.systemic_window": "10m", "policy.broken_for": "10s"})
	db2, db3 := c.Node(2), c.Node(3)
	id2, id3 := identityOf(t, db2), identityOf(t, db3)
	before := startedRebuilds(t, c)
	injectFault(t, c, db2, "row-missing")
	injectFault(t, c, db3, "row-missing")
	for _, n := range []*lab.Node{db2, db3} {
		awaitRefusal(t, n, "not-systemic", 30*time.Second)
		awaitMetric(t, n, `resilver_guard_failing{guard="not-systemic"}`, 1)
	}
	requireNoNewRebuild(t, c, before, 3*10*time.Second)
	id2.requireUntouched(t, db2)
	id3.requireUntouched(t, db3)
}

// TestRestoredRowDoesNotJustifyOverwritingOthers lets the primary lose some rows. One is restored, and the next is
// replaced by a different row. Restoring the first must not let a repair or a clone take the second from the replicas,
// even if the table cannot be repaired.
func TestRestoredRowDoesNotJustifyOverwritingOthers(t *testing.T) {
	onEngines(t, restoredRowDoesNotJustifyOverwritingOthers)
}

func restoredRowDoesNotJustifyOverwritingOthers(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.systemic_window": "10m", "policy.broken_for": "4s", "policy.cooldown": "1s"})
	db1, replicas := c.Node(1), c.Nodes[1:]
	must(t, db1.ExecSQL(t.Context(), "CREATE TABLE lab.kept (id INT PRIMARY KEY, v VARCHAR(9))", "INSERT INTO lab.kept VALUES (1, 'a'), (2, 'b'), (3, 'c')"))
	for _, n := range replicas {
		awaitCaughtUpWith(t, n, db1)
	}
	must(t, replicas[1].ExecSQL(t.Context(), "STOP REPLICA"))
	damageReplica(t, replicas[1], "CREATE TRIGGER lab.mine BEFORE DELETE ON lab.kept FOR EACH ROW SET @x = 1") // so that its rows cannot be repaired
	must(t, replicas[1].ExecSQL(t.Context(), "START REPLICA"))
	must(t, db1.ExecSQL(t.Context(), "SET sql_log_bin = 0", "DELETE FROM lab.kept", "SET sql_log_bin = 1",
		"INSERT INTO lab.kept VALUES (1, 'a')", "INSERT INTO lab.kept VALUES (2, 'other')"))
	for _, n := range replicas {
		awaitRefusal(t, n, "not-systemic", time.Minute)
	}
	must(t, lab.Sleep(t.Context(), 10*time.Second)) // in which nothing may begin
	for _, n := range replicas {
		awaitRefusal(t, n, "not-systemic", time.Minute)
		rows, err := n.QueryValue(t.Context(), "SELECT GROUP_CONCAT(v ORDER BY id) FROM lab.kept")
		if must(t, err); rows != "a,b,c" {
			t.Errorf("%s has %s", n.Name, rows)
		}
		requireNoQuarantine(t, n)
	}
}

// TestInvariant6OnlyCurableFaultsLeadToARebuild keeps account and network faults in place for three times
// policy.broken_for.
func TestInvariant6OnlyCurableFaultsLeadToARebuild(t *testing.T) { onEngines(t, onlyCurable) }

func onlyCurable(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	db2, db3 := c.Node(2), c.Node(3)
	id2, id3 := identityOf(t, db2), identityOf(t, db3)
	before := startedRebuilds(t, c)
	injectFault(t, c, db2, "wrong-password")
	injectFault(t, c, db3, "source-unreachable")
	awaitClass(t, db2, state.ClassCredential)
	awaitClass(t, db3, state.ClassTransient)
	requireNoNewRebuild(t, c, before, 3*brokenFor)
	awaitClass(t, db2, state.ClassCredential)
	awaitClass(t, db3, state.ClassTransient)
	checkWrongPasswordBlocksRebuild(t, c, db2)
	requireNoNewRebuild(t, c, before, brokenFor+2*time.Second)
	id2.requireUntouched(t, db2)
	id3.requireUntouched(t, db3)
}

// checkWrongPasswordBlocksRebuild restores replication, and then gives a replica a fault that a clone fixes together
// with a wrong password, which would make the clone useless. It must not be rebuilt, however the wrong password shows.
func checkWrongPasswordBlocksRebuild(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	ctx := t.Context()
	for _, n := range c.Nodes[1:] {
		must(t, n.ReplicateFrom(ctx, c.Node(1)))
		must(t, n.WaitReplicating(ctx, time.Minute))
	}
	requireExitCode(t, n, 0, "pause", "--reason", "until it is broken twice", "--node", n.Name)
	injectFault(t, c, n, "row-missing")
	// Changed at the source: another CHANGE here would drop the relay log, and
	// the row's error with it.
	must(t, c.Node(1).ExecSQL(ctx, "ALTER USER repl@'%' IDENTIFIED BY 'changed'"))
	must(t, n.ExecSQL(ctx, "STOP REPLICA IO_THREAD", "START REPLICA IO_THREAD"))
	requireExitCode(t, n, 0, "resume", "--node", n.Name)
	awaitClass(t, n, state.ClassDivergent)
	awaitRefusalReason(t, n, "source-account", "I/O thread error 1045", time.Minute)
	requireRebuildRefused(t, n, "source-account")
}

// TestInvariant1DivergedPrimaryIsNotRebuilt gives the primary a source and lets it diverge from that, so that it looks
// like a broken replica.
func TestInvariant1DivergedPrimaryIsNotRebuilt(t *testing.T) {
	onEngines(t, divergedPrimaryIsNotRebuilt)
}

func divergedPrimaryIsNotRebuilt(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	db1, db2 := c.Node(1), c.Node(2)
	before, rebuilds := datadirIdentity(t, db1), startedRebuilds(t, c)
	ctx := t.Context()
	must(t, db1.ExecSQL(ctx, "CREATE TABLE lab.trap (id INT PRIMARY KEY)"))
	gtids, err := db1.ExecutedGTIDs(ctx)
	must(t, err)
	must(t, db2.WaitExecuted(ctx, gtids, time.Minute))
	must(t, db1.ExecSQL(ctx, "SET sql_log_bin=0", "INSERT INTO lab.trap VALUES (1)", "SET sql_log_bin=1"))
	must(t, db2.ExecSQL(ctx, "STOP REPLICA"))
	must(t, db2.ExecSQL(ctx, onReplica(db2, "INSERT INTO lab.trap VALUES (1)")...))
	must(t, db2.ExecSQL(ctx, "START REPLICA"))
	must(t, db1.ReplicateFrom(ctx, db2))
	awaitClass(t, db1, state.ClassDivergent)
	awaitRefusal(t, db1, "not-primary", 30*time.Second)
	requireNoNewRebuild(t, c, rebuilds, 3*brokenFor)
	if now := datadirIdentity(t, db1); now != before {
		t.Error("the primary's datadir was replaced")
	}
	// db2 wrote a transaction of its own: nobody may rebuild it either. (With
	// MariaDB's strict mode it cannot even be broken in another way.)
	if engine == lab.MySQL {
		injectFault(t, c, db2, "duplicate-key")
		awaitRefusal(t, db2, "errant", 30*time.Second)
	}
}

// TestEachGuardRefusesARebuild goes through the reasons for not rebuilding a broken replica, and finally lets it be
// rebuilt.
func TestEachGuardRefusesARebuild(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	ctx := t.Context()

	before := startedRebuilds(t, c)
	requireExitCode(t, db3, 0, "pause", "--reason", "upgrade of the rack")
	injectFault(t, c, db2, "row-missing")
	awaitRefusal(t, db2, "paused", time.Minute)
	requireExitCode(t, db2, 3, "rebuild")

	// Without the other sidecars there is no quorum, and nothing is known.
	must(t, db1.Kill(ctx, sidecarProgram))
	must(t, db3.Kill(ctx, sidecarProgram))
	awaitRefusal(t, db2, "role-known", time.Minute)
	awaitRefusal(t, db2, "lease", time.Minute)
	must(t, db1.StartSidecar())
	must(t, db3.StartSidecar())
	awaitMembership(t, c)

	// A donor that does not exist, or is the node itself.
	for _, from := range []string{"db2", "db9"} {
		_, stderr, code, err := db2.RunResilverOutput(ctx, "rebuild", "--from", from)
		must(t, err)
		if code != 2 || !strings.Contains(stderr, "--from "+from+": ") {
			t.Errorf("--from %s: exit code %d, want 2 and the node's name: %s", from, code, stderr)
		}
	}
	// Too little room: what must stay free is more than there is.
	must(t, db2.SetConfig(map[string]string{"rebuild.min_free": "100TiB"}))
	restartSidecar(t, c, db2)
	awaitRefusal(t, db2, "disk-space", time.Minute)
	_, stderr, code, err := db2.RunResilverOutput(ctx, "rebuild", "--override", "disk-space")
	must(t, err)
	if code != 2 || !strings.Contains(stderr, "safety check disk-space cannot be overridden") {
		t.Errorf("disk-space overridden: exit code %d: %s", code, stderr)
	}
	// Observe: it says what it would do.
	must(t, db2.SetConfig(map[string]string{"rebuild.min_free": "5%", "policy.mode": "observe"}))
	restartSidecar(t, c, db2)
	requireExitCode(t, db3, 0, "resume")
	awaitRefusal(t, db2, "mode", time.Minute)
	requireNoNewRebuild(t, c, before, brokenFor)

	must(t, db2.SetConfig(map[string]string{"policy.mode": "heal"}))
	restartSidecar(t, c, db2)
	awaitHealed(t, db2, 1)
	requireEqualData(t, c)

	// Over its budget.
	must(t, db2.SetConfig(map[string]string{"policy.budget.node_per_day": "1"}))
	restartSidecar(t, c, db2)
	injectFault(t, c, db2, "duplicate-key")
	awaitRefusal(t, db2, "budget-node", time.Minute)
	requireExitCode(t, db2, 3, "rebuild")
	requireExitCode(t, db2, 0, "rebuild", "--override", "budget-node", "--override", "cooldown", "--follow")
	awaitHealed(t, db2, 2)
	requireEqualData(t, c)
}

// requireExitCode runs resilver on a node and checks the exit code.
func requireExitCode(t *testing.T, n *lab.Node, want int, args ...string) {
	t.Helper()
	if code, said := runResilver(t, n, args...); code != want {
		t.Fatalf("resilver %v: exit code %d, want %d: %s", args, code, want, said)
	}
}

func restartSidecar(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	n.SetSidecarEnv()
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
}

// awaitRefusal waits until the node's plan shows this guard failing.
func awaitRefusal(t *testing.T, n *lab.Node, guard string, within time.Duration) {
	t.Helper()
	awaitRefusalReason(t, n, guard, "", within)
}

// awaitRefusalReason waits until the guard fails with a reason that contains words.
func awaitRefusalReason(t *testing.T, n *lab.Node, guard, words string, within time.Duration) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), within, fmt.Sprintf("%s to refuse by guard %s", n.Name, guard), func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		seen := []string{string(plan.Diagnosis.Class)}
		for _, g := range plan.Guards {
			if g.Verdict != model.Pass {
				seen = append(seen, g.ID)
			}
			if g.ID == guard && g.Verdict != model.Pass && strings.Contains(g.Reason, words) {
				if plan.WouldAct {
					t.Errorf("%s would act against its guard %s", n.Name, guard)
				}
				t.Logf("%s refuses: %s: %s", n.Name, g.ID, g.Reason)
				return true, ""
			}
		}
		return false, strings.Join(seen, " ")
	}))
}

// awaitClass waits until the node's fault has this class.
func awaitClass(t *testing.T, n *lab.Node, class state.Class) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, fmt.Sprintf("%s to be %s", n.Name, class), func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		return plan.Diagnosis.Class == class, string(plan.Diagnosis.Class + " " + state.Class(plan.Diagnosis.Reason))
	}))
}

// startedRebuilds returns the number of rebuilds so far. Call it before injecting the fault.
func startedRebuilds(t *testing.T, c *lab.Cluster) int {
	t.Helper()
	rs, err := c.Node(1).RebuildHistory(t.Context())
	must(t, err)
	return len(rs)
}

// requireNoNewRebuild checks for the given time that the number of rebuilds stays at before.
func requireNoNewRebuild(t *testing.T, c *lab.Cluster, before int, span time.Duration) {
	t.Helper()
	deadline := time.Now().Add(span)
	for time.Now().Before(deadline) {
		for _, n := range c.Nodes {
			now, err := n.RebuildHistory(t.Context())
			must(t, err)
			if len(now) > before {
				t.Fatalf("%s was rebuilt: %+v", now[0].Node, now[0])
			}
		}
		select {
		case <-t.Context().Done():
			t.Fatal(t.Context().Err())
		case <-time.After(500 * time.Millisecond):
		}
	}
}
