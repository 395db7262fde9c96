package peer

import (
	"net"
	"time"

	"golang.org/x/sys/unix"

	"resilver/watchdog/sys/connlimit"
)

// How long a connection survives without an acknowledgement from the other host.
const (
	// requestAckTimeout applies to API requests. Without it, the kernel retransmits for a quarter of an hour, and
	// every request on the connection waits for its full timeout.
	requestAckTimeout = 25 * time.Second
	// tunnelAckTimeout applies to CLONE, which reconnects after 30 s without data. The donor's mysqld resumes the
	// clone only if it sees the old connection fail within another 30 s.
	tunnelAckTimeout = 40 * time.Second
	// backupAckTimeout applies to a backup tool's stream, which cannot reconnect. The rebuild lease and the stall
	// timeout end it long before this.
	backupAckTimeout = time.Hour
)

// maxRetransmitInterval caps TCP's exponential backoff, so that a stream continues soon after a network partition
// has ended. Kernels before 6.15 ignore it, and back off for up to two minutes.
const maxRetransmitInterval = 3 * time.Second

// enableKeepAlive turns on TCP keep-alive probes, so that the connection fails within half a minute if the other host
// vanishes. setAckTimeout overrides that time.
func enableKeepAlive(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{
			Enable:   true,
			Idle:     10 * time.Second,
			Interval: 5 * time.Second,
			Count:    3,
		})
	}
}

// setAckTimeout sets how long data and keep-alive probes may go unacknowledged before the connection fails.
func setAckTimeout(conn net.Conn, limit time.Duration) {
	setTCPDuration(conn, unix.TCP_USER_TIMEOUT, limit)
}

// setTCPDuration sets a TCP option that takes milliseconds, if the kernel supports it.
func setTCPDuration(conn net.Conn, option int, d time.Duration) {
	if accepted, ok := conn.(*connlimit.Conn); ok {
		conn = accepted.Conn
	}
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}

	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, int(d.Milliseconds()))
	})
}

// prepareForPartitions sets the TCP options that decide how a stream of this kind behaves in a network partition: how
// long it survives without acknowledgements, and how soon it retransmits.
func (k streamKind) prepareForPartitions(conn net.Conn) {
	setAckTimeout(conn, k.ackTimeout)
	setTCPDuration(conn, unix.TCP_RTO_MAX_MS, maxRetransmitInterval)
}
