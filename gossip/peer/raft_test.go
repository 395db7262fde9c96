package peer

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestRaftLayerCarriesDataUntilClosed(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	from, to := a.Raft(), b.Raft()
	if to.Addr().String() != b.Address() {
		t.Errorf("address %s, want %s", to.Addr(), b.Address())
	}
	address := raft.ServerAddress(b.Address())
	near, err := from.Dial(address, 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	far, err := to.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := near.Write([]byte("vote")); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4)
	if _, err := io.ReadFull(far, buf); err != nil || !bytes.Equal(buf, []byte("vote")) {
		t.Errorf("%q, %v", buf, err)
	}
	ended := func(c net.Conn) bool {
		_ = c.SetReadDeadline(time.Now().Add(5 * time.Second))
		_, err := c.Read(buf)
		return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
	}
	if err := near.Close(); err != nil || !ended(far) {
		t.Errorf("a closed connection goes on at the other end: %v", err)
	}
	for range 2 {
		if err := to.Close(); err != nil {
			t.Error(err)
		}
	}
	if _, err := to.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a closed layer accepts: %v", err)
	}
	if near, err := from.Dial(address, 5*time.Second); err == nil && !ended(near) {
		t.Error("a closed layer takes connections")
	}
}

// The legacy protocol works in both directions, and the connection reports whether the remote node uses it.
func TestRaftConnectsToLegacyRelease(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	says := func(conn net.Conn, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return fmt.Sprint(conn.(*raftConn).LegacyPeer())
	}
	got := []string{says(a.Raft().Dial(raft.ServerAddress(b.Address()), 5*time.Second)), says(b.Raft().Accept())}

	from, err := a.dial(t.Context(), protoLegacyRaft, b.Address(), "db2")
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	got = append(got, says(b.Raft().Accept()))

	earlier := b.identity.serverConfig()
	earlier.NextProtos = []string{protoLegacyRaft, protoPeer}
	l, err := tls.Listen("tcp", "127.0.0.1:0", earlier)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		if conn, err := l.Accept(); err == nil {
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
		}
	}()
	got = append(got, says(a.Raft().Dial(raft.ServerAddress(l.Addr().String()), 5*time.Second)))
	if want := []string{"db2false", "db1false", "db1true", "db2true"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}
