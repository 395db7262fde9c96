//go:build proof

package e2e

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/cmd/resilver-lab/ledger"
	"resilver/watchdog/model"
)

// TestUnreachableServiceManager makes mysqld's service manager unreachable before the rebuild, or when the clone is
// ready. The replica keeps serving as before, the lease is free, and the same clone heals it in the end.
func TestUnreachableServiceManager(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	before := identityOf(t, n)
	sock := filepath.Join(n.StateDir(), "supervise.sock")
	for i, point := range []string{"rehearse.end", "stop.ending"} {
		gate := filepath.Join(t.TempDir(), "go-on")
		restartWithFailpoint(t, n, point+"=wait:"+gate)
		awaitMembership(t, c)
		if i == 0 {
			injectFault(t, c, n, "row-missing")
		}
		awaitGateReached(t, gate)
		must(t, os.Rename(sock, sock+".away"))
		must(t, os.WriteFile(gate, nil, 0o644))
		awaitWaitingClone(t, n, "")
		requireServingAsBefore(t, n, before)
		awaitRefusal(t, n, "service", time.Minute)
		n.SetSidecarEnv()
		must(t, n.StopSidecar(t.Context()))
		must(t, os.Rename(sock+".away", sock))
	}
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	awaitHealed(t, n, 1)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}

// requireServingAsBefore checks that a cancelled rebuild has left the replica in service.
func requireServingAsBefore(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	before.requireUntouched(t, n)
	requireAccessSettings(t, n, replicaAccessSettings)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the receiver to be connected", func(ctx context.Context) (bool, string) {
		status, err := n.ReplicaStatus(ctx)
		return err == nil && status["Replica_IO_Running"] == "Yes", fmt.Sprint(status["Replica_IO_Running"], err)
	}))
	s, err := n.Status(t.Context())
	must(t, err)
	if s.Lease != nil {
		t.Errorf("the lease is still held: %+v", s.Lease)
	}
}

// TestRebuiltServerIsReadOnlyWithoutOptionFile sets read_only only at run time. No client may ever see the rebuilt
// server writable.
func TestRebuiltServerIsReadOnlyWithoutOptionFile(t *testing.T) { onEngines(t, readOnlyAtRunTimeOnly) }

func readOnlyAtRunTimeOnly(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "rebuild.deadlines": "{start: 1m}"})
	n := c.Node(3)
	removeReadOnlyOptions(t, n)
	before := identityOf(t, n)
	stopWriter := startUnprivilegedWriter(t, c, n)

	// The way back.
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "swap.exchanged=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "duplicate-key")
	awaitGateReached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, fileNeededToStart[engine]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	if r := awaitRebuildEnd(t, n, 1, 4*time.Minute); r.Outcome != model.RolledBack {
		t.Fatalf("outcome %s, want rolled-back: %s", r.Outcome, r.Error)
	}
	requireAccessSettings(t, n, replicaAccessSettings)

	// The machine dies with the copy just started, and mysqld is up before the sidecar.
	gate = filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "start.end=wait:"+gate)
	awaitMembership(t, c)
	requireExitCode(t, c.Node(1), 0, "ack")
	awaitGateReached(t, gate)
	for _, p := range []lab.Program{lab.Sidecar, lab.Supervisor} {
		must(t, n.Kill(t.Context(), p))
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to end with its supervisor", func(context.Context) (bool, string) { return n.PID(lab.Mysqld) == 0, "" }))
	n.SetSidecarEnv()
	bootHost(t, n)
	awaitHealed(t, n, 2)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
	if engine == lab.MariaDB { // MySQL's needs super_read_only in its option file
		requireExitCode(t, n, 0, "rollback", "--follow")
		awaitRollback(t, n, 3)
		requireAccessSettings(t, n, replicaAccessSettings)
	}
	stopWriter()

	// Nothing is left that would close it as a primary.
	awaitSettled(t, n)
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	must(t, n.StartServer(t.Context()))
	if v, err := n.QueryValue(t.Context(), "SELECT @@global.read_only"); err != nil || v != "0" {
		t.Errorf("read_only is %s against its option file, %v", v, err)
	}
}

