package lab

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"resilver/watchdog/sys/testtier"
)

// testWriter shows the lab's progress as the test's log.
type testWriter struct{ t *testing.T }

func (w testWriter) Write(p []byte) (int, error) {
	w.t.Log(strings.TrimSuffix(string(p), "\n"))
	return len(p), nil
}

// childLabDirEnv makes the test binary start a lab in that directory, and wait until it is killed.
const childLabDirEnv = "RESILVER_LAB_TETHERED"

func TestMain(m *testing.M) {
	RunCleanupProcessIfRequested()
	if dir := os.Getenv(childLabDirEnv); dir != "" {
		runLabUntilKilled(dir)
	}
	goleak.VerifyTestMain(m)
}

// runLabUntilKilled is the main function of the child process in TestLabIsRemovedWhenItsOwnerIsKilled.
func runLabUntilKilled(dir string) {
	_, err := StartCleanupProcess(dir)
	if err == nil {
		_, err = Up(context.Background(), Options{Nodes: 1, Dir: dir, Out: os.Stderr})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println("up")
	select {} // until it is killed
}

// TestOperationsOnRealServers runs the lab's operations on one lab per engine. Each part except the last leaves the lab
// healthy.
func TestOperationsOnRealServers(t *testing.T) {
	testtier.Integration(t)
	for _, engine := range Engines() {
		t.Run(engine, func(t *testing.T) {
			c := startBareLab(t, engine)
			for _, part := range []struct {
				name string
				test func(*testing.T, *Cluster)
			}{
				{"StartRestartsKilledServer", testStartRestartsKilledServer},
				{"PromoteRepointsAllNodes", testPromoteRepointsAllNodes},
				{"CheckFindsSilentDivergence", testCheckFindsSilentDivergence},
				{"FaultsBreakReplicationAndCheckDetectsIt", testFaultsBreakReplication},
			} {
				if !t.Run(part.name, func(t *testing.T) { part.test(t, c) }) {
					return
				}
			}
		})
	}
}

// startBareLab starts servers without sidecars, and removes them when the test ends.
func startBareLab(t *testing.T, engine string) *Cluster {
	t.Helper()
	dir, err := NewDir("t")
	if err != nil {
		t.Fatal(err)
	}
	release, err := StartCleanupProcess(dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := release(); err != nil {
			t.Error(err)
		}
	})
	c, err := Up(t.Context(), Options{Engine: engine, Dir: dir, Out: testWriter{t}})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("server: %s", c.EngineAndVersion())
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := c.Down(ctx); err != nil {
			t.Errorf("down: %v", err)
		}
		if exists(dir) {
			t.Errorf("%s is left after down", dir)
		}
	})
	return c
}

