package peer

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"resilver/gossip/peer/peertest"
	"resilver/watchdog/model"
)

// everyPath lists routes of the peer API, and one path that has no route.
var everyPath = []string{statePath, "/v1/objects", schemaPath, peerCheckPath, tunnelPath, backupPath, leasePath, "/v1/checksums", "/v1/account", secretsPath, "/v1/login", "/"}

// A non-member with a certificate may only ask to join and ask for the primary. A removed node may not even do that,
// including on connections that are already open.
func TestOnlyMembersAreServed(t *testing.T) {
	c := newCluster(t, "orders")
	a, guest := c.openPort("db1"), c.openPort("guest")
	h := refusingHandlers()
	h.Consensus = func(context.Context, string, []byte) ([]byte, error) { return []byte("join"), nil }
	h.Objects = func(context.Context) ([]string, error) { return []string{"account root@%"}, nil }
	h.State = func(context.Context, string) (model.PeerState, error) { return model.PeerState{}, nil }
	setHandlers(t, a, h)
	ctx := testContext(t)
	if _, err := guest.Client().State(ctx, "db1"); err != nil {
		t.Errorf("a node that is being installed does not learn who is the primary: %v", err)
	}
	if _, err := guest.Client().Objects(ctx, "db1"); !errors.Is(err, model.ErrNotMember) {
		t.Errorf("a guest got an answer: %v", err)
	}
	if _, err := guest.Client().ReplicationAccount(ctx, "db1"); !errors.Is(err, model.ErrNotMember) {
		t.Errorf("a guest is told a password: %v", err)
	}
	if got, err := guest.Client().CallConsensus(ctx, a.Address(), nil); err != nil || string(got) != "join" {
		t.Errorf("a node that joins is refused: %v", err)
	}

	old := c.openPort("db4")
	layer := a.Raft()
	conn, err := old.Raft().Dial(raft.ServerAddress(a.Address()), time.Second)
	if err != nil {
		t.Fatal(err)
	}
	far, err := layer.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := old.Client().Objects(ctx, "db1"); err != nil {
		t.Fatalf("a member is refused: %v", err)
	}
	c.mu.Lock()
	c.removed["db4"] = time.Now().Add(time.Minute)
	c.mu.Unlock()
	old.SetMembership(peertest.AdmitAll{}) // db4 ignores its own removal
	for _, path := range everyPath {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			if answer, err := old.Client().do(ctx, old.Client().byNode, method, "db1", path, nil); !errors.Is(err, model.ErrRemoved) {
				t.Errorf("%s %s: %s, %v", method, path, answer, err)
			}
		}
	}
	if _, err := conn.Write([]byte("vote")); err != nil {
		t.Fatal(err)
	}
	if n, err := far.Read(make([]byte, 4)); n != 0 || !errors.Is(err, model.ErrRemoved) {
		t.Errorf("raft reads %d bytes of a removed node, %v", n, err)
	}
	if conn, err := old.Raft().Dial(raft.ServerAddress(a.Address()), time.Second); err == nil {
		_ = conn.SetReadDeadline(time.Now().Add(5 * time.Second))
		if n, err := conn.Read(make([]byte, 1)); n != 0 || err == nil {
			t.Error("raft takes a new connection of a removed node")
		}
	}
	if _, err := a.Client().State(ctx, "db4"); !errors.Is(err, model.ErrRemoved) {
		t.Errorf("a member asks a removed node: %v", err)
	}
}

func TestCertificateExpiryIsKnownForReachableNodes(t *testing.T) {
	c := newCluster(t, "orders")
	a, _ := c.openPort("db1"), c.openPort("db2")
	for node, known := range map[string]bool{"db1": true, "db2": true, "db9": false} {
		if end := a.CertificateExpiry(testContext(t), node); end.IsZero() == known || known && time.Until(end) > time.Hour {
			t.Errorf("%s: %v", node, end)
		}
	}
}

// A renewed certificate is noticed although nothing else opens a new connection to its node.
func TestExpiringBeforeNoticesRenewal(t *testing.T) {
	c := newCluster(t, "orders")
	a, _ := c.openPort("db1"), c.openPort("db2")
	a.CertificateExpiry(testContext(t), "db2")
	ending := func(in time.Duration, want ...string) {
		t.Helper()
		if got := a.ExpiringBefore(testContext(t), []string{"db1", "db2", "db9"}, time.Now().Add(in)); !slices.Equal(got, want) {
			t.Errorf("within %s end %v, want %v", in, got, want)
		}
	}
	ending(time.Minute)
	ending(2*time.Hour, "db1", "db2")
	o := c.options("db2")
	if err := errors.Join(os.Remove(o.CertFile), os.Remove(o.KeyFile), os.Remove(o.CAFile), Issue(c.ca, c.dir, c.name, "db2", nil, 3*time.Hour)); err != nil {
		t.Fatal(err)
	}
	ending(2*time.Hour, "db1")
}

// A member can connect however many unauthenticated connections are open. Once it is authenticated, neither a later
// flood nor a large request closes its connection.
func TestUnauthenticatedConnectionsDoNotBlockMembers(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	crowd := func() {
		for range 2 * maxUnauthenticatedConns {
			conn, err := net.Dial("tcp", b.Address())
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { _ = conn.Close() })
		}
	}
	h := refusingHandlers()
	h.Consensus = func(ctx context.Context, _ string, body []byte) ([]byte, error) {
		crowd()
		conn, err := a.dial(ctx, protoPeer, b.Address(), "db2") // accepted only after the flood
		if err == nil {
			err = closeSocket(conn)
		}
		return body, err
	}
	b.Handle(h)
	crowd()
	if answer, err := a.Client().CallConsensus(testContext(t), b.Address(), make([]byte, 2*maxUnauthenticatedBytes)); err != nil || len(answer) != 2*maxUnauthenticatedBytes {
		t.Errorf("%d bytes, %v", len(answer), err)
	}
}
