//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/healing/node/mysqld"
	"resilver/healing/rebuild/boot"
	"resilver/watchdog/model"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// TestDeadServerIsRebuiltOnCommand kills mysqld and damages its files so that it cannot start. Nothing happens
// automatically. A manual rebuild heals it, and archives the transaction that only its logs have. A primary that dies
// in the same way is never rebuilt.
func TestDeadServerIsRebuiltOnCommand(t *testing.T) {
	t.Parallel()
	c, n := rebuildDeadServer(t, lab.Options{Engine: lab.MySQL})
	db1, db3 := c.Node(1), c.Node(3)
	dir := datadirIdentity(t, db1)
	damageAndKill(t, db1)
	awaitClass(t, db1, state.ClassUnreachable)
	requireRebuildRefused(t, db1, "not-primary")

	ctx := t.Context()
	must(t, n.ExecSQL(ctx, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL super_read_only=0", "SET GLOBAL read_only=0"))
	must(t, db3.ReplicateFrom(ctx, n))
	awaitRefusal(t, db1, "role-known", time.Minute)
	requireRebuildRefused(t, db1, "role-known")
	if now := datadirIdentity(t, db1); now != dir {
		t.Error("the dead primary's datadir was replaced")
	}
}

// TestMariaDBDeadServerIsRebuiltOnCommand repeats that with the logs and the system tablespace, whose lock shows
// whether a server is dead, outside the datadir.
func TestMariaDBDeadServerIsRebuiltOnCommand(t *testing.T) {
	t.Parallel()
	rebuildDeadServer(t, lab.Options{Engine: lab.MariaDB, Layout: lab.LayoutSplit})
}

func rebuildDeadServer(t *testing.T, o lab.Options) (*lab.Cluster, *lab.Node) {
	o.SidecarConfig = map[string]string{"policy.errant": "archive"}
	c, engine := upWith(t, o), o.Engine
	n := c.Node(2)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	awaitServerFactsSaved(t, n)
	must(t, n.ExecSQL(t.Context(), onReplica(n, "INSERT INTO lab.faults (note) VALUES ('nobody else has this')")...))
	damageAndKill(t, n)
	awaitClass(t, n, state.ClassUnreachable)
	if engine == lab.MySQL { // MariaDB's is in its datadir
		requireRebuildRefused(t, n, "source-account")
		configureReplicationAccount(t, c, n)
		restartSidecar(t, c, n)
	}
	requireNoNewRebuild(t, c, 0, brokenFor+2*time.Second)
	// While its manager tries to start it once more, it may not be dead.
	must(t, lab.WaitFor(t.Context(), time.Minute, "a plan with one reason not to act", func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		failing := model.Failing(plan.Guards)
		return len(failing) == 1 && failing[0].ID == "fixable-by-rebuild", fmt.Sprintf("%+v", failing)
	}))
	// Judged from here, because it was seen in this network; and a person is not
	// held up by what was remembered.
	must(t, c.Node(1).ExecSQL(t.Context(), "ALTER USER repl@'%' ACCOUNT LOCK"))
	requireRebuildRefused(t, n, "source-account")
	must(t, c.Node(1).ExecSQL(t.Context(), "ALTER USER repl@'%' ACCOUNT UNLOCK"))
	requireExitCode(t, n, 0, "rebuild")
	r := awaitHealed(t, n, 1)
	stopLoad()
	if r.Cause.Class != state.ClassUnreachable || r.Trigger != "manual" || r.OutageSeconds != nil {
		t.Errorf("cause %+v, trigger %s, outage %v", r.Cause, r.Trigger, r.OutageSeconds)
	}
	if r.Archive == nil || r.Archive.Transactions != 1 {
		t.Errorf("archive %+v, want one transaction", r.Archive)
	}
	before.requireNewServerUUID(t, n)
	requireQuarantined(t, n, before, r.ID)
	requireEqualData(t, c)
	return c, n
}

// TestDeadServerWithErrantLogsIsRefused lets a server write or receive transactions after its last probe, and die.
// resilver must find them in its logs and touch nothing.
func TestDeadServerWithErrantLogsIsRefused(t *testing.T) {
	t.Parallel()
	deadServerWithErrantLogs(t, lab.MySQL)
}

func TestMariaDBDeadServerWithErrantLogsIsRefused(t *testing.T) {
	t.Parallel()
	deadServerWithErrantLogs(t, lab.MariaDB)
}

func deadServerWithErrantLogs(t *testing.T, engine string) {
	c := upOn(t, engine, nil)
	db2, db3 := c.Node(2), c.Node(3)
	ctx := t.Context()
	// db3 replicates from db2, and only receives.
	must(t, db3.ReplicateFrom(ctx, db2))
	must(t, db3.ExecSQL(ctx, map[string]string{lab.MySQL: "STOP REPLICA SQL_THREAD", lab.MariaDB: "STOP SLAVE SQL_THREAD"}[engine]))
	for _, n := range []*lab.Node{db2, db3} {
		source := map[*lab.Node]string{db2: c.Node(1).Address, db3: db2.Address}[n]
		must(t, lab.WaitFor(ctx, time.Minute, n.Name+" to be known", func(context.Context) (bool, string) {
			last, err := mysqld.LoadLastSeen(n.StateDir())
			return err == nil && last.Source != nil && last.Source.Host == source && !last.ReadAt.IsZero(), fmt.Sprint(last.Source, err)
		}))
		must(t, n.Kill(ctx, sidecarProgram))
	}
	write := []string{"SET GLOBAL read_only=0", "INSERT INTO lab.faults (note) VALUES ('nobody else has this')", "SET GLOBAL read_only=1"}
	if engine == lab.MySQL {
		write = slices.Concat([]string{"SET GLOBAL super_read_only=0"}, write, []string{"SET GLOBAL super_read_only=1"})
	}
	must(t, db2.ExecSQL(ctx, write...))
	gtids, err := db2.ExecutedGTIDs(ctx)
	must(t, err)
	must(t, db3.WaitReceived(ctx, gtids))
	dirs := map[*lab.Node]uint64{db2: datadirIdentity(t, db2), db3: datadirIdentity(t, db3)}
	for _, n := range []*lab.Node{db2, db3} {
		damageAndKill(t, n)
		configureReplicationAccount(t, c, n)
		must(t, n.StartSidecar())
	}
	awaitMembership(t, c)
	for n, dir := range dirs {
		awaitGuardFails(t, n, "errant")
		requireRebuildRefused(t, n, "errant", "--override", "no-replicas-attached", "--override", "keep-serving")
		if now := datadirIdentity(t, n); now != dir {
			t.Errorf("%s: its datadir was replaced", n.Name)
		}
		requireReleasedToManager(t, n)
	}
	// Without what was seen of it nothing is known: neither role nor files.
	must(t, db3.Kill(ctx, sidecarProgram))
	must(t, os.Remove(filepath.Join(db3.StateDir(), "last.json")))
	must(t, db3.StartSidecar())
	awaitRefusal(t, db3, "server", time.Minute)
	awaitRefusal(t, db3, "role-known", time.Minute) // the others may still tell what it was
	requireRebuildRefused(t, db3, "role-known")
}

// TestServerDiesDuringClone checks that the rebuild continues and heals the replica.
func TestServerDiesDuringClone(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.systemic_window": "6s"}) // db3 diverges after db2
	n := c.Node(2)
	before := identityOf(t, n)
	stopLoad := startLoad(t, c)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.begin=wait:"+gate)
	awaitMembership(t, c)
	awaitServerFactsSaved(t, n)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	damageAndKill(t, n)
	awaitClass(t, n, state.ClassUnreachable)
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitHealed(t, n, 1)
	stopLoad()
	if r.Trigger != "auto" || r.Cause.Class != state.ClassDivergent {
		t.Errorf("trigger %s, cause %+v", r.Trigger, r.Cause)
	}
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, r.ID)
	requireEqualData(t, c)

	serverDiesInStopStep(t, c, c.Node(3))

	// One that a person has shut down is left alone.
	configureReplicationAccount(t, c, n)
	restartSidecar(t, c, n)
	awaitServerFactsSaved(t, n)
	must(t, n.ExecSQL(t.Context(), "SHUTDOWN"))
	awaitClass(t, n, state.ClassUnreachable)
	requireRebuildRefused(t, n, "service")
}

