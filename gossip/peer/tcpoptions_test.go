package peer

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// Without the timeout, the kernel retransmits for a quarter of an hour if the network is partitioned during a request.
// That is acceptable only for clones.
func TestAckTimeoutIsSetOnSocket(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	setAckTimeout(conn, requestAckTimeout)
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		if ms, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || ms != int(requestAckTimeout.Milliseconds()) {
			t.Errorf("it ends after %d ms, %v", ms, err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