// startUnprivilegedWriter tries to write to a node whenever it can connect, until stop is called.
func startUnprivilegedWriter(t *testing.T, c *lab.Cluster, n *lab.Node) (stop func()) {
	t.Helper()
	must(t, c.Node(1).ExecSQL(t.Context(), "CREATE USER app@localhost", "GRANT INSERT ON lab.* TO app@localhost"))
	db, err := sql.Open("mysql", "app@unix("+n.Socket+")/")
	must(t, err)
	db.SetMaxIdleConns(0)
	var done sync.WaitGroup
	var over atomic.Bool
	var writes ledger.Ledger
	done.Go(func() {
		for ; !over.Load(); time.Sleep(10 * time.Millisecond) {
			write := writes.Begin()
			_, err := db.Exec("INSERT INTO lab.faults (note) VALUES ('by a client')")
			writes.Record(write, err)
		}
	})
	stop = sync.OnceFunc(func() {
		over.Store(true)
		done.Wait()

		written := writes.Totals().Acknowledged
		refused := 0
		for _, failure := range writes.Failures(time.Time{}) {
			if errors.Is(failure.Err, errReadOnly) {
				refused++
			}
		}
		if err := db.Close(); err != nil || written > 0 || refused < 10 {
			t.Errorf("%s took %d writes, and refused %d, %v", n.Name, written, refused, err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// removeReadOnlyOptions removes the lines that make a replica start read-only from its option file.
func removeReadOnlyOptions(t *testing.T, n *lab.Node) {
	t.Helper()
	text, err := os.ReadFile(n.OptionFile())
	must(t, err)
	kept := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
		return strings.HasPrefix(line, "super_read_only") || strings.HasPrefix(line, "read_only")
	})
	must(t, os.WriteFile(n.OptionFile(), []byte(strings.Join(kept, "\n")), 0o644))
}

// TestCommandServiceManager runs mysqld under start-stop-daemon, which every Debian has, instead of `resilver
// supervise`. Like many service managers, it fails to start a mysqld that already runs.
func TestCommandServiceManager(t *testing.T) {
	t.Parallel()
	c := up(t, nil)
	n := c.Node(2)
	start, stop, status := useForeignManager(t, c, n)

	// Who stops mysqld, such a manager does not tell: it stays down.
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "rehearse.end=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	runManagerCommand(t, stop)
	must(t, os.WriteFile(gate, nil, 0o644))
	awaitWaitingClone(t, n, "safety check serv")
	requireNoNewRebuild(t, c, 1, 3*brokenFor)
	if err := exec.Command(status[0], status[1:]...).Run(); err == nil {
		t.Error("mysqld was started, and a person had stopped it")
	}
	runManagerCommand(t, start)
	r := awaitHealed(t, n, 1)
	before.requirePreserved(t, n)
	requireQuarantined(t, n, before, r.ID)
	requireEqualData(t, c)

	// Its start fails where mysqld runs.
	taken := capturePrePromotionState(t, n)
	promoteWhileOffline(t, c, n)
	taken.requireLeftAlone(t, 2)
}

// useForeignManager restarts a node under start-stop-daemon, and returns the commands of that manager.
func useForeignManager(t *testing.T, c *lab.Cluster, n *lab.Node) (start, stop, status []string) {
	t.Helper()
	daemon, err := exec.LookPath("start-stop-daemon")
	must(t, err)
	argv, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", n.PID(lab.Mysqld)))
	must(t, err)
	var words []string
	for _, w := range bytes.Split(bytes.TrimRight(argv, "\x00"), []byte{0}) {
		words = append(words, string(w))
	}
	pidFile := filepath.Join(filepath.Dir(n.Socket), "manager.pid")
	start = append([]string{daemon, "--start", "--background", "--make-pidfile", "--pidfile", pidFile, "--startas", words[0], "--"}, words[1:]...)
	stop = []string{daemon, "--stop", "--oknodo", "--remove-pidfile", "--retry", "TERM/60/KILL/10", "--pidfile", pidFile}
	status = []string{daemon, "--status", "--pidfile", pidFile}

	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	must(t, n.InNetworkNamespace(exec.CommandContext(t.Context(), start[0], start[1:]...).Run))
	t.Cleanup(func() { runManagerCommand(t, stop) })
	set := map[string]string{"mysql.service.kind": "command"}
	for name, words := range map[string][]string{"start": start, "stop": stop, "status": status} {
		text, err := json.Marshal(words)
		must(t, err)
		set["mysql.service."+name] = string(text)
	}
	must(t, n.SetConfig(set))
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to answer", func(ctx context.Context) (bool, string) {
		_, err := n.QueryValue(ctx, "SELECT 1")
		return err == nil, fmt.Sprint(err)
	}))
	must(t, n.StartSidecar())
	awaitMembership(t, c)
	return start, stop, status
}

// runManagerCommand runs a command of the service manager and waits for it.
func runManagerCommand(t *testing.T, argv []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", argv, err, out)
	}
}

// TestOperatorStopsServerDuringClone checks that the clone waits, and that mysqld stays down until the operator starts
// it.
func TestOperatorStopsServerDuringClone(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	before := identityOf(t, n)
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWithFailpoint(t, n, "rehearse.end=wait:"+gate)
	awaitMembership(t, c)
	injectFault(t, c, n, "row-missing")
	awaitGateReached(t, gate)
	must(t, n.ExecSQL(t.Context(), "SHUTDOWN"))
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to be down", func(context.Context) (bool, string) {
		return n.PID(lab.Mysqld) == 0, ""
	}))
	requireKeptDown(t, n)
	must(t, os.WriteFile(gate, nil, 0o644))

	awaitWaitingClone(t, n, "service")
	requireKeptDown(t, n)
	must(t, n.StartServer(t.Context()))
	awaitHealed(t, n, 1)
	before.requirePreserved(t, n)
	requireEqualData(t, c)
}