// serverDiesInStopStep kills mysqld for good after it was taken offline. It must be released to its service manager,
// and the lease must be free.
func serverDiesInStopStep(t *testing.T, c *lab.Cluster, n *lab.Node) {
	dir := datadirIdentity(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stop.closed=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	requireExitCode(t, n, 0, "pause", "--reason", "so that its copy waits")
	damageAndKill(t, n)
	must(t, os.WriteFile(gate, nil, 0o644))
	cancelWaitingClone(t, n, 1, "mysqld on "+n.Name+" is unreachable")
	requireExitCode(t, n, 0, "resume")
	requireReleasedToManager(t, n)
	if now := datadirIdentity(t, n); now != dir {
		t.Errorf("%s: its datadir was replaced", n.Name)
	}
}

// TestDeadServerComesBack checks that a dead server that responds again during its clone is left alone. Before that,
// the sidecar is killed while it holds the server down. The next sidecar must release the server to its service manager
// without waiting for it.
func TestDeadServerComesBack(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	before := identityOf(t, n)
	configureReplicationAccount(t, c, n)
	restartSidecar(t, c, n)
	awaitServerFactsSaved(t, n)
	// The whole of it can be put back.
	whole := filepath.Join(n.Datadir, "mysql.ibd")
	must(t, os.Rename(whole, whole+".away"))
	must(t, n.Kill(t.Context(), lab.Mysqld))
	awaitClass(t, n, state.ClassUnreachable)

	restartWithFailpoint(t, n, "stop.held=kill")
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "rebuild")
	awaitSidecarExit(t, n)
	requireKeptDown(t, n)
	requireExitCode(t, c.Node(1), 0, "pause", "--reason", "so that its copy waits")
	n.SetSidecarEnv()
	must(t, n.StartSidecar())
	cancelWaitingClone(t, n, 1, "the sidecar exited")
	requireExitCode(t, n, 0, "resume")
	requireReleasedToManager(t, n)

	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "stage.end=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, n, 0, "rebuild")
	awaitGateReached(t, gate)
	must(t, os.Rename(whole+".away", whole))
	must(t, n.WaitReplicating(t.Context(), 2*time.Minute))
	must(t, os.WriteFile(gate, nil, 0o644))
	r := awaitRebuildEnd(t, n, 2, 3*time.Minute) // after a minute of it
	if r.Outcome != model.Cancelled || !strings.Contains(r.Error, policy.ReasonReplicationResumed) {
		t.Errorf("outcome %s, want cancelled: %s", r.Outcome, r.Error)
	}
	t.Logf("%s: %s", r.Outcome, r.Error)
	requireServingAsBefore(t, n, before)
	requireEqualData(t, c)
}

