package donor

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"resilver/gossip/peer"
	"resilver/gossip/peer/peertest"
	"resilver/healing/clone/transfer"
	"resilver/watchdog/model"
)

// donorNode is a donor's peer port, with its token check and a count of the bytes sent.
type donorNode struct {
	port  *peer.Port
	check func(req peer.TunnelRequest) error
	count atomic.Int64
}

// connectSidecars opens the peer ports of a recipient and a donor. The donor's tunnels lead to socket.
func connectSidecars(t *testing.T, socket string) (*peer.Client, *donorNode) {
	t.Helper()
	return connectSidecarsWithDial(t, func(ctx context.Context) (net.Conn, error) {
		return DialAs(ctx, "daemon", socket)
	})
}

func connectSidecarsWithDial(t *testing.T, dial func(context.Context) (net.Conn, error)) (*peer.Client, *donorNode) {
	t.Helper()
	ca, dir := t.TempDir(), t.TempDir()
	if err := peer.InitCA(ca, "orders"); err != nil {
		t.Fatal(err)
	}
	nodes := map[string]string{}
	open := func(node string) *peer.Port {
		if err := peer.Issue(ca, dir, "orders", node, []string{"127.0.0.1"}, time.Hour); err != nil {
			t.Fatal(err)
		}
		p, err := peer.Listen(peer.Options{Address: "127.0.0.1:0", Cluster: "orders", Node: node,
			CAFile: filepath.Join(dir, peer.CACertFile), CertFile: filepath.Join(dir, node+".crt"),
			KeyFile: filepath.Join(dir, node+".key"), Nodes: func() map[string]string { return nodes },
			Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = p.Close() })
		p.SetMembership(peertest.AdmitAll{})
		return p
	}
	recipient, d := open("db1"), &donorNode{port: open("db2")}
	nodes["db1"], nodes["db2"] = recipient.Address(), d.port.Address()
	gives := newDonor(t, &fakeServer{dial: dial}, func(o *Options) {
		o.CheckToken = func(clusterID string, token uint64, caller string) error {
			return d.check(peer.TunnelRequest{Caller: caller, ClusterID: clusterID, Token: token})
		}
		o.OnBytesSent = func(n int64) { d.count.Add(n) }
	})
	gives.tokenCheckInterval = 100 * time.Millisecond
	d.port.Handle(peer.Handlers{
		Tunnel: func(ctx context.Context, r peer.TunnelRequest) (peer.Serve, error) {
			return gives.Tunnel(ctx, Lease(r))
		},
	})
	return recipient.Client(), d
}

// sendOnConnect is a unix socket, open to all, that writes data to each
// client and reads to the end.
func sendOnConnect(t *testing.T, data []byte) string {
	t.Helper()
	return serveUnix(t, func(c *net.UnixConn) {
		_, _ = c.Write(data)
		_ = c.CloseWrite()
		_, _ = io.Copy(io.Discard, c)
	})
}

func openRelay(t *testing.T, client *peer.Client, token uint64) *transfer.Relay {
	t.Helper()
	r, err := transfer.OpenRelay(t.Context(), transfer.RelayOptions{UID: uint32(os.Geteuid()),
		Dial:   func(ctx context.Context) (net.Conn, error) { return client.Tunnel(ctx, "db2", "c1", token) },
		Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r
}

func dialRelay(t *testing.T, r *transfer.Relay) *net.TCPConn {
	t.Helper()
	conn, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(r.Port()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(60 * time.Second))
	return conn.(*net.TCPConn)
}

// TestTunnelDeliversDataUnchanged sends 100 MB from the donor's socket to the recipient's relay.
func TestTunnelDeliversDataUnchanged(t *testing.T) {
	data := make([]byte, 100<<20)
	rng := rand.NewChaCha8([32]byte{1})
	_, _ = rng.Read(data)
	client, donor := connectSidecars(t, sendOnConnect(t, data))
	donor.check = func(req peer.TunnelRequest) error {
		if req != (peer.TunnelRequest{Caller: "db1", ClusterID: "c1", Token: 7}) {
			return model.ErrTokenStale
		}
		return nil
	}
	r := openRelay(t, client, 7)
	conn := dialRelay(t, r)
	if _, err := io.WriteString(conn, "thanks"); err != nil {
		t.Fatal(err)
	}
	if err := conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	sum := sha256.New()
	began := time.Now()
	n, err := io.Copy(sum, conn)
	if err != nil || n != int64(len(data)) || [32]byte(sum.Sum(nil)) != sha256.Sum256(data) {
		t.Fatalf("%d of %d bytes, %v, relay: %v", n, len(data), err, r.Err())
	}
	t.Logf("%d MiB in %s", n>>20, time.Since(began))
	if r.Bytes() != n || donor.count.Load() != n {
		t.Errorf("counted %d and %d bytes of %d", r.Bytes(), donor.count.Load(), n)
	}
}

func TestStaleTokenCutsTunnelAndRefusesReconnects(t *testing.T) {
	t.Parallel()
	client, donor := connectSidecars(t, serveUnix(t, func(c *net.UnixConn) {
		for err := error(nil); err == nil; { // only a closed tunnel ends this loop
			_, err = c.Write(make([]byte, 64<<10))
		}
	}))
	var stale atomic.Bool
	donor.check = func(peer.TunnelRequest) error {
		if stale.Load() {
			return model.ErrTokenStale
		}
		return nil
	}
	r := openRelay(t, client, 7)
	conn := dialRelay(t, r)
	if _, err := io.CopyN(io.Discard, conn, 1<<20); err != nil {
		t.Fatal(err)
	}
	stale.Store(true)
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("the stream goes on: %v", err)
	}
	for range 3 {
		again := dialRelay(t, r)
		if _, err := again.Read(make([]byte, 1)); err == nil {
			t.Error("a stale holder reads")
		}
		if !errors.Is(r.Err(), model.ErrTokenStale) {
			t.Errorf("relay: %v", r.Err())
		}
	}
}
