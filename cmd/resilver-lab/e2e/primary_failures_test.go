//go:build proof

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/gossip/peer"
)

// TestPrimaryDies checks which failures cause an automatic failover, and what the operator is told.
func TestPrimaryDies(t *testing.T) { onEngines(t, primaryFailures) }

func primaryFailures(t *testing.T, engine string) {
	f, ctx := upFailoverLab(t, failoverSetup{engine: engine, nodes: 3, semiSync: true}), t.Context()
	says := func(n *lab.Node, code int, words string, args ...string) {
		t.Helper()
		must(t, lab.WaitFor(ctx, time.Minute, "resilver "+strings.Join(args, " ")+" to say "+words, func(context.Context) (bool, string) {
			got, said := runResilver(t, n, args...)
			return got == code && strings.Contains(said, words), said
		}))
	}
	db1, db2, db3 := f.awaitFailoverReady(), f.Node(2), f.Node(3)

	// No death: its sidecar, and then all others.
	for _, silent := range [][]*lab.Node{{db1}, {db2, db3}} {
		for _, n := range silent {
			must(t, n.Kill(ctx, lab.Sidecar))
		}
		for began := time.Now(); time.Since(began) < 12*time.Second; time.Sleep(200 * time.Millisecond) {
			if !isWritable(ctx, db1) {
				t.Fatalf("db1 is closed without the sidecar of %s", silent[0].Name)
			}
		}
		f.startStoppedPrograms()
		f.awaitFailoverReady()
	}

	// Certificates that end close nobody: the lease is given up before.
	certify := func(validity time.Duration) {
		dir := filepath.Join(f.Dir, "certs")
		for _, n := range f.Nodes {
			must(t, errors.Join(os.Remove(filepath.Join(dir, n.Name+".crt")), os.Remove(filepath.Join(dir, n.Name+".key"))))
			must(t, peer.Issue(dir, dir, "lab", n.Name, []string{n.Address}, validity))
		}
	}
	certify(10 * time.Minute)
	awaitStatusText(t, db2, "automatic failover is inactive although policy.failover is auto: the certificates of db1")
	must(t, lab.WaitFor(ctx, time.Minute, "the end of the lease", func(ctx context.Context) (bool, string) {
		status, err := db2.Status(ctx)
		return err == nil && status.FailoverSeconds == nil && isWritable(ctx, db1), fmt.Sprint(err)
	}))
	certify(time.Hour)
	f.awaitFailoverReady()

	// A pause holds it, and an operator goes on.
	says(db2, 0, "", "pause", "--reason", "a move")
	must(t, db1.StopServer(ctx))
	awaitStatusText(t, db3, "NO NODE TAKES WRITES: the primary db1 has failed, and automatic failover is blocked: resilver is paused")
	says(db3, 0, "db2 is now the primary, replacing db1", "switch", "db2")
	says(db2, 0, "", "resume")
	f.startStoppedPrograms()
	f.awaitFailoverReady()

	// Cut off in the middle of a large transaction, for whose rest MySQL's replicas would wait a minute.
	shape := func(args ...string) {
		out, err := exec.CommandContext(ctx, "tc", append([]string{"-n", filepath.Base(db2.Namespace), "qdisc"}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("tc: %v: %s", err, out)
		}
	}
	must(t, db2.ExecSQL(ctx, "CREATE TABLE lab.large (id INT PRIMARY KEY AUTO_INCREMENT, text TEXT)"))
	shape("add", "dev", "eth0", "root", "tbf", "rate", "8mbit", "burst", "64kb", "latency", "50ms")
	large := make(chan error, 1)
	go func() {
		large <- db2.ExecSQL(ctx, "INSERT INTO lab.large (text) SELECT REPEAT('x', 8000) FROM lab.bulk a, lab.bulk b LIMIT 1000")
	}()
	must(t, lab.Sleep(ctx, 3*time.Second))
	must(t, f.Isolate(ctx, db2))
	shape("del", "dev", "eth0", "root")
	if err := <-large; err == nil {
		t.Error("a commit was acknowledged that no replica has")
	}
	says(db3, 0, "is the primary now: failover from db2; write downtime", "events")
	says(db3, 0, "no acknowledged write was lost", "events")
	if _, said := runResilver(t, db3, "events"); strings.Contains(said, "failover from db2; write downtime 1m") {
		t.Error(said)
	}
	says(db3, 0, "failover", "history")
	awaitStatusText(t, db2, "no quorum of sidecars has renewed its lease")
	must(t, f.RestoreNetwork(ctx))

	// A switch hands the lease on.
	f.awaitFailoverReady()
	says(db1, 0, "is now the primary", "switch")

	f.requireNothingLost()
}
