//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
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

// TestManagerGone: the manager of mysqld cannot be reached any more when the
// copy is ready, or already when the rebuild is asked for. The replica is as
// it was, open as it was, the lease is free, and the one copy heals it in the end.
func TestManagerGone(t *testing.T) {
	t.Parallel()
	c := up(t, map[string]string{"policy.cooldown": "1s"})
	n := c.Node(2)
	before := identityOf(t, n)
	sock := filepath.Join(n.StateDir(), "supervise.sock")
	for i, point := range []string{"rehearse.end", "stop.ending"} {
		gate := filepath.Join(t.TempDir(), "go-on")
		restartWith(t, n, point+"=wait:"+gate)
		together(t, c)
		if i == 0 {
			breakIt(t, c, n, "row-missing")
		}
		reached(t, gate)
		must(t, os.Rename(sock, sock+".away"))
		must(t, os.WriteFile(gate, nil, 0o644))
		waits(t, n, "")
		asBefore(t, n, before)
		refuses(t, n, "service", time.Minute)
		n.Env()
		must(t, n.StopSidecar(t.Context()))
		must(t, os.Rename(sock+".away", sock))
	}
	must(t, n.StartSidecar())
	together(t, c)
	healed(t, n, 1)
	before.unchanged(t, n)
	equal(t, c)
}

// asBefore checks that a replica whose rebuild was cancelled serves as it did.
func asBefore(t *testing.T, n *lab.Node, before identity) {
	t.Helper()
	before.untouched(t, n)
	doors(t, n, replicaDoors)
	must(t, lab.WaitFor(t.Context(), time.Minute, "the receiver to be connected", func(ctx context.Context) (bool, string) {
		status, err := n.Replica(ctx)
		return err == nil && status["Replica_IO_Running"] == "Yes", fmt.Sprint(status["Replica_IO_Running"], err)
	}))
	s, err := n.Status(t.Context())
	must(t, err)
	if s.Lease != nil {
		t.Errorf("the lease is still held: %+v", s.Lease)
	}
}

// TestTrapR4ReadOnlyAtRunTimeOnly: the replica's option file does not say that
// it starts read-only; it was set by hand. Nobody may see the rebuilt server
// writable all the same.
func TestTrapR4ReadOnlyAtRunTimeOnly(t *testing.T) { onEngines(t, closedAtRunTimeOnly) }

func closedAtRunTimeOnly(t *testing.T, engine string) {
	c := upOn(t, engine, map[string]string{"policy.cooldown": "1s", "rebuild.deadlines": "{start: 1m}"})
	n := c.Node(3)
	optionless(t, n)
	before := identityOf(t, n)
	stopWriter := triesToWrite(t, c, n)

	// The way back.
	gate := filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "swap.exchanged=wait:"+gate)
	together(t, c)
	breakIt(t, c, n, "duplicate-key")
	reached(t, gate)
	must(t, os.Truncate(filepath.Join(n.Datadir, vital[engine]), 0))
	must(t, os.WriteFile(gate, nil, 0o644))
	if r := ended(t, n, 1, 4*time.Minute); r.Outcome != model.RolledBack {
		t.Fatalf("outcome %s, want rolled-back: %s", r.Outcome, r.Error)
	}
	doors(t, n, replicaDoors)

	// The machine dies with the copy just started, and mysqld is up before the sidecar.
	gate = filepath.Join(t.TempDir(), "go-on")
	restartWith(t, n, "start.end=wait:"+gate)
	together(t, c)
	cli(t, c.Node(1), 0, "ack")
	reached(t, gate)
	for _, p := range []lab.Program{lab.Sidecar, lab.Supervisor} {
		must(t, n.Kill(t.Context(), p))
	}
	must(t, lab.WaitFor(t.Context(), time.Minute, "mysqld to end with its supervisor", func(context.Context) (bool, string) { return n.PID(lab.Mysqld) == 0, "" }))
	n.Env()
	comesBack(t, n)
	healed(t, n, 2)
	before.unchanged(t, n)
	equal(t, c)
	if engine == lab.MariaDB { // MySQL's needs super_read_only in its option file
		cli(t, n, 0, "rollback", "--follow")
		wentBack(t, n, 3)
		doors(t, n, replicaDoors)
	}
	stopWriter()

	// Nothing is left that would close it as a primary.
	settled(t, n)
	must(t, n.StopSidecar(t.Context()))
	must(t, n.StopServer(t.Context()))
	must(t, n.StartServer(t.Context()))
	if v, err := n.Value(t.Context(), "SELECT @@global.read_only"); err != nil || v != "0" {
		t.Errorf("read_only is %s against its option file, %v", v, err)
	}
}

// triesToWrite is a client without special rights that writes to a node whenever it gets in.
func triesToWrite(t *testing.T, c *lab.Cluster, n *lab.Node) (stop func()) {
	t.Helper()
	must(t, c.Node(1).SQL(t.Context(), "CREATE USER app@localhost", "GRANT INSERT ON lab.* TO app@localhost"))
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

// optionless takes the lines by which a replica starts read-only out of its
// option file.
func optionless(t *testing.T, n *lab.Node) {
	t.Helper()
	text, err := os.ReadFile(n.OptionFile())
	must(t, err)
	kept := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
		return strings.HasPrefix(line, "super_read_only") || strings.HasPrefix(line, "read_only")
	})
	must(t, os.WriteFile(n.OptionFile(), []byte(strings.Join(kept, "\n")), 0o644))
}
