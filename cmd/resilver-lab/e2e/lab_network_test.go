//go:build proof

package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// upOnHosts starts a cluster of three nodes whose network can be partitioned.
func upOnHosts(t *testing.T, engine string, set map[string]string) *lab.Cluster {
	t.Helper()
	return upWith(t, lab.Options{Engine: engine, SidecarConfig: set, NetworkNamespaces: true})
}

// TestLabPartitionsDropOnlyTheirPackets also checks that sidecars and replication notice a partition, and that no part
// of the network outlives the lab.
func TestLabPartitionsDropOnlyTheirPackets(t *testing.T) {
	t.Parallel()
	networks := ""
	t.Cleanup(func() { // after the lab's own
		if left, err := filepath.Glob(networks); err != nil || len(left) > 0 {
			t.Errorf("after the lab there are %v, %v", left, err)
		}
	})
	c := upOnHosts(t, lab.MySQL, nil)
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	networks = strings.TrimSuffix(db1.Namespace, db1.Name) + "*"
	if found, err := filepath.Glob(networks); err != nil || len(found) != 4 {
		t.Fatalf("there are the networks %v, %v, want a switch and three nodes", found, err)
	}

	ctx := t.Context()
	requirePacketsLostOnly(t, c)
	must(t, c.PartitionOneWay(ctx, db1, db2))
	requirePacketsLostOnly(t, c, "db1-db2")
	must(t, c.Partition(ctx, db2, db3))
	requirePacketsLostOnly(t, c, "db1-db2", "db2-db3", "db3-db2")
	must(t, c.RestoreNetwork(ctx))
	requirePacketsLostOnly(t, c)

	again, err := lab.Open(c.Dir, logWriter{t})
	must(t, err)
	defer again.Close()
	must(t, again.Isolate(ctx, again.Node(3)))
	requirePacketsLostOnly(t, c, "db1-db3", "db2-db3", "db3-db1", "db3-db2")
	if text, want := c.Overview(ctx), "\ncut: db1 to db3, db2 to db3, db3 to db1, db3 to db2\n"; !strings.HasSuffix(text, want) {
		t.Errorf("the overview does not end with %q:\n%s", want, text)
	}
	must(t, db1.ExecSQL(ctx, "INSERT INTO lab.faults (note) VALUES ('while db3 is cut off')"))
	done, err := db1.ExecutedGTIDs(ctx)
	must(t, err)
	must(t, db2.WaitExecuted(ctx, done, time.Minute))
	if err := db3.WaitExecuted(ctx, done, time.Second); err == nil {
		t.Error("db3 replicates although it is cut off")
	}
	must(t, c.RestoreNetwork(ctx))
	must(t, db3.WaitExecuted(ctx, done, time.Minute))
	must(t, c.WaitAllHealthy(ctx, time.Minute))
	if _, err := scrape(ctx, db3); err != nil {
		t.Errorf("the metrics of a host: %v", err)
	}
}

// requirePacketsLostOnly checks that packets arrive between all nodes, except on the given routes.
func requirePacketsLostOnly(t *testing.T, c *lab.Cluster, ways ...string) {
	t.Helper()
	want := " " + strings.Join(ways, " ") + " "
	for _, from := range c.Nodes {
		for _, to := range c.Nodes {
			way := from.Name + "-" + to.Name
			if from == to {
				continue
			}
			if got, expected := datagramArrives(t, from, to), !strings.Contains(want, " "+way+" "); got != expected {
				t.Errorf("with%scut, %s: arrives %t, want %t", want, way, got, expected)
			}
		}
	}
}

// datagramArrives reports whether a datagram gets from one node to another.
func datagramArrives(t *testing.T, from, to *lab.Node) bool {
	t.Helper()
	var in net.PacketConn
	must(t, to.InNetworkNamespace(func() (err error) {
		in, err = net.ListenPacket("udp4", to.Address+":0")
		return err
	}))
	defer in.Close()
	must(t, from.InNetworkNamespace(func() error {
		out, err := net.Dial("udp4", in.LocalAddr().String())
		if err != nil {
			return err
		}
		_, err = fmt.Fprint(out, "packet")
		return errors.Join(err, out.Close())
	}))
	must(t, in.SetReadDeadline(time.Now().Add(300*time.Millisecond)))
	_, _, err := in.ReadFrom(make([]byte, 16))
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal(err)
	}
	return err == nil
}