// awaitServerFactsSaved waits until the sidecar has saved what it needs to rebuild the server once that is dead.
func awaitServerFactsSaved(t *testing.T, n *lab.Node) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, n.Name+" to be known", func(context.Context) (bool, string) {
		last, err := mysqld.LoadLastSeen(n.StateDir())
		return err == nil && last.Source != nil && !last.ReadAt.IsZero(), fmt.Sprint(last.ReadAt, err)
	}))
}

// damageAndKill damages a file that mysqld needs to start, and kills it.
func damageAndKill(t *testing.T, n *lab.Node) {
	t.Helper()
	if n.Engine() == lab.MariaDB {
		dir := n.Datadir
		if n.Layout() == lab.LayoutSplit {
			dir = n.InnoDBDir()
		}
		must(t, os.Truncate(filepath.Join(dir, "ib_logfile0"), 1000))
	} else {
		must(t, os.Truncate(filepath.Join(n.Datadir, "mysql.ibd"), 0))
		redo, err := filepath.Glob(filepath.Join(n.Datadir, "#innodb_redo", "#ib_redo*"))
		must(t, err)
		for _, path := range redo {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				t.Fatal(err)
			}
		}
	}
	must(t, n.Kill(t.Context(), lab.Mysqld))
	t.Logf("%s: mysqld is killed, and cannot boot", n.Name)
}

// configureReplicationAccount sets the replication account for the next start of the node's sidecar.
func configureReplicationAccount(t *testing.T, c *lab.Cluster, n *lab.Node) {
	t.Helper()
	must(t, n.SetConfig(map[string]string{"mysql.replication.user": "repl", "mysql.replication.password_file": filepath.Join(c.Dir, "repl.password")}))
}

// requireRebuildRefused checks that the guard refuses a manual rebuild.
func requireRebuildRefused(t *testing.T, n *lab.Node, guard string, args ...string) {
	t.Helper()
	_, stderr, code, err := n.RunResilverOutput(t.Context(), append([]string{"rebuild"}, args...)...)
	must(t, err)
	if code != 3 || !strings.Contains(stderr, guard) {
		t.Errorf("%s: rebuild %v: exit code %d, want 3 and guard %s: %s", n.Name, args, code, guard, stderr)
	}
}

// awaitGuardFails waits until the guard in the node's plan has failed, and is not merely unknown.
func awaitGuardFails(t *testing.T, n *lab.Node, guard string) {
	t.Helper()
	must(t, lab.WaitFor(t.Context(), time.Minute, fmt.Sprintf("%s to fail guard %s", n.Name, guard), func(ctx context.Context) (bool, string) {
		plan, err := n.Plan(ctx)
		if err != nil {
			return false, err.Error()
		}
		for _, g := range plan.Guards {
			if g.ID == guard {
				return g.Verdict == model.Fail, fmt.Sprint(g.Verdict, " ", g.Reason)
			}
		}
		return false, fmt.Sprint(model.Failing(plan.Guards))
	}))
}

// requireReleasedToManager checks that the service manager can start a dead server as before.
func requireReleasedToManager(t *testing.T, n *lab.Node) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(n.Datadir, "resilver.no-start")); err == nil {
		t.Errorf("%s: the start guard's marker is there", n.Name)
	}
	s, err := n.Status(t.Context())
	must(t, err)
	if s.Lease != nil {
		t.Errorf("%s: the lease is held: %+v", n.Name, s.Lease)
	}
	if err := boot.StartGuard(n.StateDir(), n.Datadir); err != nil {
		t.Errorf("%s: mysqld may not start: %v", n.Name, err)
	}
}
