package peer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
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

// A release up to 0.3 cannot read the log, and yet could be elected.
func TestRaftRefusesLegacyRelease(t *testing.T) {
	c := newCluster(t, "orders")
	a, b := c.openPort("db1"), c.openPort("db2")
	if conn, err := a.dial(t.Context(), "resilver-raft/1", b.Address(), "db2"); err == nil {
		_ = conn.Close()
		t.Error("a legacy release has connected")
	}
}