// undoFault undoes a fault with plain SQL, so that the next fault can be injected.
func undoFault(t *testing.T, c *Cluster, n *Node, fault string) {
	t.Helper()
	inj := c.newInjection(c.Node(1), n)
	last, err := c.Node(1).QueryValue(t.Context(), "SELECT MAX(id) FROM lab.faults")
	if err != nil {
		t.Fatal(err)
	}
	local := map[string]string{
		"row-missing":   "INSERT INTO lab.faults (id, note) VALUES (" + last + ", 'new')",
		"duplicate-key": "DELETE FROM lab.faults WHERE id=" + last,
		"table-missing": "CREATE TABLE lab.missing_" + last + " (id BIGINT NOT NULL PRIMARY KEY)",
	}
	if statement, ok := local[fault]; ok {
		if err := inj.replica.ExecUnlogged(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.ReplicateFrom(t.Context(), c.Node(1)); err != nil {
		t.Fatal(err)
	}
	if err := awaitReplicaCaughtUp(t.Context(), inj); err != nil {
		t.Fatal(err)
	}
}

// testFaultsBreakReplication injects faults under load, and checks the replica's status and the result of CheckData.
func testFaultsBreakReplication(t *testing.T, c *Cluster) {
	ctx := t.Context()
	load, err := c.StartLoad(ctx, 50)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.StartLoad(ctx, 50); err == nil {
		t.Error("a second load was started")
	}
	if err := c.InjectFault(ctx, c.Node(1), "row-missing"); err == nil {
		t.Error("the primary was broken")
	}
	if err := c.InjectFault(ctx, c.Node(2), "gremlins"); err == nil {
		t.Error("an unknown fault was injected")
	}
	if err := c.Partition(ctx, c.Node(1), c.Node(2)); err == nil {
		t.Error("the network was cut, and the nodes have no hosts of their own")
	}
	faults := map[string]string{ // the expected replicationSymptoms of each fault
		"row-missing": "Yes No 0 1032", "duplicate-key": "Yes No 0 1062", "table-missing": "Yes No 0 1146",
		"threads-stopped": "No No 0 0", "wrong-password": "Connecting Yes 1045 0",
		"source-unreachable": "Connecting Yes 2003 0", "purged": "No Yes " + c.engine.purgedErrno + " 0",
	}
	for _, f := range Faults() { // TestRecordFaults covers those that are not listed above
		want, ok := faults[f.Name]
		n := c.Node(2)
		if !ok || f.Name == "purged" {
			continue // "purged" is tested last, below
		}
		if err := c.InjectFault(ctx, n, f.Name); err != nil {
			t.Fatal(err)
		}
		got := replicationSymptoms(t, n)
		if also := c.engine.workerStoppedErrno; also != "" && got == "Yes No 0 "+also {
			got = want // a worker that stopped because another had failed
		}
		if got != want {
			t.Errorf("%s shows itself as %q, want %q", f.Name, got, want)
		}
		if got, err := n.QueryValue(ctx, readOnlyQuery[c.Engine()]); got != "1" {
			t.Errorf("after %s the replica is open to writers: %s, %v", f.Name, got, err)
		}
		undoFault(t, c, n, f.Name)
	}
	r, err := c.CheckData(ctx, 30*time.Second)
	if err != nil || !r.OK() || r.Acknowledged == 0 || r.Tables < 4 {
		t.Errorf("check of a mended lab under load: %v, %v", r, err)
	}
	t.Log(r)

	if err := c.InjectFault(ctx, c.Node(3), "purged"); err != nil {
		t.Fatal(err)
	}
	if got := replicationSymptoms(t, c.Node(3)); got != faults["purged"] {
		t.Errorf("purged shows itself as %q", got)
	}
	if ok, seen := c.Node(2).IsReplicating(ctx); !ok {
		t.Errorf("the bystander broke too: %s", seen)
	}
	if result, err := load.Stop(); err != nil || result.Failed != 0 {
		t.Errorf("load: %+v, %v", result, err)
	}
	if r, err := c.CheckData(ctx, 2*time.Second); err != nil || r.OK() {
		t.Errorf("check of a broken lab: %v, %v", r, err)
	}
	if err := c.RepairReplica(ctx, c.Node(3)); err != nil {
		t.Error(err)
	}
}

// readOnlyQuery selects whether a replica is still read-only, as its option file sets it.
var readOnlyQuery = map[string]string{
	MySQL:   "SELECT @@read_only AND @@super_read_only",
	MariaDB: "SELECT @@read_only",
}

// replicationSymptoms returns the states of the receiver and the applier, and then their error numbers.
func replicationSymptoms(t *testing.T, n *Node) string {
	t.Helper()
	s, err := n.ReplicaStatus(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join([]string{s["Replica_IO_Running"], s["Replica_SQL_Running"], s["Last_IO_Errno"], s["Last_SQL_Errno"]}, " ")
}

// testCheckFindsSilentDivergence deletes rows on a replica whose threads keep running, which only a comparison of the
// data can detect.
func testCheckFindsSilentDivergence(t *testing.T, c *Cluster) {
	ctx := t.Context()
	load, err := c.StartLoad(ctx, 100)
	if err != nil {
		t.Fatal(err)
	}
	err = WaitFor(ctx, time.Minute, "some rows", func(context.Context) (bool, string) {
		return load.Progress().Acknowledged >= 50, load.Progress().LastError
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := load.Stop(); err != nil {
		t.Fatal(err)
	}
	if r, err := c.CheckData(ctx, 30*time.Second); err != nil || !r.OK() {
		t.Fatalf("check before: %v, %v", r, err)
	}
	inj := c.newInjection(c.Node(1), c.Node(2))
	lost, err := c.Node(1).QueryValue(ctx, "SELECT GROUP_CONCAT('(', id, ',', sum, ',', QUOTE(body), ')') FROM lab.writes WHERE id IN (3, 5)")
	if err != nil {
		t.Fatal(err)
	}
	if err := inj.replica.ExecUnlogged(ctx, "DELETE FROM lab.writes WHERE id IN (3, 5)"); err != nil {
		t.Fatal(err)
	}
	r, err := c.CheckData(ctx, 30*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Join(r.Differences, "; ")
	if want := "db2 differs from db1 in table `lab`.`writes`; db2 lacks 2 of"; !strings.HasPrefix(text, want) {
		t.Errorf("differences: %s, want %s", text, want)
	}
	if err := inj.replica.ExecUnlogged(ctx, "INSERT INTO lab.writes VALUES "+lost); err != nil {
		t.Fatal(err)
	}
}

// testPromoteRepointsAllNodes promotes each node in turn. All other nodes, including the old primary, must replicate
// from it.
func testPromoteRepointsAllNodes(t *testing.T, c *Cluster) {
	ctx := t.Context()
	for rows, number := range []int{1, 2, 3, 1} {
		if err := c.PromoteWithSQL(ctx, c.Node(number)); err != nil {
			t.Fatal(err)
		}
		if err := c.Node(number).ExecSQL(ctx, fmt.Sprintf("INSERT INTO lab.faults (note) VALUES ('row %d')", rows)); err != nil {
			t.Fatal(err)
		}
		if primary, err := c.Primary(ctx); err != nil || primary != c.Node(number) {
			t.Errorf("primary is %v, %v, want db%d", primary, err, number)
		}
		r, err := c.CheckData(ctx, 30*time.Second)
		if err != nil || !r.OK() {
			t.Fatalf("with db%d as the primary: %v, %v", number, r, err)
		}
	}
}

func testStartRestartsKilledServer(t *testing.T, c *Cluster) {
	ctx := t.Context()
	// Let the replica catch up first. MariaDB does not commit DDL and the replica's position atomically, so a server
	// that is killed between the two stops with error 1950 at its next start. That would not be the lab's fault.
	done, err := c.Node(1).ExecutedGTIDs(ctx)
	if err == nil {
		err = c.Node(3).WaitExecuted(ctx, done, time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Node(3).Kill(ctx, Mysqld); err != nil {
		t.Fatal(err)
	}
	if c.Node(3).PID(Mysqld) != 0 {
		t.Error("a killed mysqld has a pid")
	}
	again, err := Open(c.Dir, testWriter{t})
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if err := again.Start(ctx); err != nil {
		t.Fatal(err)
	}
	if err := again.Node(3).WaitReplicating(ctx, time.Minute); err != nil {
		t.Error(err)
	}
	if _, err := Up(ctx, Options{Dir: c.Dir, Out: testWriter{t}}); err == nil {
		t.Error("a second lab was started in the same directory")
	}
}

// TestLabIsRemovedWhenItsOwnerIsKilled checks that no server outlives the process that owns the lab, even after
// SIGKILL.
func TestLabIsRemovedWhenItsOwnerIsKilled(t *testing.T) {
	testtier.Integration(t)
	dir, err := NewDir("t")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := newCommand(ctx, self)
	cmd.Env = append(os.Environ(), childLabDirEnv+"="+dir)
	cmd.Stderr = testWriter{t}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if line, err := bufio.NewReader(out).ReadString('\n'); line != "up\n" {
		t.Fatalf("it said %q, %v", line, err)
	}
	c, err := Open(dir, testWriter{t})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	pid := c.Node(1).PID(Mysqld)
	if pid == 0 {
		t.Fatal("its mysqld does not run")
	}
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	err = WaitFor(t.Context(), time.Minute, "the lab to end", func(context.Context) (bool, string) {
		return !exists(dir) && !isAlive(pid), fmt.Sprintf("directory there: %t, mysqld runs: %t", exists(dir), isAlive(pid))
	})
	if err != nil {
		t.Error(err)
	}
	_ = cmd.Wait() // killed
}
